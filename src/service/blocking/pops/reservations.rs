//! Keeps later blocked clients (BLPOP and its relatives) from overtaking a *forwarded* pop: one
//! that is sent as a request of its own, because its keys are locked or in another Raft group.
//!
//! A forwarded pop travels apart from the node's batch of pops, so a later pop could take its
//! element. It therefore *reserves* its keys until its answer. Serving the clients of a reserved
//! key is *deferred*: the key is remembered here, and examined again later. Keys that wait for the
//! batch or for a retry are deferred in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Key;

/// The longest time for which a forwarded pop keeps later clients from its keys. The pop may be
/// waiting for a lock on only one of the keys, or for a group that is down.
const RESERVATION_MAX: Duration = Duration::from_millis(250);

/// The keys of forwarded pops, and the keys whose blocked clients are served later.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// For each key: the number of its pops under way, and the end of its reservation. Further pops
    /// do not extend it, so they cannot starve other clients.
    reserved: BTreeMap<Key, (usize, Now)>,
    deferred: BTreeSet<Key>,
    due_at: Option<Now>,
}

impl Reservations {
    /// Reserves the keys of a pop.
    pub fn reserve(&mut self, now: Now, keys: &[Key]) {
        for key in keys {
            self.reserved.entry(key.clone()).or_insert((0, now + RESERVATION_MAX)).0 += 1;
            self.defer(key.clone(), Some(now + RESERVATION_MAX));
        }
    }

    /// Releases the keys of a pop that has its answer.
    pub fn release(&mut self, keys: &[Key]) {
        for key in keys {
            let (pops, _) = self.reserved.get_mut(key).expect("the pop has reserved it");
            *pops -= 1;
            if *pops == 0 {
                self.reserved.remove(key);
            }
        }
    }

    /// The end of a key's reservation, if it has one.
    pub fn reserved_until(&self, now: Now, key: &Key) -> Option<Now> {
        self.reserved.get(key).map(|(_, until)| *until).filter(|until| now < *until)
    }

    /// Postpones serving the blocked clients of a key, until `until` at the latest. `None` sets no
    /// timer: the next [`take_deferred`](Self::take_deferred) returns the key.
    pub fn defer(&mut self, key: Key, until: Option<Now>) {
        self.deferred.insert(key);
        self.due_at = self.due_at.into_iter().chain(until).min();
    }

    /// True if serving the blocked clients of a key is postponed.
    pub fn is_deferred(&self, key: &Key) -> bool {
        self.deferred.contains(key)
    }

    /// The earliest time at which a deferred key is due.
    pub fn due_at(&self) -> Option<Now> {
        self.due_at
    }

    /// Takes out all deferred keys.
    pub fn take_deferred(&mut self) -> BTreeSet<Key> {
        self.due_at = None;
        mem::take(&mut self.deferred)
    }
}
