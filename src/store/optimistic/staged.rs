//! The records that an optimistic transaction has written, for those that run before its entry is
//! applied.
//!
//! A later transaction *inherits* such a record instead of copying the store's. The key's state is
//! then [`KeyState::WrittenBy`](crate::types::KeyState::WrittenBy), so the log still decides: a
//! wrong guess here costs a conflict, never a wrong result.

use crate::types::{Record, RequestId};

/// A large value is inherited until the entries that have changed it add up to this length. Its
/// changed pages are in memory twice, and a busy key would never return to the store's copy.
pub(super) const DIVERGENCE_MAX: usize = 1 << 20;

/// A record as the entry of its transaction will write it, but for its version. A relative expiry
/// counts from this node's clock here, and from the leader's in the log.
#[derive(Clone, Debug)]
pub struct StagedRecord {
    /// The record, or a tombstone.
    pub record: Record,
    /// The hash of its key on a stage.
    pub(in crate::store) hash: u64,
    /// False if a transaction has set its expiry since it came from the store.
    pub(super) has_exact_expiry: bool,
    /// For a large value: the length of the entries since it came from the store.
    pub(super) divergence: usize,
}

/// The writes of a proposal in flight.
#[derive(Debug)]
pub struct StagedWrites {
    /// The proposal, which may be another node's.
    pub id: RequestId,
    /// Sorted by hash.
    pub records: Vec<StagedRecord>,
}

impl StagedRecord {
    /// The position of a key with this hash, among records that are sorted by hash.
    pub(in crate::store) fn find(all: &[StagedRecord], hash: u64, key: &[u8]) -> Option<usize> {
        let first = all.partition_point(|staged| staged.hash < hash);
        let mut alike = all[first..].iter().take_while(|staged| staged.hash == hash);
        Some(first + alike.position(|staged| staged.record.key() == key)?)
    }
}
