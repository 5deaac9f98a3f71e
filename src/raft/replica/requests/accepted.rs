//! The proposals that a leader has accepted, and not committed yet.

use std::collections::BTreeSet;

use nodesync_base::types::{Entry, Index, Payload, Proposal, RequestId};

/// A leader's uncommitted proposals. At any other node it is empty.
///
/// Invariant: it contains each request that is in the uncommitted log, or waits for eviction, for a
/// claim or for the leader's scripts. Such a request may still be done, so no copy may be refused.
#[derive(Debug, Default)]
pub(in crate::replica) struct AcceptedProposals {
    ids: BTreeSet<RequestId>,
    /// Proposals that wait for the end of a transfer. They are accepted only if it fails.
    deferred: Vec<Proposal>,
    first_index: Option<Index>,
}

impl AcceptedProposals {
    /// The proposals that a new leader finds in its uncommitted entries.
    pub fn inherit<'a>(uncommitted: impl Iterator<Item = &'a Entry>) -> AcceptedProposals {
        let ids = uncommitted.filter_map(|entry| match &entry.payload {
            Payload::Batch { proposal, .. } => Some(proposal.id),
            _ => None,
        });
        AcceptedProposals { ids: ids.collect(), ..AcceptedProposals::default() }
    }

    /// Accepts a request. Returns false for a copy of an accepted one.
    pub fn insert(&mut self, id: RequestId) -> bool {
        self.ids.insert(id)
    }

    pub fn contains(&self, id: RequestId) -> bool {
        self.ids.contains(&id)
    }

    /// Forgets a request that is committed or refused.
    pub fn remove(&mut self, id: RequestId) {
        self.ids.remove(&id);
    }

    /// Notes that a proposal has become the entry at `index`.
    pub fn note_entry(&mut self, index: Index) {
        self.first_index.get_or_insert(index);
    }

    /// The first proposal that this leader has appended. Its entry brings the leader's time.
    pub fn first_index(&self) -> Option<Index> {
        self.first_index
    }

    /// Keeps proposals until the end of a transfer.
    pub fn defer(&mut self, proposals: impl IntoIterator<Item = Proposal>) {
        self.deferred.extend(proposals);
    }

    pub fn take_deferred(&mut self) -> Vec<Proposal> {
        std::mem::take(&mut self.deferred)
    }
}
