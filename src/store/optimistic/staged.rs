//! The records that an optimistic transaction has written, for those that run before its entry is
//! applied.
//!
//! A later transaction *inherits* such a record instead of copying the store's. The key's state is
//! then [`KeyState::WrittenBy`](nodesync_base::types::KeyState::WrittenBy), so the log still
//! decides: a wrong guess here costs a conflict, never a wrong result.

use nodesync_base::types::RequestId;

use crate::records::stage::StagedRecord;

/// A large value is inherited until the entries that have changed it add up to this length. Its
/// changed pages are in memory twice, and a busy key would never return to the store's copy.
pub(super) const DIVERGENCE_MAX: usize = 1 << 20;

/// The writes of a proposal in flight.
#[derive(Debug)]
pub struct StagedWrites {
    /// The proposal, which may be another node's.
    pub id: RequestId,
    /// Sorted by hash.
    pub records: Vec<StagedRecord>,
}
