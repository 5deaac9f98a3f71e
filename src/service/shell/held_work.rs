//! The apply thread cannot skip a committed entry. If its writer, which applies entries to the
//! store, is [blocked](nodesync_store::Blocked) at an entry, for example by a damaged value on
//! disk, all later entries must wait too. This queue keeps them in order until a retry, while reads
//! and a peer's snapshot still pass.

use std::collections::VecDeque;

use nodesync_base::types::{Entry, SnapshotMeta};
use nodesync_store::Writer;

use crate::shell::outside::ApplyWork;

/// The entries and the requests for snapshots that wait, in the order of the log.
#[derive(Default)]
pub struct BlockedApplyQueue(VecDeque<ApplyWork>);

impl BlockedApplyQueue {
    /// Returns `work` if it can be done now. Queues it if it must wait for an entry that cannot be
    /// applied.
    #[inline]
    pub fn admit(&mut self, work: ApplyWork, writer: &Writer) -> Option<ApplyWork> {
        let follows_the_log = match work {
            ApplyWork::Entries(_) | ApplyWork::Stored(_) | ApplyWork::Snapshot(_) => true,
            ApplyWork::Restore(_)
            | ApplyWork::Read(..)
            | ApplyWork::RefuseReads(_)
            | ApplyWork::Report => false,
        };
        if writer.blocked().is_none() || !follows_the_log {
            return Some(work);
        }
        self.0.push_back(work);
        None
    }

    /// Keeps those of `entries` that the writer has not applied. They come first at a retry.
    pub fn put_back(&mut self, entries: &[Entry], writer: &Writer) {
        let applied = entries.partition_point(|entry| entry.index <= writer.applied().index);
        self.0.push_front(ApplyWork::Entries(entries[applied..].to_vec()));
    }

    /// The next work of a retry. The caller ends the retry as soon as the writer is blocked again.
    /// `None` also if the writer is *torn*: its records are the state at no index.
    pub fn retry(&mut self, writer: &Writer) -> Option<ApplyWork> {
        if writer.is_torn() { None } else { self.0.pop_front() }
    }

    /// Drops all work, because a peer's snapshot replaces it. Returns the snapshots that will never
    /// be taken.
    pub fn clear(&mut self) -> Vec<SnapshotMeta> {
        let snapshot = |work| if let ApplyWork::Snapshot(meta) = work { Some(meta) } else { None };
        self.0.drain(..).filter_map(snapshot).collect()
    }
}
