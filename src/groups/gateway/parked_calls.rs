//! A request between Raft groups (a *call*) may need keys that transactions across groups have
//! locked, and the thread that serves calls must not block. So the call is parked here until those
//! transactions have ended in this member's store, or until its time-out.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_store::Store;

/// The calls that wait, each as a `T`.
#[derive(Debug)]
pub(crate) struct ParkedCalls<T> {
    calls: Vec<ParkedCall<T>>,
    /// The revision of the store's locks at the latest check. `None` forces a check.
    revision: Option<u64>,
}

#[derive(Debug)]
struct ParkedCall<T> {
    call: T,
    ahead: Vec<TransactionId>,
    timeout: Duration,
    until: Now,
}

impl<T> Default for ParkedCalls<T> {
    fn default() -> Self {
        ParkedCalls { calls: Vec::new(), revision: None }
    }
}

impl<T> ParkedCalls<T> {
    /// Parks a call until the transactions `ahead` have ended. `timeout` restarts whenever one of
    /// them ends.
    pub fn add(&mut self, now: Now, call: T, ahead: Vec<TransactionId>, timeout: Duration) {
        self.calls.push(ParkedCall { call, ahead, timeout, until: now + timeout });
        // The transactions may have ended since the caller has checked them.
        self.revision = None;
    }

    /// The calls that wait.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.calls.iter().map(|parked| &parked.call)
    }

    /// True if no call waits.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Takes the calls whose wait is over. The flag is true if their transactions have ended, and
    /// false after a time-out.
    pub fn take_due(&mut self, now: Now, store: &Store) -> Vec<(T, bool)> {
        if self.calls.is_empty() {
            return Vec::new();
        }
        if self.revision.replace(store.groups.locks.revision()) != self.revision {
            let locks = store.groups.locks.read();
            for ParkedCall { ahead, timeout, until, .. } in &mut self.calls {
                if ahead.extract_if(.., |id| !locks.is_open(*id)).count() > 0 {
                    *until = now + *timeout;
                }
            }
        }
        let due =
            self.calls.extract_if(.., |parked| parked.ahead.is_empty() || parked.until <= now);
        due.map(|parked| (parked.call, parked.ahead.is_empty())).collect()
    }

    /// The time at which [`ParkedCalls::take_due`] has work, unless the locks change before.
    pub fn next_at(&self) -> Option<Now> {
        self.calls
            .iter()
            .map(|parked| if self.revision.is_some() { parked.until } else { Now(0) })
            .min()
    }
}
