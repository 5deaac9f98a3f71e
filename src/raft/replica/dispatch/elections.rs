//! Changes of the leadership. The election timer and the succession decide when, `Raft` changes the
//! role, and the waiting requests follow the new leader.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, NodeId, Payload};

use super::Replica;
use crate::replica::leadership::election_timer::Candidacy;
use crate::replica::leadership::succession::rank;
use crate::replica::peers::timeouts::acknowledgement_time_of;
use crate::replica::raft::{Ballot, Won};
use crate::replica::requests::accepted::AcceptedProposals;
use crate::replica::{Cause, Effects, VoteRequest};

impl Replica {
    /// True if this node would make a good leader.
    pub fn is_fit(&self, now: Now) -> bool {
        self.raft.is_voter()
            && !self.stopping
            && !self.disk_watch.is_full()
            && !self.disk_watch.is_bypassed()
            && !self.state_fetch.needs_state()
            && !self.succession.is_declining(now)
            && !self.eventual.doubts_clock()
            && !self.disk_is_stalled(now)
    }

    fn candidacy(&self, now: Now) -> Candidacy {
        Candidacy {
            rank: rank(&self.raft, &self.peers, self.is_fit(now)),
            is_alone: self.raft.is_alone(),
            timeouts: self.timeouts,
        }
    }

    /// Sets a follower's election alarm anew after a change of its inputs: leader, ranks, liveness.
    pub(super) fn reset_election_alarm(&mut self, now: Now) {
        if let Some(since) = self.raft.waiting_since() {
            self.election_timer.reset(now, since, self.candidacy(now));
        }
    }

    /// Takes in that the leader of this term leads no more.
    pub(super) fn leader_is_gone(&mut self, now: Now, effects: &mut Effects) {
        self.raft.forget_leader();
        // That node has noticed the loss first. Its next request could come after this node's own
        // campaign, and then it would need another term to take over.
        if let Some((candidate, request)) = self.raft.take_refused_pre_vote() {
            self.receive_vote(now, candidate, request, effects);
        }
        self.election_timer.note_leader_gone(now, self.candidacy(now));
    }

    pub(super) fn election_alarm(&mut self, now: Now, effects: &mut Effects) {
        if now < self.election_timer.deadline() {
            return;
        }
        self.adapt_timeouts(now);
        if !self.election_timer.fire(now, self.raft.waiting_since(), self.candidacy(now)) {
            return;
        }
        // A voter forgets a silent leader by campaigning. A standby must not name it for ever.
        if self.demotion.is_demoted() {
            self.raft.forget_leader();
        }
        // A node that catches up may have forgotten votes (joining.rs); a stalled disk cannot make
        // the own vote durable.
        let may_campaign = self.raft.has_vote()
            && self.raft.may_lead_with(self.raft.log().last_index())
            && !self.stopping
            && !self.disk_is_stalled(now);
        if self.raft.is_leader() || !may_campaign {
            return self.election_timer.postpone(now);
        }
        let quorum_is_alive = self.peers.quorum_is_alive(&self.raft);
        let cause = self.election_timer.begin_campaign(self.raft.is_alone(), quorum_is_alive);
        self.election_history.report_campaign(self.raft.term() + 1, cause, effects);
        self.raft.become_pre_candidate(self.peers.ids(), effects);
        // A pre-vote waits for no disk, so it needs no back-off.
        self.election_timer.await_votes(now, 0, self.candidacy(now), &mut self.rng);
        self.count_votes(now, effects);
    }

    /// Asks for real votes in a new term.
    fn start_election(&mut self, now: Now, transfer: bool, effects: &mut Effects) {
        self.raft.become_candidate(transfer, self.peers.ids(), effects);
        self.election_timer.note_new_term(now);
        self.election_history.note_new_term(now);
        // Each leader begins its term with an entry.
        let failed_terms = self.raft.term().saturating_sub(self.raft.log().last_term());
        self.election_timer.await_votes(now, failed_terms, self.candidacy(now), &mut self.rng);
        self.count_votes(now, effects);
    }

    pub(super) fn receive_vote(
        &mut self,
        now: Now,
        from: NodeId,
        request: VoteRequest,
        effects: &mut Effects,
    ) {
        let ballot = self.raft.receive_vote(now, from, request, self.timeouts.election, effects);
        if ballot != Ballot::NotCast {
            self.election_timer.note_vote(now, ballot, self.raft.leader().is_some());
            self.reset_election_alarm(now);
        }
    }

    pub(super) fn count_votes(&mut self, now: Now, effects: &mut Effects) {
        match self.raft.count_votes(self.peers.count() > 0) {
            Some(Won::Election) => self.start_leading(now, effects),
            Some(Won::PreVote) => {
                // This term's election may still find a winner: a node that has just started may
                // have asked for pre-votes before it had any measurement.
                self.adapt_timeouts(now);
                if self.election_timer.voting_ends(now, self.candidacy(now)).is_none() {
                    self.start_election(now, false, effects);
                }
            }
            // The election alarm repeats a lost campaign.
            None => {}
        }
    }

    fn start_leading(&mut self, now: Now, effects: &mut Effects) {
        let first = self.first_payload(now);
        self.raft.become_leader(now, first, effects);
        self.accepted.inherit(&self.raft);
        self.election_timer.note_leader();
        self.election_timer.postpone(now);
        self.succession.note_leader(now, self.settings.id, &self.peers);
        self.restart.meet_leader(self.raft.log().last_index(), &self.raft);
        for peer in self.peers.ids() {
            effects.send.push(self.heartbeat(now, peer));
        }
        // The requests of this node's clients went to the former leader. Now they are served here.
        self.pending.send_again();
        self.submit_pending(now, effects);
        for id in self.raft.reads_mut().take_forwarded() {
            self.read(now, id, effects);
        }
        if self.stopping {
            self.start_transfer_to_best(now, effects);
        }
    }

    /// A leader's first entry: a no-op, or the cluster's founding if no one knows of one. (The log
    /// may hold one that is not committed yet; the later one then does nothing.)
    fn first_payload(&mut self, now: Now) -> Payload {
        if self.raft.hard().founding.is_some() {
            return Payload::Noop;
        }
        let at_ms = self.eventual.shown_clock(now) / 1000;
        Payload::Founding(Founding { id: self.rng.bits() | 1, at_ms })
    }

    /// Notes that `from` leads this term and was heard just now.
    pub(super) fn hear_leader(&mut self, now: Now, from: NodeId, effects: &mut Effects) {
        if self.raft.hear_leader(now, from, effects) {
            self.election_timer.note_leader();
            self.election_history.note_following();
            self.succession.note_leader(now, from, &self.peers);
            self.pending.send_again();
            self.became_follower(now, effects);
        }
    }

    pub(super) fn step_down(&mut self, now: Now, cause: Cause, effects: &mut Effects) {
        self.raft.step_down(now, cause, effects);
        self.became_follower(now, effects);
    }

    /// Tells the other parts that Raft has entered a peer's newer term.
    pub(super) fn adopted_term(&mut self, now: Now, effects: &mut Effects) {
        self.election_timer.note_new_term(now);
        self.election_history.note_new_term(now);
        self.became_follower(now, effects);
    }

    fn became_follower(&mut self, now: Now, effects: &mut Effects) {
        debug_assert!(self.raft.is_follower());
        // A former leader drops the proposals that wait: their nodes send them to the next leader.
        let empty = AcceptedProposals::new(self.settings.id, self.classifier);
        std::mem::replace(&mut self.accepted, empty).abandon(effects);
        self.eviction.clear();
        self.election_timer.draw_jitter(&mut self.rng);
        self.reset_election_alarm(now);
    }

    fn start_transfer(&mut self, now: Now, to: NodeId, effects: &mut Effects) {
        // Nothing is appended during the transfer.
        self.change_claims(now, effects, |claims, ready| claims.end_all(now, ready));
        self.succession.note_transfer(to);
        self.raft.start_transfer(now, to, effects);
    }

    /// Hands over now, if this node leads and any follower is fit.
    pub(super) fn start_transfer_to_best(&mut self, now: Now, effects: &mut Effects) {
        if self.raft.is_active_leader()
            && let Some(to) = self.succession.best_successor(&self.raft, &self.peers)
        {
            self.start_transfer(now, to, effects);
        }
    }

    /// At each heartbeat of a leader: ends a transfer that failed, repeats its last message, or
    /// starts a transfer.
    pub(super) fn drive_transfer(&mut self, now: Now, effects: &mut Effects) {
        self.raft.update_readiness(now, |peer| self.peers.is_fit(peer));
        let has_bad_disk = self.disk_watch.is_full()
            || self.disk_watch.is_bypassed()
            || self.state_fetch.needs_state();
        let clock_is_doubted = self.eventual.doubts_clock();
        // Writes that wait for this node's own backlog would soon fail, but not at another leader.
        let is_too_slow =
            self.eviction.overdue_len(now).is_some_and(|len| self.budget().awaits_backlog(len));
        if clock_is_doubted || is_too_slow {
            // A clock or a backlog at the edge of the tolerance must not make the leadership flap.
            self.succession.decline(now);
        }
        match self.raft.transfer() {
            Some(it) if now.since(it.since) > self.transfer_timeout(now, it.to) => {
                self.raft.abort_transfer(effects);
                self.succession.note_failed_transfer(now);
                // Requests have waited meanwhile. They do not fail.
                for proposal in self.accepted.take_deferred() {
                    self.accept(now, proposal, effects);
                }
                self.submit_pending(now, effects);
            }
            Some(transfer) => self.raft.try_to_hand_over(transfer.to, effects),
            // A stopping node has no time to wait between attempts.
            None if self.stopping => self.start_transfer_to_best(now, effects),
            None if self.succession.is_backing_off(now) => {}
            None if has_bad_disk || clock_is_doubted || is_too_slow => {
                self.start_transfer_to_best(now, effects)
            }
            None => {
                if let Some(to) = self.succession.ready_successor(now, &self.raft) {
                    self.start_transfer(now, to, effects);
                }
            }
        }
    }

    /// The target gets an election timeout, beside the time to acknowledge the last entries and to
    /// answer the request to campaign.
    fn transfer_timeout(&self, now: Now, to: NodeId) -> Duration {
        // All writes wait, so a target whose disk has stalled gets no time for it.
        if !self.peers.is_fit(to) {
            return self.timeouts.election;
        }
        let acknowledgement = acknowledgement_time_of(now, to, &self.peers, &self.latency);
        self.timeouts.election + acknowledgement + self.peers.round_trip(to)
    }

    /// Campaigns at once, because the leader hands over (TimeoutNow, thesis §3.10).
    pub(super) fn receive_campaign(&mut self, now: Now, from: NodeId, effects: &mut Effects) {
        let may_lead = self.raft.has_vote() && self.is_fit(now);
        if self.raft.leader() != Some(from) || self.raft.is_leader() || !may_lead {
            return;
        }
        // No pre-vote: the others still hear the leader and would refuse. The request says that the
        // leader itself started the election.
        self.election_history.report_campaign(self.raft.term() + 1, Cause::Transfer, effects);
        self.start_election(now, true, effects);
    }
}
