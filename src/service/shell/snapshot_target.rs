//! Delays the backup of a single Raft group until it holds the acknowledged transactions.
//!
//! A transaction across groups replies to its client before each group has applied its writes. A
//! backup taken at once could lack those writes. So the backup waits, for a bounded time, for the
//! transactions that are *prepared* when it begins: they hold locks in this group, and await the
//! decision of their two-phase commit.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_store::Store;

/// The longest wait. A backup is most wanted while another group is down, and such a group decides
/// no transaction.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The transactions that must end before a snapshot is taken.
#[derive(Debug)]
pub struct SnapshotTarget {
    prepared: Vec<TransactionId>,
    until: Now,
}

impl SnapshotTarget {
    /// The target for a backup that begins now: the end of all transactions that are prepared in
    /// `store`.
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
