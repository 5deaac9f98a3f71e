//! A command can stop for a passing reason: its key has moved to another Raft group, is locked by a
//! transaction across groups, or memory is short. One table, [`policy`], says for each reason how
//! long to pause before the retry, and which error the client gets at the deadline. The connection,
//! the router between groups and the coordinator of transactions all use it.
//!
//! Only work that is certainly not done comes here. A write whose result is unknown goes again only
//! to the same group and under the same id, which is the job of `groups/calls/mod.rs`.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, StopReason};

/// The longest [`backoff`].
const BACKOFF_MAX: Duration = Duration::from_millis(16);

/// The time in which the leader measures its store and begins to evict.
const EVICTION_PAUSE: Duration = Duration::from_millis(5);

/// The pause grows by this much with each attempt that lacks memory. No event reports the release
/// of that memory, because it belongs to another node, or lies outside the pool of working memory.
const MEMORY_PAUSE: Duration = Duration::from_millis(100);

/// One row of the table.
pub struct RetryPolicy {
    wait: RetryTrigger,
    /// The reply if the deadline passes.
    pub final_error: Rejected,
}

/// What the next attempt waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetryTrigger {
    /// No event reports the end of the cause, so the pause doubles.
    Backoff,
    /// The attempt should be a transaction, which can queue for locks and reach several groups.
    Transaction,
    /// A conflicting transaction has won. Retry at once, up to the attempt that takes locks.
    Rival,
    Eviction,
    Memory,
}

/// The table of retries.
pub fn policy(reason: StopReason) -> RetryPolicy {
    let row = |wait, final_error| RetryPolicy { wait, final_error };
    match reason {
        StopReason::Elsewhere | StopReason::Failed(_) => {
            row(RetryTrigger::Backoff, Rejected::NoOwner)
        }
        StopReason::CrossesGroups => row(RetryTrigger::Transaction, Rejected::NoOwner),
        StopReason::KeyLocked => row(RetryTrigger::Transaction, Rejected::Locked),
        StopReason::Changed | StopReason::Overtaken => row(RetryTrigger::Rival, Rejected::Locked),
        StopReason::Stuck => row(RetryTrigger::Backoff, Rejected::Locked),
        StopReason::AwaitsEviction => row(RetryTrigger::Eviction, Rejected::OutOfMemory),
        StopReason::AwaitsQuota(database) => {
            row(RetryTrigger::Eviction, Rejected::OverQuota(database))
        }
        StopReason::NoMemory => row(RetryTrigger::Memory, Rejected::Busy),
        StopReason::BudgetSpent => row(RetryTrigger::Backoff, Rejected::Busy),
        StopReason::PredecessorIncomplete => row(RetryTrigger::Backoff, Rejected::Busy),
        // The other group has given no reason, as older releases do. The cause may be a lock.
        StopReason::Unstated => row(RetryTrigger::Transaction, Rejected::NoOwner),
    }
}

impl RetryPolicy {
    /// True if a transaction would get the command done sooner than another call.
    pub fn wants_transaction(&self) -> bool {
        self.wait == RetryTrigger::Transaction
    }

    /// The pause after this many attempts in a row without progress.
    pub fn pause(&self, attempts: u32) -> Duration {
        match self.wait {
            RetryTrigger::Backoff | RetryTrigger::Transaction => backoff(attempts),
            RetryTrigger::Rival => backoff(attempts.saturating_sub(1)),
            RetryTrigger::Eviction => EVICTION_PAUSE * attempts.min(1),
            // Each of these attempts may have fetched and computed much in vain.
            RetryTrigger::Memory => MEMORY_PAUSE * attempts,
        }
    }
}

/// A pause that doubles with each attempt. Up to one attempt there is none, because an early
/// refusal brings new hints about the owner.
pub fn backoff(attempts: u32) -> Duration {
    match attempts {
        0 | 1 => Duration::ZERO,
        _ => Duration::from_millis(1 << (attempts - 2).min(8)).min(BACKOFF_MAX),
    }
}

/// The attempts of a request since its latest progress. No attempt begins at or after the deadline.
#[derive(Clone, Copy, Debug)]
pub struct RetrySchedule {
    deadline: Now,
    attempts: u32,
}

impl RetrySchedule {
    /// The schedule of a request that is new, or has just made progress.
    pub fn until(deadline: Now) -> RetrySchedule {
        RetrySchedule { deadline, attempts: 0 }
    }

    /// The time at which the request gives up.
    pub fn deadline(&self) -> Now {
        self.deadline
    }

    /// Moves the deadline, because the request has waited while others have made progress.
    pub fn extend_to(&mut self, deadline: Now) {
        self.deadline = deadline;
    }

    /// The time of the next attempt after a stop for this `reason`, or the final error.
    pub fn next_attempt(&mut self, now: Now, reason: StopReason) -> Result<Now, Rejected> {
        let policy = policy(reason);
        let at = now + policy.pause(self.attempts);
        self.attempts += 1;
        if at < self.deadline { Ok(at) } else { Err(policy.final_error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds at which a request is tried until its deadline, and its error.
    fn attempts(reason: StopReason) -> (Vec<u128>, Rejected) {
        let mut now = Now(0);
        let mut schedule = RetrySchedule::until(now + Duration::from_millis(20));
        let mut times = Vec::new();
        loop {
            match schedule.next_attempt(now, reason) {
                Ok(at) => now = at,
                Err(error) => return (times, error),
            }
            times.push(now.since(Now(0)).as_millis());
        }
    }

    #[test]
    fn the_reason_chooses_the_pauses_and_the_final_error() {
        let doubling = vec![0, 0, 1, 3, 7, 15];
        assert_eq!(attempts(StopReason::Elsewhere), (doubling.clone(), Rejected::NoOwner));
        assert_eq!(attempts(StopReason::KeyLocked), (doubling, Rejected::Locked));
        let even = vec![0, 5, 10, 15];
        assert_eq!(attempts(StopReason::AwaitsEviction), (even, Rejected::OutOfMemory));
    }
}
