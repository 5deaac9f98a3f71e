//! The commands of a session, counted for the node's statistics: COMMANDSTATS, ERRORSTATS, SLOWLOG.
//!
//! All commands of a run are answered together. So each has taken the time of the whole run, which
//! is how long the client has waited. Successive calls of one command share an entry, which makes
//! counting cheap. The driver passes the entries on in groups.

use std::borrow::Cow;
use std::time::Duration;

use crate::commands::table::{Args, ReplyShape, Span};
use crate::protocol::conn_state::Protocol;
use crate::protocol::hot_keys::KeyUse;
use crate::protocol::line::Lines;
use crate::protocol::monitor::MonitorLine;
use crate::protocol::resp::{Bounds, Parser};
use crate::types::Outcome;

/// The most arguments of a slow command that are kept, as in Redis.
const SLOW_ARGS_MAX: usize = 32;

/// The most bytes that are kept of each argument.
const SLOW_ARG_BYTES_MAX: usize = 128;

/// The most entries before the node must count them.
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
    /// The number of calls that were refused before: too few arguments, no password, no memory.
    pub rejected: u64,
    /// The time from the launch of the command to its reply.
    pub took: Duration,
}

/// A command that took longer than SLOWLOG allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCall {
    /// The words of the request; long ones are cut.
    pub args: Vec<Vec<u8>>,
    /// See [`CallCount::took`].
    pub took: Duration,
}

/// Answered commands that are not yet in the node's statistics.
#[derive(Debug, Default)]
pub struct Answered {
    /// Calls by command and time.
    pub calls: Vec<CallCount>,
    /// The first word of each error reply, with its number.
    pub errors: Vec<(Cow<'static, str>, u64)>,
    /// The slow commands, the latest last.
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

impl Answered {
    /// True if enough entries have gathered for the node to count them together.
    pub fn is_due(&self) -> bool {
        let is_awaited = !self.errors.is_empty() || !self.slow.is_empty() || !self.shown.is_empty();
        is_awaited || !self.uses.is_empty() || self.calls.len() >= GATHERED_MAX
    }

    /// True if there is nothing to count.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty() && self.hits + self.misses == 0 && !self.is_due()
    }

    /// Moves the calls and the lookups to `kept`, where they gather while the client is idle. Once
    /// enough have gathered, takes all of them back instead, and is due.
    pub fn leave_with(&mut self, kept: &mut Answered) {
        let is_enough = self.calls.len() + kept.calls.len() >= GATHERED_MAX;
        let (from, to) = if is_enough { (kept, self) } else { (self, kept) };
        to.calls.append(&mut from.calls);
        to.hits += std::mem::take(&mut from.hits);
        to.misses += std::mem::take(&mut from.misses);
    }

    pub(super) fn clear(&mut self) {
        self.calls.clear();
        self.errors.clear();
        self.slow.clear();
        self.shown.clear();
        self.uses.clear();
        (self.hits, self.misses) = (0, 0);
    }
}

/// Counts the commands of one session.
#[derive(Debug, Default)]
pub(super) struct Calls {
    pub(super) answered: Answered,
    /// The current commands. Successive calls of one command share an entry.
    under_way: Vec<CallCount>,
    /// The entry of the next reply, and the number of calls in it that already have a reply.
    next: (usize, u64),
    /// The length of the current requests, which stay in the buffer before the unread bytes.
    bytes: usize,
    took: Duration,
    /// True while the node counts hot keys.
    pub(super) counts_keys: bool,
    /// Then the length of each reply to the current commands.
    pub(super) reply_lens: Vec<usize>,
    /// The commands of the current script, which MONITOR shows after its call.
    pub(super) script_lines: Vec<MonitorLine>,
}

impl Calls {
    /// Counts a command that is executed, or joins the run.
    pub(super) fn begin(&mut self, name: &'static str) {
        match self.under_way.last_mut() {
            Some(last) if std::ptr::eq(last.name, name) => last.calls += 1,
            last => {
                if last.is_none() {
                    self.bytes = 0;
                }
                let took = Duration::ZERO;
                self.under_way.push(CallCount { name, calls: 1, failed: 0, rejected: 0, took });
            }
        }
    }

    /// Notes that the request of the latest command is consumed.
    pub(super) fn consume(&mut self, len: usize) {
        self.bytes += len;
    }

    /// Counts a command that is refused before it is executed.
    pub(super) fn reject(&mut self, name: &'static str) {
        let took = Duration::ZERO;
        self.answered.calls.push(CallCount { name, calls: 0, failed: 0, rejected: 1, took });
    }

    /// Counts the reply to the next command. `error` is the first word of an error.
    pub(super) fn answer(&mut self, error: Option<Cow<'static, str>>) {
        if let Some(entry) = self.under_way.get_mut(self.next.0) {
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

    /// Counts a failed command of a transaction. Its call was counted when it was queued.
    pub(super) fn fail_queued(&mut self, name: &'static str, code: Cow<'static, str>) {
        let took = Duration::ZERO;
        self.answered.calls.push(CallCount { name, calls: 0, failed: 1, rejected: 0, took });
        self.count_error(code);
    }

    fn count_error(&mut self, code: Cow<'static, str>) {
        match self.answered.errors.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => self.answered.errors.push((code, 1)),
        }
    }

    /// Counts the found and the missing keys of a read.
    pub(super) fn look_up(&mut self, shape: ReplyShape, outcome: &Outcome) {
        let (hits, misses) = match outcome {
            Outcome::Value(_) if shape == ReplyShape::Lookup => (1, 0),
            Outcome::Nil if shape == ReplyShape::Lookup => (0, 1),
            Outcome::Values(values) => {
                let hits = values.iter().flatten().count();
                (hits as u64, (values.len() - hits) as u64)
            }
            _ => return,
        };
        self.answered.hits += hits;
        self.answered.misses += misses;
    }

    /// Records that the current commands have waited for this long.
    pub(super) fn note_time(&mut self, took: Duration) {
        self.took += took;
    }

    /// Ends the current commands, which are all answered. Returns their time and the length of
    /// their requests, if there are any.
    pub(super) fn settle(&mut self) -> Option<(Duration, usize)> {
        let took = std::mem::take(&mut self.took);
        if self.under_way.is_empty() {
            // They are the replies to refused requests.
            self.reply_lens.clear();
            return None;
        }
        for entry in &mut self.under_way {
            entry.took = took;
        }
        self.answered.calls.append(&mut self.under_way);
        self.next = (0, 0);
        Some((took, self.bytes))
    }

    pub(super) fn own_bytes(&self) -> usize {
        let counts = self.answered.calls.capacity() + self.under_way.capacity();
        let uses = self.answered.uses.capacity() * size_of::<KeyUse>();
        counts * size_of::<CallCount>() + uses + self.reply_lens.capacity() * size_of::<usize>()
    }

    /// Notes the keys of the settled `requests`, which have taken this long together.
    pub(super) fn note_uses(&mut self, requests: &[u8], protocol: Protocol, took: Duration) {
        let mut count = 0;
        for_each_request(requests, protocol, |_| count += 1);
        let mut reply_lens = self.reply_lens.drain(..);
        for_each_request(requests, protocol, |request| {
            let reply_len = reply_lens.next().unwrap_or(0);
            self.answered.uses.extend(KeyUse::new(request, took / count, reply_len));
        });
    }
}

/// The latest `count` requests in `bytes`, for SLOWLOG.
pub(super) fn slow_calls(
    bytes: &[u8],
    protocol: Protocol,
    took: Duration,
    count: usize,
) -> Vec<SlowCall> {
    let mut calls = std::collections::VecDeque::new();
    for_each_request(bytes, protocol, |request| {
        if let Some(args) = excerpt(request) {
            calls.push_back(SlowCall { args, took });
        }
        if calls.len() > count {
            calls.pop_front();
        }
    });
    calls.into()
}

/// Calls a function for each request in `bytes`. They were parsed before, and each has at least one
/// word.
pub(super) fn for_each_request(
    mut bytes: &[u8],
    protocol: Protocol,
    mut visit: impl FnMut(Args<'_>),
) {
    let mut spans = Vec::new();
    while let Some(len) = request_len(bytes, protocol, &mut spans) {
        if !spans.is_empty() {
            visit(Args::new(bytes, &spans));
        }
        bytes = &bytes[len..];
    }
}

/// The length of the first request in `bytes`, which was parsed before.
fn request_len(bytes: &[u8], protocol: Protocol, spans: &mut Vec<Span>) -> Option<usize> {
    spans.clear();
    let max = usize::MAX;
    match (protocol, bytes.first()?) {
        (Protocol::Resp2 | Protocol::Resp3, b'*' | b'\r' | b'\n') => {
            let bounds = Bounds {
                arguments_max: max,
                value_bytes_max: max,
                request_bytes_max: max,
                complaint: "",
                forgives: false,
            };
            Parser::default().poll(bytes, spans, &bounds).ok()?
        }
        // An inline command without its quotes reads like a line, too.
        _ => Lines::default().poll(bytes, spans, max).ok()?,
    }
}

/// The words of a slow command as Redis keeps them. `None` for a command with a password.
fn excerpt(args: Args<'_>) -> Option<Vec<Vec<u8>>> {
    if ["auth", "hello", "acl", "config"].iter().any(|name| args.is(0, name)) {
        return None;
    }
    let shown = if args.count() > SLOW_ARGS_MAX { SLOW_ARGS_MAX - 1 } else { args.count() };
    let mut words: Vec<Vec<u8>> = args.rest(0).take(shown).map(cut).collect();
    if shown < args.count() {
        words.push(format!("... ({} more arguments)", args.count() - shown).into());
    }
    Some(words)
}

fn cut(word: &[u8]) -> Vec<u8> {
    let Some((shown, rest)) = word.split_at_checked(SLOW_ARG_BYTES_MAX) else {
        return word.to_vec();
    };
    match rest.len() {
        0 => word.to_vec(),
        more => [shown, format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}
