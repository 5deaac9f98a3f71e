//! Decides when a new leader asks clients of StackExchange.Redis to read the roles of the nodes
//! again.
//!
//! That client writes only to a master, and reads a node's role when it connects and then once a
//! minute. A node that returns is a follower at first, and an election closes no connection. So
//! without a reminder the client may know no master for a minute.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Term;

/// The seconds from an election to each reminder. One reminder is not enough: the client ignores it
/// while it waits for a dead node, which takes its `connectTimeout`, by default 5 s.
const DELAYS_SECONDS: [u64; 6] = [0, 1, 3, 6, 11, 16];

/// The reminders of one node.
#[derive(Debug, Default)]
pub struct RoleReminders {
    /// The latest term that this node has led, and the time at which it became the leader.
    elected: Option<(Term, Now)>,
    /// The number of delays that have passed since then.
    passed: usize,
}

impl RoleReminders {
    /// True if a reminder is due. The leader of `term` calls it at each heartbeat.
    pub fn is_due(&mut self, now: Now, term: Term) -> bool {
        let since = match self.elected {
            Some((led, since)) if led == term => since,
            _ => {
                *self = RoleReminders { elected: Some((term, now)), passed: 0 };
                now
            }
        };
        let has_passed = |delay: &&u64| Duration::from_secs(**delay) <= now.since(since);
        let passed = DELAYS_SECONDS.iter().filter(has_passed).count();
        std::mem::replace(&mut self.passed, passed) < passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_term_has_its_reminders_and_a_late_heartbeat_sends_only_one() {
        let mut reminders = RoleReminders::default();
        let mut is_due = |seconds: u64, term| reminders.is_due(Now(seconds * 1_000_000), term);
        let due: Vec<u64> = (100..200).filter(|seconds| is_due(*seconds, 1)).collect();
        assert_eq!(due, [100, 101, 103, 106, 111, 116]);
        assert_eq!([200, 200, 207, 208].map(|at| is_due(at, 2)), [true, false, true, false]);
    }
}
