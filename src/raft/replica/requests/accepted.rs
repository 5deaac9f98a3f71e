//! The proposals that a leader has accepted, and not committed yet.

use std::collections::BTreeSet;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Payload, Proposal, Rejected, RequestId, control};

use super::claims::{Claims, Ready};
use super::delegation::Delegations;
use super::pending::PendingProposals;
use crate::replica::raft::Raft;
use crate::replica::{Classifier, DelegatedResult, Effects, Message};

/// A leader's uncommitted proposals. At any other node it is empty.
///
/// Invariant: it contains each request that is in the uncommitted log, or waits for eviction, for a
/// claim or for the leader's scripts. Such a request may still be done, so no copy may be refused.
#[derive(Debug)]
pub(in crate::replica) struct AcceptedProposals {
    ids: BTreeSet<RequestId>,
    /// Proposals that wait for the end of a transfer. They are accepted only if it fails.
    deferred: Vec<Proposal>,
    first_index: Option<Index>,
    claims: Claims,
    delegations: Delegations,
}

impl AcceptedProposals {
    pub fn new(own: NodeId, classifier: &'static dyn Classifier) -> AcceptedProposals {
        AcceptedProposals {
            ids: BTreeSet::new(),
            deferred: Vec::new(),
            first_index: None,
            claims: Claims::new(own, classifier),
            delegations: Delegations::default(),
        }
    }

    /// Accepts the proposals that a new leader finds in its uncommitted entries.
    pub fn inherit(&mut self, raft: &Raft) {
        debug_assert!(self.ids.is_empty() && self.first_index.is_none());
        for entry in raft.uncommitted() {
            if let Payload::Batch { proposal, .. } = &entry.payload {
                self.ids.insert(proposal.id);
            }
        }
    }

    /// Drops the proposals of a leader that steps down. Their nodes send them to the next leader.
    pub fn abandon(self, effects: &mut Effects) {
        self.delegations.abandon(effects);
    }

    /// Accepts a request. Returns false for a copy of an accepted one.
    pub fn insert(&mut self, id: RequestId) -> bool {
        self.ids.insert(id)
    }

    pub fn contains(&self, id: RequestId) -> bool {
        self.ids.contains(&id)
    }

    /// Forgets a request whose entry is committed.
    pub fn note_committed(&mut self, id: RequestId) {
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
    pub fn defer(&mut self, proposals: Vec<Proposal>) {
        self.deferred.extend(proposals);
    }

    pub fn take_deferred(&mut self) -> Vec<Proposal> {
        std::mem::take(&mut self.deferred)
    }

    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Lets `change` work on the claims. Returns the proposals that wait for none any more. Each
    /// must go to [`AcceptedProposals::pass_on`].
    #[must_use]
    pub fn change_claims(
        &mut self,
        change: impl FnOnce(&mut Claims, &mut Vec<Ready>),
    ) -> Vec<Ready> {
        let mut ready = Vec::new();
        change(&mut self.claims, &mut ready);
        ready
    }

    /// Takes a proposal that waits for no claim. Returns the proposal to append now, if any.
    pub fn pass_on(
        &mut self,
        now: Now,
        proposal: Proposal,
        pending: &mut PendingProposals,
        raft: &Raft,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        debug_assert!(raft.is_leader());
        if proposal.id.node == raft.id() && control::is_lone_claim(&proposal.commands) {
            // The leader's own claim needs no entry.
            self.claims.await_writes(proposal, raft.log(), raft.commit());
            self.answer_own_claims(raft.commit(), pending, effects);
            return None;
        }
        if control::delegated_in(&proposal.commands).is_some() {
            return self.delegations.accept(now, raft.id(), proposal, effects);
        }
        Some(proposal)
    }

    /// Answers the leader's own claims and scripts that have waited for this commit index.
    #[inline]
    pub fn report_commit(
        &mut self,
        commit: Index,
        pending: &mut PendingProposals,
        effects: &mut Effects,
    ) {
        self.answer_own_claims(commit, pending, effects);
        self.delegations.report(&self.ids, commit, effects);
    }

    /// Reports the leader's own claims whose keys have no uncommitted writes.
    fn answer_own_claims(
        &mut self,
        commit: Index,
        pending: &mut PendingProposals,
        effects: &mut Effects,
    ) {
        while let Some(proposal) = self.claims.take_settled(commit) {
            self.ids.remove(&proposal.id);
            pending.committed(proposal.id);
            effects.claimed.push(proposal);
        }
    }

    /// Takes in a result of the scripts. Returns the proposal to accept now, if any.
    pub fn finish_delegated(
        &mut self,
        result: DelegatedResult,
        is_admitted: bool,
        raft: &Raft,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        let proposal = self.delegations.finish(result, is_admitted, effects)?;
        self.replace_delegated(proposal, raft, effects)
    }

    /// The next proposal to accept in place of calls that the scripts have not run in time.
    pub fn take_overdue_delegated(
        &mut self,
        now: Now,
        raft: &Raft,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        loop {
            let proposal = self.delegations.take_overdue(now)?;
            if let Some(proposal) = self.replace_delegated(proposal, raft, effects) {
                return Some(proposal);
            }
        }
    }

    /// Frees the id of a delegated proposal for its replacement, which waits during a transfer.
    fn replace_delegated(
        &mut self,
        proposal: Proposal,
        raft: &Raft,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        self.ids.remove(&proposal.id);
        if raft.transfer().is_none() {
            return Some(proposal);
        }
        self.deferred.push(proposal);
        self.delegations.report(&self.ids, raft.commit(), effects);
        None
    }

    /// Refuses a proposal that this leader has accepted and held back.
    pub fn refuse(
        &mut self,
        id: RequestId,
        reason: Rejected,
        pending: &mut PendingProposals,
        raft: &Raft,
        effects: &mut Effects,
    ) {
        self.ids.remove(&id);
        self.delegations.report(&self.ids, raft.commit(), effects);
        report_refusal(id, reason, pending, raft, effects);
    }
}

/// At a leader: tells the node whose client made the request that it is not done.
pub(in crate::replica) fn report_refusal(
    id: RequestId,
    reason: Rejected,
    pending: &mut PendingProposals,
    raft: &Raft,
    effects: &mut Effects,
) {
    if id.node != raft.id() {
        let message = Message::Refuse { ids: vec![id], reason };
        effects.send.push(raft.envelope(id.node, message));
    } else if pending.refused(id) {
        effects.refuse.push((id, reason.into()));
    }
}
