//! The timers of an event loop: which connections to check for a deadline, and when.
//!
//! Deadlines change often, and thousands of clients may wait. So each connection has at most one
//! scheduled check. If its deadline is later by then, the loop schedules another check. Waiting
//! clients thus cost nothing until their time is over.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The interval between two checks of connections that are checked regularly.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The scheduled checks of an event loop's connections, by time.
pub struct DeadlineChecks {
    checks: BTreeSet<(Instant, usize)>,
    /// The time of the check, by the connection's key.
    check_at: Vec<Option<Instant>>,
    /// The time of the next regular check, which all regularly checked connections share.
    regular_at: Instant,
}

impl DeadlineChecks {
    /// Creates an empty schedule.
    pub fn new() -> DeadlineChecks {
        DeadlineChecks { checks: BTreeSet::new(), check_at: Vec::new(), regular_at: Instant::now() }
    }

    /// Schedules a check of `key` at the next regular time, unless an earlier check is scheduled.
    pub fn watch(&mut self, key: usize) {
        let now = Instant::now();
        if self.regular_at <= now {
            self.regular_at = now + WATCH_INTERVAL;
        }
        self.watch_until(key, self.regular_at);
    }

    /// Schedules a check of `key` at this time, unless an earlier check is scheduled.
    pub fn watch_until(&mut self, key: usize, at: Instant) {
        if self.check_at.len() <= key {
            self.check_at.resize(key + 1, None);
        }
        let before = self.check_at[key];
        if before.is_none_or(|before| at < before) {
            before.iter().for_each(|before| _ = self.checks.remove(&(*before, key)));
            self.checks.insert((at, key));
            self.check_at[key] = Some(at);
        }
    }

    /// The time of the next check; `None` if no connection has a deadline.
    pub fn check_at(&self) -> Option<Instant> {
        self.checks.first().map(|(at, _)| *at)
    }

    /// Removes and returns the connections to check at `now`. The caller must schedule those again
    /// that still have a deadline.
    pub fn take_due(&mut self, now: Instant) -> Vec<usize> {
        let mut due = Vec::new();
        while let Some((_, key)) = self.checks.first().copied().filter(|(at, _)| *at <= now) {
            self.checks.pop_first();
            self.check_at[key] = None;
            due.push(key);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_checked_once_at_its_earliest_deadline() {
        let mut watched = DeadlineChecks::new();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!(watched.check_at(), None);
        for (key, millis) in [(0, 50), (1, 20), (7, 30), (1, 90), (0, 10), (0, 70)] {
            watched.watch_until(key, at(millis));
        }
        assert_eq!(watched.checks.len(), 3);
        assert_eq!(watched.check_at(), Some(at(10)));
        assert!(watched.take_due(at(9)).is_empty());
        assert_eq!(watched.take_due(at(20)), [0, 1]);
        watched.watch_until(0, at(25));
        assert_eq!(watched.take_due(at(100)), [0, 7]);
        assert_eq!(watched.check_at(), None);
    }

    #[test]
    fn regular_checks_come_together() {
        let mut watched = DeadlineChecks::new();
        (0..100).for_each(|key| watched.watch(key));
        let at = watched.check_at().unwrap();
        // A second interval may have begun meanwhile, if this thread was held up.
        let late = at + Duration::from_secs(60);
        assert_eq!(watched.take_due(late).len(), 100);
    }
}
