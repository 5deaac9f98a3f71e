//! Joins the time that a command has *executed* with the time that its client has *waited*, for
//! SLOWLOG. Also keeps COMMANDLOG and the sums of INFO EXECUTIONSTATS.
//!
//! A write executes on the apply thread, which does not know the client. The store only times long
//! executions (`store/timer.rs`) and reports each with a fingerprint of its command.
//!
//! A slow execution of at least 1 ms enters SLOWLOG at once, because its client may be at another
//! node, or gone. If a client of this node then reports a slow request with the same fingerprint,
//! that request *claims* the execution and replaces the entry. An execution that is long enough to
//! have delayed other clients is a *cause* (`slow_log.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use nodesync_base::clock::{Clock, Now, wall_micros};
use nodesync_base::types::NodeId;
use nodesync_commands::Fingerprint;
use nodesync_protocol::{InMulti, LargePart, Parameters, Reply, SlowCall, setting};
use nodesync_store::{Execution, ExecutionObserver};
use parking_lot::Mutex;

use super::slow_log::{LogLimits, SlowEntry, SlowLog};
use super::timeline::StageTimes;
use crate::clients::memory::ClientMemory;

/// A cause has executed for at least the SLOWLOG threshold divided by this. With our default
/// threshold, that is Redis's default of 10 ms.
const CAUSE_DIVISOR: u32 = 10;

/// A cause has executed for at least this long, whatever the threshold.
const CAUSE_MIN: Duration = Duration::from_millis(1);

/// The most executions that wait to be claimed by their requests.
const UNCLAIMED_MAX: usize = 4096;

/// A client reports its request after the first write of its reply, about this late at most.
const REPORT_DELAY_MAX: Duration = Duration::from_millis(100);

/// INFO keeps the longest execution of a command for this long, unless a longer one follows.
const LONGEST_AGE_MAX: Duration = Duration::from_secs(60);

/// The logs take this much without counting as client memory. It is enough for one log of the
/// default length.
const FREE_LOG_BYTES: usize = 1 << 20;

/// Each log may grow to the client memory limit divided by this, whatever its configured length.
const LOG_PARTS: usize = 32;

/// Redis's address for a command without a connection. Some libraries fail on an empty one.
const NO_ADDRESS: &str = "?:0";

/// The long executions of a node, and its SLOWLOG.
pub struct Executions {
    node: NodeId,
    clock: Clock,
    parameters: Parameters,
    state: Mutex<ExecutionLogs>,
    /// Weak to avoid a cycle: the client memory refers to the store, whose timer refers to this
    /// value.
    memory: Weak<ClientMemory>,
}

#[derive(Default)]
struct ExecutionLogs {
    /// The memory of the logs above [`FREE_LOG_BYTES`].
    counted_bytes: usize,
    /// The newest first.
    unclaimed: VecDeque<Unclaimed>,
    sums: BTreeMap<String, Sums>,
    log: SlowLog,
    /// The logs of COMMANDLOG, by [`LargePart`].
    large: [SlowLog; 2],
}

/// An execution whose request is not known.
#[derive(Clone, Copy)]
struct Unclaimed {
    fingerprint: Fingerprint,
    ended: Now,
    took: Duration,
    /// The id of the execution's entry in SLOWLOG.
    entry_id: Option<i64>,
}

/// The long executions of one command.
#[derive(Default)]
struct Sums {
    calls: u64,
    total: Duration,
    longest: Duration,
    longest_ended: Now,
}

impl ExecutionObserver for Executions {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn shows_keys(&self, took: Duration) -> bool {
        self.is_cause(took)
    }

    fn executed(&self, execution: &Execution<'_>) {
        let &Execution { words, word_count, fingerprint, took, proposer } = execution;
        let Some(name) = words.first() else { return };
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let mut state = self.state.lock();
        // Under the lock, so that the unclaimed executions are in the order of their ends.
        let ended = self.clock.now();
        state.sums.entry(name).or_default().add(took, ended);
        let len_max = self.parameters.keeps_slow(took).filter(|_| self.is_cause(took));
        let entry_id = len_max.map(|len_max| {
            let call = SlowCall::new(words.iter().copied(), word_count, took);
            let name = proposer.map_or(String::new(), |node| format!("node-{node}"));
            state.log.add(SlowEntry { name, ..self.entry(call, took, ended) }, self.limits(len_max))
        });
        self.count_logs(&mut state);
        if proposer.is_none_or(|node| node == self.node) {
            state.unclaimed.truncate(UNCLAIMED_MAX - 1);
            state.unclaimed.push_front(Unclaimed { fingerprint, ended, took, entry_id });
        }
    }
}

impl Executions {
    /// Creates empty logs.
    pub fn new(
        node: NodeId,
        clock: Clock,
        parameters: Parameters,
        memory: Arc<ClientMemory>,
    ) -> Executions {
        let memory = Arc::downgrade(&memory);
        Executions { node, clock, parameters, state: Mutex::default(), memory }
    }

    fn limits(&self, len_max: usize) -> LogLimits {
        let share = self.memory.upgrade().map_or(0, |memory| memory.max() / LOG_PARTS);
        LogLimits { len_max, bytes_max: FREE_LOG_BYTES.max(share) }
    }

    /// Counts the logs as client memory. Call this after each change of a log.
    fn count_logs(&self, state: &mut ExecutionLogs) {
        let bytes: usize = state.large.iter().chain([&state.log]).map(SlowLog::own_bytes).sum();
        let counted = bytes.saturating_sub(FREE_LOG_BYTES);
        let former = std::mem::replace(&mut state.counted_bytes, counted);
        if let Some(memory) = self.memory.upgrade() {
            memory.exchange_shared(former, counted);
        }
    }

    fn is_cause(&self, execution: Duration) -> bool {
        execution >= CAUSE_MIN && self.parameters.keeps_slow(execution * CAUSE_DIVISOR).is_some()
    }

    /// Makes a log entry that names no client.
    fn entry(&self, call: SlowCall, execution: Duration, now: Now) -> SlowEntry {
        SlowEntry {
            id: 0,
            unix_seconds: wall_micros() / 1_000_000,
            began: now - call.took,
            ended: now,
            call,
            execution,
            is_cause: self.is_cause(execution),
            address: NO_ADDRESS.into(),
            name: String::new(),
            stops: None,
        }
    }

    /// Logs the slow or large calls of the client with this address and name. `stops` has the times
    /// of the log entry that the client has waited for.
    pub fn log_calls(
        &self,
        calls: &[SlowCall],
        address: &str,
        name: &str,
        stops: Option<StageTimes>,
    ) {
        calls.iter().for_each(|call| self.log_if_large(call, address, name));
        let Some(len_max) = self.parameters.keeps_slow(Duration::MAX) else { return };
        let (now, mut queued) = (self.clock.now(), Duration::ZERO);
        for call in calls.iter().filter(|call| call.large.is_none()) {
            // Lock for each call anew: the apply thread must not wait for a whole pipeline.
            let mut state = self.state.lock();
            let claimed = state.claim(call, now);
            let mut execution = claimed.map_or(Duration::ZERO, |it| it.took);
            match call.in_multi {
                InMulti::No => {}
                InMulti::Queued | InMulti::QueuedEarlier => queued += execution,
                InMulti::End => execution += std::mem::take(&mut queued),
            }
            // This command's own reply, QUEUED, was not slow. Log it only if it executed for long.
            if call.in_multi == InMulti::QueuedEarlier && !self.is_cause(execution) {
                continue;
            }
            if let Some(id) = claimed.and_then(|it| it.entry_id) {
                state.log.withdraw(id);
            }
            let entry = SlowEntry {
                ended: claimed.map_or(now, |it| it.ended),
                address: address.to_string(),
                name: name.into(),
                stops,
                ..self.entry(call.clone(), execution, now)
            };
            state.log.add(entry, self.limits(len_max));
            self.count_logs(&mut state);
        }
    }

    fn log_if_large(&self, call: &SlowCall, address: &str, name: &str) {
        let Some((part, _)) = call.large else { return };
        let len_max = self.parameters.read(match part {
            LargePart::Request => setting::COMMANDLOG_LARGE_REQUEST_MAX_LEN,
            LargePart::Reply => setting::COMMANDLOG_LARGE_REPLY_MAX_LEN,
        });
        let entry = self.entry(call.clone(), Duration::ZERO, self.clock.now());
        let entry = SlowEntry { address: address.to_string(), name: name.into(), ..entry };
        let mut state = self.state.lock();
        state.large[part as usize].add(entry, self.limits(len_max as usize));
        self.count_logs(&mut state);
    }

    /// COMMANDLOG GET, for the log of large requests or of large replies.
    pub fn large(&self, part: LargePart, count: usize) -> Reply {
        let log = &self.state.lock().large[part as usize];
        Reply::Array(log.latest(count).into_iter().map(SlowEntry::as_in_redis).collect())
    }

    /// COMMANDLOG LEN
    pub fn large_len(&self, part: LargePart) -> Reply {
        Reply::Integer(self.state.lock().large[part as usize].len() as i64)
    }

    /// COMMANDLOG RESET
    pub fn reset_large(&self, part: LargePart) {
        let mut state = self.state.lock();
        state.large[part as usize].clear();
        self.count_logs(&mut state);
    }

    /// SLOWLOG GET, or SLOWLOG STAGES, which shows where each command has waited.
    pub fn slow(&self, count: usize, stages: bool) -> Reply {
        let reply = if stages { SlowEntry::with_stages } else { SlowEntry::as_in_redis };
        Reply::Array(self.state.lock().log.latest(count).into_iter().map(reply).collect())
    }

    /// SLOWLOG EXECUTION: the entries with their execution times, the causes first.
    pub fn slow_with_execution(&self, count: usize) -> Reply {
        self.state.lock().log.with_execution(count)
    }

    /// SLOWLOG LEN
    pub fn slow_len(&self) -> Reply {
        Reply::Integer(self.state.lock().log.len() as i64)
    }

    /// SLOWLOG RESET
    pub fn reset_log(&self) {
        let mut state = self.state.lock();
        state.log.clear();
        self.count_logs(&mut state);
    }

    /// CONFIG RESETSTAT
    pub fn reset_sums(&self) {
        self.state.lock().sums.clear();
    }

    /// Calls `visit` with the name and the value of each field of INFO EXECUTIONSTATS.
    pub fn for_each_field(&self, visit: &mut dyn FnMut(&str, &str)) {
        let now = self.clock.now();
        for (name, sums) in &self.state.lock().sums {
            let value = format!(
                "calls={},usec={},longest_usec={},longest_ago_ms={}",
                sums.calls,
                sums.total.as_micros(),
                sums.longest.as_micros(),
                now.since(sums.longest_ended).as_millis()
            );
            visit(&format!("execstat_{name}"), &value);
        }
    }
}

impl ExecutionLogs {
    /// Removes and returns the execution of a call. Of several attempts, such as a script's, the
    /// longest counts.
    fn claim(&mut self, call: &SlowCall, now: Now) -> Option<Unclaimed> {
        let (fingerprint, began) = (call.fingerprint?, now - call.took - REPORT_DELAY_MAX);
        let recent = self.unclaimed.iter().take_while(|run| run.ended >= began).enumerate();
        let own = recent.filter(|(_, run)| run.fingerprint == fingerprint && run.took <= call.took);
        let (at, _) = own.max_by_key(|(_, run)| run.took)?;
        self.unclaimed.remove(at)
    }
}

impl Sums {
    fn add(&mut self, took: Duration, ended: Now) {
        self.calls += 1;
        self.total += took;
        if took >= self.longest || ended.since(self.longest_ended) > LONGEST_AGE_MAX {
            (self.longest, self.longest_ended) = (took, ended);
        }
    }
}
