//! The state that the backup of a single group must reach.
//!
//! The client of a transaction across groups has its reply before each group has done its writes.
//! So the backup waits for the transactions that are prepared when it begins.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_store::Store;

/// A backup is most wanted while another group is down, and that group decides nothing.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// What a snapshot must hold.
#[derive(Debug)]
pub struct SnapshotTarget {
    prepared: Vec<TransactionId>,
    until: Now,
}

impl SnapshotTarget {
    /// The ends of the transactions that are prepared in a store now.
    pub fn new(store: &Store, now: Now) -> SnapshotTarget {
        let open = store.groups.locks.open_transactions().into_iter();
        let prepared = open.filter(|open| open.is_prepared).map(|open| open.id).collect();
        SnapshotTarget { prepared, until: now + WAIT_MAX }
    }

    /// False while the snapshot must wait for a transaction.
    pub fn is_reached(&self, store: &Store, now: Now) -> bool {
        now >= self.until || !self.prepared.iter().any(|id| store.groups.locks.read().is_open(*id))
    }
}
