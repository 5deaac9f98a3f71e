//! The way of a proposal into the leader's log.
//!
//! ```text
//!  propose ─▶ pending ─(forward)─▶ accept ─▶ eviction ─▶ claims ─▶ delegation ─▶ Raft::append
//! ```
//! Nearly all proposals pass the last three stations without waiting.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Payload, Proposal, Rejected, RequestId, control};

use super::Replica;
use crate::replica::requests::accepted::report_refusal;
use crate::replica::requests::claims::{Claims, Ready};
use crate::replica::requests::pending::Cancelled;
use crate::replica::{DelegatedResult, Effects, Message};

impl Replica {
    /// Names a request, to be proposed under the same lock.
    pub fn next_request(&mut self) -> RequestId {
        self.pending.next_id()
    }

    /// Cancels a request, and says whether it may still be done.
    pub fn cancel(&mut self, id: RequestId) -> Cancelled {
        self.pending.cancel(id.seq)
    }

    /// Lets a request that a log may hold wait for its result, however long the majority is away.
    pub fn keep_through_outages(&mut self, id: RequestId) {
        self.pending.keep_through_outages(id.seq);
    }

    /// Takes in a proposal of this node's clients.
    pub(super) fn propose(
        &mut self,
        now: Now,
        id: RequestId,
        commands: Bytes,
        effects: &mut Effects,
    ) {
        // A refusal here means: certainly not done. Without a leader the request is taken and
        // waits, as long as an election may be near.
        let refused = if self.stopping {
            Some(Rejected::Stopping)
        } else if !self.raft.is_voter() {
            Some(Rejected::Joining)
        } else if self.quorum_is_lost() {
            Some(Rejected::NoQuorum)
        } else if let Some(reason) = self.admission().append_refusal()
            && !self.admission().admits_flush(&commands)
        {
            Some(reason)
        } else if let Some(reason) = self.cut_off() {
            Some(reason)
        } else if let Some(reason) = self.growth_refusal(&commands, effects) {
            Some(reason)
        } else if !self.pending.is_empty()
            // Its own length does not count: a stream of short requests would starve a long one.
            && self.pending.bytes() >= self.settings.pending_bytes_max
            // The pending writes may be waiting for this very eviction.
            && !self.classifier.is_eviction(&commands)
            // Or for the claim that it ends. A node has one claim at a time, so these are few.
            && control::claim_in(&commands).is_none()
            && control::long_claim_in(&commands).is_none()
        {
            Some(Rejected::Busy)
        } else {
            None
        };
        if let Some(reason) = refused {
            effects.refuse.push((id, reason.into()));
            return;
        }
        self.pending.insert(id, commands);
        self.submit_pending(now, effects);
    }

    /// Submits the pending proposals that the present leader has not had: a leader appends them
    /// itself, a follower forwards them.
    pub(super) fn submit_pending(&mut self, now: Now, effects: &mut Effects) {
        if !self.raft.is_leader() {
            return effects.pull.extend(self.raft.leader());
        }
        // During a transfer they stay pending: the target must be able to catch up with the log.
        if self.raft.is_active_leader() && !self.holds_proposals() {
            for proposal in self.pending.take_unsent(now, usize::MAX) {
                self.accept(now, proposal, effects);
            }
            self.advance_commit(now, effects);
        }
    }

    /// Takes in the proposals of a follower's clients.
    pub(super) fn receive_forward(
        &mut self,
        now: Now,
        from: NodeId,
        proposals: Vec<Proposal>,
        effects: &mut Effects,
    ) {
        if !self.raft.is_leader() {
            return;
        }
        let is_flush =
            || matches!(&proposals[..], [only] if self.admission().admits_flush(&only.commands));
        let refusal = self.admission().append_refusal().filter(|_| !is_flush());
        if self.raft.transfer().is_some() {
            // Thesis §3.10: new entries would keep the target from catching up.
            self.accepted.defer(proposals);
        } else if let Some(reason) = refusal {
            // A request that is in the log already may still commit, so refusing it would lie.
            let is_absent = |proposal: &&Proposal| !self.accepted.contains(proposal.id);
            let ids = proposals.iter().filter(is_absent).map(|proposal| proposal.id).collect();
            let message = Message::Refuse { ids, reason };
            effects.send.push(self.raft.envelope(from, message));
        } else {
            let mut refused = Vec::new();
            for proposal in proposals {
                match self.growth_refusal(&proposal.commands, effects) {
                    Some(reason) if !self.accepted.contains(proposal.id) => {
                        refused.push((proposal.id, reason));
                    }
                    _ => self.accept(now, proposal, effects),
                }
            }
            for alike in refused.chunk_by(|one, next| one.1 == next.1) {
                let ids = alike.iter().map(|(id, _)| *id).collect();
                let message = Message::Refuse { ids, reason: alike[0].1 };
                effects.send.push(self.raft.envelope(from, message));
            }
            self.advance_commit(now, effects);
        }
    }

    /// Takes a proposal on its way into this leader's log.
    pub(super) fn accept(&mut self, now: Now, proposal: Proposal, effects: &mut Effects) {
        debug_assert!(self.raft.is_leader());
        if let Some(reason) = self.members_refusal(now, &proposal, effects) {
            return report_refusal(proposal.id, reason, &mut self.pending, &self.raft, effects);
        }
        // A forwarded request may arrive twice. A copy of a committed one is appended and later
        // dropped by the state machine; a copy of an uncommitted one would only waste a log entry.
        if !self.accepted.insert(proposal.id) {
            return;
        }
        if self.must_wait_for_memory(&proposal.commands) {
            return self.eviction.push(now, proposal, self.admission().awaits_tiering());
        }
        self.append_admitted(now, proposal, effects);
    }

    fn must_wait_for_memory(&mut self, commands: &[u8]) -> bool {
        // Small writes must not overtake a large one for ever.
        let is_short = !self.eviction.is_empty()
            || self.awaits_eviction(commands.len())
            || self.admission().awaits_tiering()
            || self.admission().awaits_indexes()
            || self.budget().awaits_backlog(commands.len());
        // An eviction waits for a claim of everything, so the end of that claim must not wait.
        is_short && self.classifier.grows(commands) && control::long_claim_in(commands).is_none()
    }

    /// Appends or refuses the proposals whose wait for memory is over.
    #[cold]
    pub(super) fn release_for_eviction(&mut self, now: Now, effects: &mut Effects) {
        while let Some(len) = self.eviction.first_len() {
            let lacks_memory = self.admission().may_append() && self.awaits_eviction(len);
            let is_slow = self.admission().awaits_indexes() || self.budget().awaits_backlog(len);
            let must_wait = lacks_memory
                || is_slow
                || !self.admission().may_append()
                || self.admission().awaits_tiering();
            let Some(proposal) = self.eviction.pop(now, must_wait) else { return };
            if must_wait && !lacks_memory && (is_slow || self.memory.tier().is_some()) {
                // The index, the store or the disk is only slow, so a later attempt may succeed.
                self.refuse_accepted(proposal.id, Rejected::Busy, effects);
            } else if must_wait || self.admission().lacks_memory_for(&proposal.commands) {
                self.refuse_accepted(proposal.id, self.oom_reason(), effects);
            } else {
                self.append_admitted(now, proposal, effects);
            }
        }
    }

    /// Appends a proposal that there is memory for, unless it has to wait for a claim.
    fn append_admitted(&mut self, now: Now, proposal: Proposal, effects: &mut Effects) {
        if !self.accepted.claims().concern(&proposal) {
            self.eventual.advance_log_time(now);
            return self.append_proposal(now, proposal, effects);
        }
        let node = proposal.id.node;
        self.change_claims(now, effects, |claims, ready| claims.offer(now, proposal, ready));
        // A claim from before the demotion ends at the latest when its node has drained.
        if self.members().is_demoted(node) {
            self.change_claims(now, effects, |claims, ready| claims.forget(now, node, ready));
        }
    }

    /// Lets `change` work on a leader's claims, and appends the proposals that it finds ready.
    pub(super) fn change_claims(
        &mut self,
        now: Now,
        effects: &mut Effects,
        change: impl FnOnce(&mut Claims, &mut Vec<Ready>),
    ) {
        for ready in self.accepted.change_claims(change) {
            self.append_ready(now, ready, effects);
        }
    }

    /// Appends a proposal that waits for no claim any more, unless it needs no entry now.
    fn append_ready(&mut self, now: Now, ready: Ready, effects: &mut Effects) {
        let Ready { proposal, keeps_time } = ready;
        let passed = self.accepted.pass_on(now, proposal, &mut self.pending, &self.raft, effects);
        let Some(proposal) = passed else { return };
        if !keeps_time {
            self.eventual.advance_log_time(now);
        }
        self.append_proposal(now, proposal, effects);
    }

    /// Appends the result of a delegated proposal.
    pub(super) fn finish_delegated(
        &mut self,
        now: Now,
        result: DelegatedResult,
        effects: &mut Effects,
    ) {
        let is_admitted = self.admission().may_append()
            && self.growth_refusal(&result.commands, effects).is_none();
        let finished = self.accepted.finish_delegated(result, is_admitted, &self.raft, effects);
        if let Some(proposal) = finished {
            self.accept(now, proposal, effects);
        }
    }

    /// Makes a proposal the next entry of the leader's log.
    fn append_proposal(&mut self, now: Now, proposal: Proposal, effects: &mut Effects) {
        let limit = self.budget().entry_limit();
        let stamp = self.eventual.entry_stamp(now, limit);
        // The level has risen since the proposer chose this form, and at these levels it would
        // flush all databases. The client's next attempt gets the right form.
        let rules = self.raft.members().level().rules();
        if rules.has_databases
            && !rules.has_marked_flushdb
            && self.classifier.has_old_flushdb(&proposal.commands)
        {
            return self.refuse_accepted(proposal.id, Rejected::Busy, effects);
        }
        let payload = Payload::Batch { stamp, proposal };
        self.eventual.observe(&payload);
        self.raft.append(payload, effects);
        self.accepted.note_entry(self.raft.log().last_index());
    }

    /// Refuses a proposal that this leader has held back.
    fn refuse_accepted(&mut self, id: RequestId, reason: Rejected, effects: &mut Effects) {
        self.accepted.refuse(id, reason, &mut self.pending, &self.raft, effects);
    }
}
