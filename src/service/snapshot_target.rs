//! The state that the backup of a single group must reach.
//!
//! The client of a transaction across groups has its reply before each group has done its writes.
//! So the backup waits for the transactions that are prepared when it begins.

use std::time::Duration;

use crate::clock::Now;
use crate::store::Store;
use crate::types::Index;
use crate::types::groups::TransactionId;

/// A backup is most wanted while another group is down, and that group decides nothing.
const PATIENCE: Duration = Duration::from_secs(2);

/// What a snapshot must hold.
#[derive(Debug)]
pub struct SnapshotTarget {
    index: Index,
    prepared: Vec<TransactionId>,
    until: Now,
}

impl SnapshotTarget {
    /// All that a store has applied by now, and the ends of its prepared transactions.
    pub fn new(store: &Store, now: Now) -> SnapshotTarget {
        let open = store.open_transactions().into_iter();
        let prepared = open.filter(|open| open.is_prepared).map(|open| open.id).collect();
        SnapshotTarget { prepared, index: store.applied(), until: now + PATIENCE }
    }

    /// The least index of the snapshot; `None` while it waits for a transaction.
    pub fn index(&mut self, store: &Store, now: Now) -> Option<Index> {
        if !self.prepared.is_empty() {
            let locks = store.hold_locks();
            if now < self.until && self.prepared.iter().any(|id| locks.is_open(*id)) {
                return None;
            }
            (self.index, self.prepared) = (store.applied(), Vec::new());
        }
        Some(self.index)
    }
}
