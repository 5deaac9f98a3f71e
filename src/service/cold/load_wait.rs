//! Loading a *cold* value from disk needs working memory, the node's bounded pool for requests and
//! replies. Some loads cannot be refused and retried when the pool is full: a write needs its
//! values, and so does a reply whose writes are done already.
//!
//! Such a load waits in the pool's queue for half of its time-out. Then it exceeds the pool's
//! budget and takes any memory that the process has, because clients that do not read their replies
//! may hold the budget for ever.

use std::task::Waker;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Consumer, QueuePlace, Reserved, Shortage};
use nodesync_store::Store;

/// The wait of consecutive loads for memory. They share one deadline, because a reply may need
/// thousands of loads.
#[derive(Debug, Default)]
pub struct LoadWait {
    /// Set during a shortage.
    deadline: Option<Now>,
    /// The time of the latest load that has exceeded the budget.
    forced_at: Option<Now>,
}

/// The result of [`LoadWait::poll`].
#[derive(Debug)]
pub enum LoadAdmission {
    /// The load may begin, with this memory.
    Granted(Reserved),
    /// Poll again when woken, at the latest at this time.
    Waiting(Now),
    /// The process has lacked the memory until the deadline.
    Overdue,
}

impl LoadWait {
    /// Reserves the memory of a load, or puts the load into the pool's queue.
    pub fn poll(
        &mut self,
        store: &Store,
        bytes: usize,
        now: Now,
        timeout: Duration,
        place: &mut QueuePlace,
        waker: &Waker,
    ) -> LoadAdmission {
        let shortage = match store.memory.admit_load(bytes, true) {
            Ok(reserved) => {
                // A short load always passes, so it does not show that the shortage is over.
                if reserved.bytes() > 0 {
                    *self = LoadWait::default();
                }
                place.leave();
                return LoadAdmission::Granted(reserved);
            }
            Err(shortage) => shortage,
        };
        let memory = store.working_memory();
        // A deadline that has passed long ago belongs to an earlier shortage.
        self.deadline.take_if(|deadline| now.since(*deadline) >= timeout);
        // After a forced load, later loads wait only for the process's memory, not for the budget
        // again.
        let follows_forced = self.forced_at.is_some_and(|at| now.since(at) < timeout);
        let wait_max = if follows_forced { timeout / 2 } else { timeout };
        let deadline = *self.deadline.get_or_insert(now + wait_max);
        let time_left = deadline.since(now);
        if time_left > timeout / 2 {
            memory.wait(shortage, place, waker);
            return LoadAdmission::Waiting(now + (time_left - timeout / 2));
        }
        if bytes <= memory.available().in_process {
            *self = LoadWait { deadline: None, forced_at: Some(now) };
            place.leave();
            let mut reserved = memory.force(Consumer::Load, bytes);
            reserved.set_unallocated(bytes);
            return LoadAdmission::Granted(reserved);
        }
        if now >= deadline {
            place.leave();
            return LoadAdmission::Overdue;
        }
        memory.wait(Shortage(0), place, waker);
        LoadAdmission::Waiting(deadline)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::FreeMemory;
    use nodesync_store::Writer;

    use super::*;

    const MB: usize = 1 << 20;

    /// Polls a load of 4 MB at these seconds, while unread replies hold half of the budget.
    fn poll_at<const N: usize>(free_bytes: usize, seconds: [u64; N]) -> [String; N] {
        let store = Writer::default().store();
        let memory = store.working_memory();
        memory.set_max(8 * MB);
        memory.set_gauge(Box::new(move || FreeMemory::exactly(free_bytes)));
        let _unread = memory.force(Consumer::Reply, 4 * MB);
        let (mut wait, mut place) = (LoadWait::default(), QueuePlace::default());
        let timeout = Duration::from_secs(10);
        seconds.map(|second| {
            let now = Now(0) + Duration::from_secs(second);
            let admission = wait.poll(&store, 4 * MB, now, timeout, &mut place, Waker::noop());
            assert_eq!(place.is_waiting(), matches!(admission, LoadAdmission::Waiting(_)));
            match admission {
                LoadAdmission::Granted(_) => "granted".into(),
                LoadAdmission::Waiting(until) => format!("{:?}", until.since(Now(0))),
                LoadAdmission::Overdue => "overdue".into(),
            }
        })
    }

    #[test]
    fn a_load_without_memory_is_overdue_after_the_timeout_and_a_later_one_waits_again() {
        assert_eq!(poll_at(MB, [0, 9, 10, 11, 60]), ["5s", "10s", "overdue", "overdue", "65s"]);
    }

    #[test]
    fn a_load_long_after_a_forced_one_waits_before_it_is_overdue() {
        let store = Writer::default().store();
        let memory = store.working_memory();
        memory.set_max(8 * MB);
        memory.set_gauge(Box::new(|| FreeMemory::exactly(5 * MB)));
        let _unread = memory.force(Consumer::Reply, 4 * MB);
        let mut wait = LoadWait::default();
        let mut poll = |second, bytes| {
            let now = Now(0) + Duration::from_secs(second);
            let place = &mut QueuePlace::default();
            wait.poll(&store, bytes, now, Duration::from_secs(10), place, Waker::noop())
        };
        assert!(matches!(poll(0, 4 * MB), LoadAdmission::Waiting(_)));
        assert!(matches!(poll(5, 4 * MB), LoadAdmission::Granted(_)));
        assert!(matches!(poll(12, 6 * MB), LoadAdmission::Waiting(_)));
        assert!(matches!(poll(17, 6 * MB), LoadAdmission::Overdue));
    }

    #[test]
    fn loads_exceed_the_budget_after_half_of_the_timeout_and_do_not_wait_again() {
        let expected = ["5s", "5s", "granted", "granted", "granted", "65s"];
        assert_eq!(poll_at(100 * MB, [0, 4, 5, 12, 20, 60]), expected);
    }
}
