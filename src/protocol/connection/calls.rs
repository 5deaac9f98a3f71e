//! INFO commandstats, INFO errorstats, SLOWLOG, MONITOR and HOTKEYS need a record of each command.
//! So each connection counts its own commands, and the node collects the counts in batches.
//!
//! A *run* is a stretch of pipelined commands that are executed and answered together. Each command
//! counts with the time of its whole run, because the client has waited that long. Successive calls
//! of one command share an entry, which makes counting cheap.

use std::borrow::Cow;
use std::time::Duration;

use nodesync_base::types::{Database, Outcome};
use nodesync_commands::table::ReplyShape;

use super::slow_call::{QueuedRequests, SlowCall};

/// From this many entries on, the node collects a connection's counts.
const GATHERED_MAX: usize = 8;

/// Calls of one command that took the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallCount {
    /// The command in lower case, such as `client|list`.
    pub name: &'static str,
    /// Number of calls that were executed.
    pub calls: u64,
    /// The number of these calls with an error reply.
    pub failed: u64,
    /// The number of calls that were refused unexecuted: too few arguments, no password, no memory.
    pub rejected: u64,
    /// The time from the launch of the command to its reply.
    pub took: Duration,
}

/// A command as MONITOR shows it.
#[derive(Debug)]
pub struct MonitorLine {
    /// The database in which the command was called.
    pub database: Database,
    /// True if a script has called the command.
    pub is_of_script: bool,
    /// The command's name and arguments, each in quotes.
    pub words: String,
}

/// The cost of one answered request, recorded while HOTKEYS tracks keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// The keys of the request, without a database prefix.
    pub keys: Vec<Box<[u8]>>,
    /// The request's share of the time of its run.
    pub micros: u64,
    /// The length of the request and of its reply.
    pub bytes: u64,
}

/// Answered commands that are not yet in the node's statistics.
#[derive(Debug, Default)]
pub struct CommandStats {
    /// Calls by command and time.
    pub calls: Vec<CallCount>,
    /// The code (the first word) of each error reply, and how often it occurred.
    pub errors: Vec<(Cow<'static, str>, u64)>,
    /// The number of those errors that are the OOM of a quota, and so say nothing about the node.
    pub quota_errors: u64,
    /// The slow and the large commands, the latest last.
    pub slow: Vec<SlowCall>,
    /// All requests as MONITOR shows them, while any client uses MONITOR.
    pub shown: Vec<MonitorLine>,
    /// All requests, while the node counts hot keys.
    pub uses: Vec<KeyUse>,
    /// Keys that were read and existed.
    pub hits: u64,
    /// Keys that were read and did not exist.
    pub misses: u64,
}

impl CommandStats {
    /// True if the node should collect these statistics now.
    pub fn is_due(&self) -> bool {
        let is_awaited = !self.errors.is_empty() || !self.slow.is_empty() || !self.shown.is_empty();
        is_awaited || !self.uses.is_empty() || self.calls.len() >= GATHERED_MAX
    }

    /// True if there is nothing to count.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty() && self.hits + self.misses == 0 && !self.is_due()
    }

    pub(crate) fn clear(&mut self) {
        self.calls.clear();
        if !self.errors.is_empty() {
            self.errors.clear();
            self.quota_errors = 0;
        }
        self.uses.clear();
        // Free these lists: they are seldom used, and no memory limit counts their capacity.
        if !self.slow.is_empty() || !self.shown.is_empty() {
            (self.slow, self.shown) = (Vec::new(), Vec::new());
        }
        (self.hits, self.misses) = (0, 0);
    }
}

/// The commands of one run, until all of them are answered.
#[derive(Debug, Default)]
pub struct RunCalls {
    /// Successive calls of one command share an entry.
    counts: Vec<CallCount>,
    /// The indexes of the entries in `counts` that count without the run's time.
    untimed: Vec<usize>,
    /// True if a transaction is open after the last request.
    pub ends_in_multi: bool,
    /// A copy of the requests that the receive buffer may no longer hold.
    pub requests: Vec<u8>,
    /// The requests as MONITOR shows them.
    pub shown: Vec<MonitorLine>,
    /// The position in `shown` for the commands that the run's script calls.
    pub script_at: usize,
}

impl RunCalls {
    /// The heap memory of the counts and of the copied requests.
    pub fn own_bytes(&self) -> usize {
        self.counts.capacity() * size_of::<CallCount>() + self.requests.capacity()
    }
}

/// Counts the calls, errors and times of one connection's commands.
#[derive(Debug, Default)]
pub struct CallCounter {
    /// The statistics of answered commands, until the node collects them.
    pub answered: CommandStats,
    /// The requests queued since MULTI, if the transaction stays open after a run.
    pub queued: Option<Box<QueuedRequests>>,
    /// The commands of the current run.
    pub run: RunCalls,
    /// The index of the entry that the next reply belongs to, and how many of that entry's calls
    /// have a reply already.
    next: (usize, u64),
    /// The length of the current requests, which stay in the buffer before the unread bytes.
    bytes: usize,
    took: Duration,
    /// The latest call, while its long reply is written in parts and measured.
    pub replying: Option<Box<SlowCall>>,
    /// True while the node counts hot keys, or logs large commands.
    pub counts_keys: bool,
    /// The length of each reply of the current run. Filled only with `counts_keys`.
    pub reply_lens: Vec<usize>,
}

/// The fields of [`CallCounter`] that a blocked client keeps while it is *parked*: shrunk to save
/// memory (see `parked.rs`).
#[derive(Debug)]
pub struct ParkedCalls {
    counts: Box<[CallCount]>,
    requests: Box<[u8]>,
    shown: Box<[MonitorLine]>,
    took: Duration,
    counts_keys: bool,
}

impl ParkedCalls {
    /// The heap memory of the parked fields.
    pub fn own_bytes(&self) -> usize {
        let shown = self.shown.iter().map(|line| size_of::<MonitorLine>() + line.words.len());
        size_of_val(&*self.counts) + self.requests.len() + shown.sum::<usize>()
    }
}

impl CallCounter {
    /// True if only one command is under way, and all earlier ones are in the node's statistics.
    pub fn may_park(&self) -> bool {
        let is_alone = self.next == (0, 0) && self.run.untimed.is_empty();
        is_alone && self.answered.is_empty() && self.queued.is_none() && self.replying.is_none()
    }

    /// Moves the counts of the blocked command out. Its request must be in [`RunCalls::requests`].
    pub fn park(&mut self) -> ParkedCalls {
        let RunCalls { counts, requests, shown, .. } = std::mem::take(&mut self.run);
        let (took, counts_keys) = (self.took, self.counts_keys);
        // A shrunk allocation may keep its size. So copy the two lists that every command has.
        let (counts, requests) = (counts[..].into(), requests[..].into());
        ParkedCalls { counts, requests, shown: shown.into(), took, counts_keys }
    }

    /// Restores the counts of a parked client.
    pub fn unpark(parked: ParkedCalls) -> CallCounter {
        let ParkedCalls { counts, requests, shown, took, counts_keys } = parked;
        let (counts, requests, shown) = (counts.into(), requests.into(), shown.into());
        let run = RunCalls { counts, requests, shown, ..RunCalls::default() };
        CallCounter { run, took, counts_keys, ..CallCounter::default() }
    }

    /// Counts a command that is executed, or joins the run.
    pub fn begin(&mut self, name: &'static str) {
        match self.run.counts.last_mut() {
            Some(last) if std::ptr::eq(last.name, name) => last.calls += 1,
            last => {
                if last.is_none() {
                    self.bytes = 0;
                }
                let took = Duration::ZERO;
                self.run.counts.push(CallCount { name, calls: 1, failed: 0, rejected: 0, took });
            }
        }
    }

    /// Notes that the request of the latest command is consumed.
    pub fn consume(&mut self, len: usize) {
        self.bytes += len;
    }

    /// The length of the current run's requests. They are copied before more bytes are read.
    pub fn request_bytes(&self) -> usize {
        self.bytes + self.run.requests.len()
    }

    /// Returns and resets the length of the current run's requests in the receive buffer.
    pub fn take_bytes(&mut self) -> usize {
        if self.run.counts.is_empty() { 0 } else { std::mem::take(&mut self.bytes) }
    }

    /// Counts the latest call without the time of its run: it only waits for earlier replies.
    pub fn leave_untimed(&mut self) {
        self.run.untimed.push(self.run.counts.len() - 1);
    }

    /// Counts a command that is refused before it is executed.
    pub fn reject(&mut self, name: &'static str) {
        let took = Duration::ZERO;
        self.answered.calls.push(CallCount { name, calls: 0, failed: 0, rejected: 1, took });
    }

    /// Counts the reply to the next command. `error` is the code of an error reply.
    #[inline]
    pub fn answer(&mut self, error: Option<Cow<'static, str>>) {
        if let Some(entry) = self.run.counts.get_mut(self.next.0) {
            entry.failed += u64::from(error.is_some());
            self.next.1 += 1;
            if self.next.1 == entry.calls {
                self.next = (self.next.0 + 1, 0);
            }
        }
        if let Some(code) = error {
            self.count_error(code);
        }
    }

    /// Notes the length of a reply, for HOTKEYS.
    pub fn note_reply(&mut self, len: usize) {
        if self.counts_keys {
            self.reply_lens.push(len);
        }
    }

    /// Counts a failed command of a transaction. Its call was counted when it was queued.
    pub fn fail_queued(&mut self, name: &'static str, code: Cow<'static, str>) {
        let took = Duration::ZERO;
        self.answered.calls.push(CallCount { name, calls: 0, failed: 1, rejected: 0, took });
        self.count_error(code);
    }

    /// Notes that the next error is the OOM of a quota.
    pub fn note_quota_error(&mut self) {
        self.answered.quota_errors += 1;
    }

    /// Counts an error reply by its first word.
    pub fn count_error(&mut self, code: Cow<'static, str>) {
        match self.answered.errors.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => self.answered.errors.push((code, 1)),
        }
    }

    /// Counts the found and the missing keys of a read.
    pub fn look_up(&mut self, shape: ReplyShape, outcome: &Outcome) {
        let (hits, misses) = match outcome {
            Outcome::Value(_) | Outcome::Remote(_) | Outcome::Deferred(_)
                if shape == ReplyShape::Lookup =>
            {
                (1, 0)
            }
            Outcome::Nil if shape == ReplyShape::Lookup => (0, 1),
            Outcome::Deferred(read) => read.lookups(),
            Outcome::Values(values) => {
                let hits = values.iter().flatten().count();
                (hits as u64, (values.len() - hits) as u64)
            }
            _ => return,
        };
        self.answered.hits += hits;
        self.answered.misses += misses;
    }

    /// Adds `took` to the time of the current run.
    pub fn note_time(&mut self, took: Duration) {
        self.took += took;
    }

    /// Ends the current run, once all its commands are answered.
    ///
    /// Returns the run's time and the length of its requests, or `None` for an empty run.
    #[inline(always)]
    pub fn settle(&mut self) -> Option<(Duration, usize)> {
        let took = std::mem::take(&mut self.took);
        if self.run.counts.is_empty() {
            // Any recorded lengths belong to the replies to refused requests.
            self.reply_lens.clear();
            return None;
        }
        for entry in &mut self.run.counts {
            entry.took = took;
        }
        while let Some(at) = self.run.untimed.pop() {
            self.run.counts[at].took = Duration::ZERO;
        }
        self.answered.calls.append(&mut self.run.counts);
        self.next = (0, 0);
        Some((took, self.bytes))
    }

    /// Frees the spare capacity that a long pipeline has left.
    pub fn trim(&mut self) {
        self.answered.calls.shrink_to(GATHERED_MAX);
        self.answered.uses.shrink_to_fit();
        self.run.counts.shrink_to(GATHERED_MAX);
        self.run.requests.shrink_to_fit();
        self.reply_lens.shrink_to_fit();
    }

    /// The heap memory of the statistics, which counts as the client's memory.
    pub fn own_bytes(&self) -> usize {
        let counts = self.answered.calls.capacity() * size_of::<CallCount>() + self.run.own_bytes();
        let uses = self.answered.uses.capacity() * size_of::<KeyUse>();
        let queued = self.queued.as_ref().map_or(0, |queued| queued.requests.capacity());
        counts + uses + queued + self.reply_lens.capacity() * size_of::<usize>()
    }
}
