//! SLOWLOG: the latest commands for which a client has waited long.
//!
//! One long execution makes hundreds of clients wait, and their entries would push the culprit out
//! of the log. So the log keeps *causes*, which have executed for long themselves, apart from all
//! other entries. An entry that began before a cause ended may be its *victim*, and is dropped
//! first. A *timed* command has a fingerprint, by which its execution time can be found.
//!
//! The logs of COMMANDLOG, for large requests and replies, use the same type.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use nodesync_base::allocations::drop_and_check;
use nodesync_base::clock::Now;
use nodesync_protocol::{Reply, SlowCall};

use super::timeline::StageTimes;

/// The most old timed commands that are skipped to drop a later untimed command instead.
const SUSPECTS_MAX: usize = 16;

/// A log's real memory may exceed its counted memory by this much: each list has spare capacity.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;

/// The bounds on a log.
#[derive(Clone, Copy)]
pub(super) struct LogLimits {
    pub len_max: usize,
    pub bytes_max: usize,
}

/// The entries of SLOWLOG. Both lists have the newest first.
#[derive(Default)]
pub(super) struct SlowLog {
    next_id: i64,
    causes: VecDeque<SlowEntry>,
    others: VecDeque<SlowEntry>,
    /// The memory that the entries point to.
    entry_bytes: usize,
}

/// A slow command.
pub(super) struct SlowEntry {
    pub id: i64,
    pub unix_seconds: u64,
    /// The time at which the client began to wait.
    pub began: Now,
    /// The end of the execution if that is known, and otherwise the end of the wait.
    pub ended: Now,
    pub call: SlowCall,
    /// The execution time. Zero unless this node has measured it.
    pub execution: Duration,
    pub is_cause: bool,
    pub address: String,
    pub name: String,
    pub stops: Option<StageTimes>,
}

impl SlowLog {
    /// Adds an entry, and returns its id.
    pub fn add(&mut self, entry: SlowEntry, limits: LogLimits) -> i64 {
        let id = self.next_id;
        self.next_id += 1;
        self.entry_bytes += entry.own_bytes();
        let list = if entry.is_cause { &mut self.causes } else { &mut self.others };
        list.push_front(SlowEntry { id, ..entry });
        // As in Redis, a smaller limit takes effect with the next entry.
        while self.len() > limits.len_max
            || self.entry_bytes + self.len() * size_of::<SlowEntry>() > limits.bytes_max
        {
            let dropped = self.pop_oldest(limits.len_max.min(self.len()));
            self.entry_bytes -= dropped.map_or(0, |entry| entry.own_bytes());
        }
        id
    }

    fn pop_oldest(&mut self, len_max: usize) -> Option<SlowEntry> {
        let Some(oldest) = self.others.back() else { return self.causes.pop_back() };
        // Old causes must leave space for the waits of a later trouble, such as a slow disk.
        let is_crowding = self.causes.len() > len_max / 2;
        let cause = self.causes.pop_back_if(|cause| is_crowding && !oldest.may_await(cause));
        if cause.is_some() {
            return cause;
        }
        // A timed command may have executed for long at another node.
        let is_victim =
            |entry: &SlowEntry| entry.call.fingerprint.is_none() && entry.may_await(oldest);
        let suspects = self.others.iter().rev().take(SUSPECTS_MAX + 1).position(is_victim);
        self.others.remove(self.others.len() - 1 - suspects.unwrap_or(0))
    }

    /// Removes the entry of an execution, because the entry of its client's request replaces it.
    pub fn withdraw(&mut self, id: i64) {
        if let Ok(at) = self.causes.binary_search_by(|cause| id.cmp(&cause.id)) {
            self.entry_bytes -= self.causes.remove(at).map_or(0, |entry| entry.own_bytes());
            // Reuse the id: exporters count slow commands by the latest id.
            self.next_id -= i64::from(self.next_id == id + 1);
        }
    }

    /// SLOWLOG LEN
    pub fn len(&self) -> usize {
        self.causes.len() + self.others.len()
    }

    /// SLOWLOG RESET
    pub fn clear(&mut self) {
        let bytes = self.own_bytes();
        let entries = mem::replace(self, SlowLog { next_id: self.next_id, ..SlowLog::default() });
        drop_and_check(entries, bytes, UNCOUNTED_BYTES_MAX, "a log of commands");
    }

    /// The memory of the log in bytes.
    pub fn own_bytes(&self) -> usize {
        let slots = self.causes.capacity() + self.others.capacity();
        self.entry_bytes + slots * size_of::<SlowEntry>()
    }

    /// The latest `count` entries, the newest first. An older cause takes the place of a victim.
    pub fn latest(&self, count: usize) -> Vec<&SlowEntry> {
        let (mut causes, mut others) =
            (self.causes.iter().peekable(), self.others.iter().peekable());
        let mut shown = Vec::new();
        while shown.len() < count.min(self.len()) {
            let other_id = others.peek().map(|other| other.id);
            shown.extend(
                causes.next_if(|cause| Some(cause.id) > other_id).or_else(|| others.next()),
            );
        }
        let mut older = Vec::new();
        shown.reverse();
        shown.retain(|entry| {
            let cause = causes.next_if(|cause| !entry.is_cause && entry.may_await(cause));
            older.extend(cause);
            cause.is_none()
        });
        shown.reverse();
        shown.append(&mut older);
        shown
    }

    /// SLOWLOG EXECUTION: the causes, then the other entries.
    pub fn with_execution(&self, count: usize) -> Reply {
        let entries = self.causes.iter().chain(&self.others).take(count);
        Reply::Array(entries.map(SlowEntry::with_execution).collect())
    }
}

impl SlowEntry {
    fn own_bytes(&self) -> usize {
        let args = &self.call.args;
        let arg_bytes = args.iter().map(Vec::capacity).sum::<usize>();
        let texts = self.address.capacity() + self.name.capacity();
        args.capacity() * size_of::<Vec<u8>>() + arg_bytes + texts
    }

    fn may_await(&self, earlier: &SlowEntry) -> bool {
        self.began <= earlier.ended
    }

    /// For SLOWLOG GET: id, time, microseconds or bytes, arguments, the client's address and name.
    pub fn as_in_redis(&self) -> Reply {
        Reply::Array(vec![
            Reply::Integer(self.id),
            Reply::Integer(self.unix_seconds.cast_signed()),
            self.call.large.map_or(micros(self.call.took), |(_, len)| Reply::Integer(len as i64)),
            self.args(),
            Reply::text(self.address.clone()),
            Reply::text(self.name.clone()),
        ])
    }

    /// For SLOWLOG STAGES: id, microseconds, arguments, and those microseconds by stage. A command
    /// that did not wait for a log entry has stages only if it has executed for long.
    pub fn with_stages(&self) -> Reply {
        let (queue, none) = (self.call.took.saturating_sub(self.execution), Duration::ZERO);
        let without_entry = self.is_cause.then_some(StageTimes { queue, log: none, quorum: none });
        let stops = self.stops.or(without_entry);
        let stages = stops.map_or(Reply::Map(vec![]), |StageTimes { queue, log, quorum }| {
            let apply = self.call.took.saturating_sub(queue + log + quorum);
            let stages = [("queue", queue), ("log", log), ("quorum", quorum), ("apply", apply)];
            Reply::fields(stages.map(|(name, time)| (name, micros(time))))
        });
        Reply::Array(vec![Reply::Integer(self.id), micros(self.call.took), self.args(), stages])
    }

    fn with_execution(&self) -> Reply {
        Reply::fields([
            ("id", Reply::Integer(self.id)),
            ("time", Reply::Integer(self.unix_seconds.cast_signed())),
            ("usec", micros(self.call.took)),
            ("execution-usec", micros(self.execution)),
            ("cause", Reply::Integer(self.is_cause.into())),
            ("command", self.args()),
            ("addr", Reply::text(self.address.clone())),
            ("name", Reply::text(self.name.clone())),
        ])
    }

    fn args(&self) -> Reply {
        Reply::Array(self.call.args.iter().map(|arg| Reply::bulk(arg)).collect())
    }
}

fn micros(time: Duration) -> Reply {
    Reply::Integer(time.as_micros() as i64)
}

#[cfg(test)]
mod tests {
    use nodesync_commands::Fingerprint;

    use super::*;

    /// A log of four entries after these: `C` is a cause, `t` another timed command, `w` an untimed
    /// one. The entries of one word overlap in time.
    fn log_after(words: &str) -> SlowLog {
        let mut log = SlowLog::default();
        for (second, word) in (0..).zip(words.split(' ')) {
            for kind in word.chars() {
                let call = SlowCall::new(std::iter::empty(), 0, Duration::ZERO);
                let fingerprint = (kind != 'w').then_some(Fingerprint::EXEC);
                let entry = SlowEntry {
                    id: 0,
                    unix_seconds: second,
                    began: Now(10 * second),
                    ended: Now(10 * second + 5),
                    call: SlowCall { fingerprint, ..call },
                    execution: Duration::ZERO,
                    is_cause: kind == 'C',
                    address: String::new(),
                    name: String::new(),
                    stops: None,
                };
                log.add(entry, LogLimits { len_max: 4, bytes_max: usize::MAX });
            }
        }
        log
    }

    fn ids(words: &str, count: usize) -> Vec<i64> {
        log_after(words).latest(count).iter().map(|entry| entry.id).collect()
    }

    #[test]
    fn unrelated_entries_are_dropped_by_age() {
        assert_eq!(ids("t w t w w w", 9), [5, 4, 3, 2]);
        assert_eq!(ids("C C C C C C", 9), [5, 4, 3, 2]);
    }

    #[test]
    fn victims_are_dropped_before_their_cause() {
        assert_eq!(ids("Cwwwwww", 9), [6, 5, 4, 0]);
        assert_eq!(ids("CCCwwww", 9), [6, 2, 1, 0]);
        assert_eq!(ids("twwwwww", 9), [6, 5, 4, 0]);
    }

    #[test]
    fn old_causes_leave_half_of_the_log_to_later_waits() {
        assert_eq!(ids("C C C C wwww", 9), [7, 6, 3, 2]);
    }

    #[test]
    fn a_short_list_has_the_cause_of_its_entries() {
        assert_eq!(ids("Cwww", 2), [3, 0]);
        assert_eq!(ids("C www", 2), [3, 2]);
        assert!(ids("Cwww", 0).is_empty());
    }
}
