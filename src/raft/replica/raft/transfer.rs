//! Leadership transfer (thesis §3.10). The leader hands over to the highest node once that node has
//! caught up, and to any fit node when the leader is stopping, its disk is full or its clock is
//! wrong. A node in maintenance ranks below all others.
//!
//! During a transfer the leader appends nothing, so that the target can reach the end of its log.
//! Requests wait meanwhile; they do not fail. If the target does not take over in time,
//! the leader appends the waiting requests and continues.
//!
//! Three rules keep the leadership from flapping between nodes. The target must have been alive,
//! fit and caught up without a break for `takeover_delay`, or for longer if it keeps
//! [losing the lead](super::flapping). A failed transfer is repeated only after a growing delay. A
//! node that lost the leadership because of its disk or its clock declines it for a while.

use std::cmp::Reverse;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId};

use super::Role;
use super::heartbeat::UNFIT_TIMEOUTS;
use crate::replica::progress::{Progress, ProgressState};
use crate::replica::{Cause, Effects, Event, Message, Replica};

/// A follower at most this many entries behind has nearly caught up: the rest takes a moment.
const NEARLY_ENTRIES: u64 = 1024;

/// The delay after a failed transfer, in election timeouts. Each failure doubles it …
const RETRY_TIMEOUTS: u32 = 10;

/// … up to this many times.
const RETRY_DOUBLINGS_MAX: u32 = 6;

/// True if the follower is at most [`NEARLY_ENTRIES`] behind.
fn has_nearly_caught_up(progress: &Progress, last: Index) -> bool {
    let is_replicating = matches!(progress.state, ProgressState::Replicate { .. });
    is_replicating && last.saturating_sub(progress.matched) <= NEARLY_ENTRIES
}

/// A transfer under way.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    /// The next leader.
    pub to: NodeId,
    since: Now,
}

impl Replica {
    fn start_transfer(&mut self, now: Now, to: NodeId, effects: &mut Effects) {
        // Nothing is appended during the transfer.
        self.end_claims(now, effects);
        let Some(leader) = self.leader_state() else { return };
        leader.transfer = Some(Transfer { to, since: now });
        self.history.holder = Some(to);
        effects.events.push(Event::Transfer { to });
        self.try_to_hand_over(to, effects);
    }

    /// Hands over to the best follower: the highest fit one that has nearly caught up, or else the
    /// fit one with the most entries. One that keeps losing the lead comes after the others.
    pub(in crate::replica) fn start_transfer_to_best(&mut self, now: Now, effects: &mut Effects) {
        let last = self.log.last_index();
        let Role::Leader(leader) = &self.role else { return };
        if leader.transfer.is_some() {
            return;
        }
        let may_lead = |peer| self.members().is_voter(peer) && self.peer_is_fit(peer);
        let fit = leader.progress.iter().filter(|(peer, _)| may_lead(**peer));
        let best = fit.max_by_key(|(peer, progress)| {
            let is_near = has_nearly_caught_up(progress, last);
            let should_lead = self.members().should_lead(**peer);
            let rank = if is_near { peer.0.into() } else { progress.matched };
            (is_near, should_lead, Reverse(self.takeover_penalty(**peer)), rank)
        });
        if let Some((&to, _)) = best {
            self.start_transfer(now, to, effects);
        }
    }

    /// Hands over, and takes the leadership back no sooner than after a while.
    pub(super) fn decline_leadership(&mut self, now: Now, effects: &mut Effects) {
        self.unfit_until = now + self.settings.election_timeout * UNFIT_TIMEOUTS;
        self.start_transfer_to_best(now, effects);
    }

    /// Tells the target of a transfer to campaign once it holds the whole log.
    pub(super) fn try_to_hand_over(&mut self, peer: NodeId, effects: &mut Effects) {
        let last = self.log.last_index();
        let Role::Leader(leader) = &self.role else { return };
        let is_target = leader.transfer.is_some_and(|transfer| transfer.to == peer);
        // Thesis §3.10: a target that lacks entries would lose the election (§5.4.1).
        if is_target && leader.progress.get(&peer).is_some_and(|p| p.matched == last) {
            effects.send.push(self.envelope(peer, Message::Campaign));
        }
    }

    /// At each heartbeat of a leader: ends a transfer that failed, repeats its last message, or
    /// starts a transfer.
    pub(super) fn drive_transfer(&mut self, now: Now, effects: &mut Effects) {
        self.update_readiness(now);
        let (timeout, stopping) = (self.settings.election_timeout, self.stopping);
        let has_bad_disk =
            self.disk_full || self.disk_watch.is_bypassed || self.state_fetch.needs_state;
        let clock_is_doubted = self.eventual.doubts_clock();
        let is_overdue = self.is_transfer_overdue(now);
        if clock_is_doubted {
            // A clock at the edge of the tolerance must not make the leadership flap.
            self.unfit_until = now + timeout * UNFIT_TIMEOUTS;
        }
        let Some(leader) = self.leader_state() else { return };
        match leader.transfer {
            // Thesis §3.10: the leader resumes its work.
            Some(Transfer { to, .. }) if is_overdue => {
                leader.transfer = None;
                let factor = 1 << leader.transfers_failed.min(RETRY_DOUBLINGS_MAX);
                leader.transfers_failed += 1;
                leader.no_transfer_before = now + timeout * RETRY_TIMEOUTS * factor;
                effects.events.push(Event::TransferFailed { to });
                for proposal in std::mem::take(&mut leader.held) {
                    self.append_batch(now, proposal, effects);
                }
                self.submit_pending(now, effects);
            }
            Some(Transfer { to, .. }) => self.try_to_hand_over(to, effects),
            // A stopping node has no time to wait between attempts.
            None if stopping => self.start_transfer_to_best(now, effects),
            None if now < leader.no_transfer_before => {}
            None if has_bad_disk || clock_is_doubted => self.start_transfer_to_best(now, effects),
            None => {
                if let Some(to) = self.ready_successor(now) {
                    self.start_transfer(now, to, effects);
                }
            }
        }
    }

    /// True if the target has had an election timeout, beside the time to acknowledge the last
    /// entries and to answer the request to campaign.
    fn is_transfer_overdue(&self, now: Now) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.transfer.is_some_and(|Transfer { to, since }| {
            let expected = self.acknowledgement_time_of(now, to) + self.round_trip(to);
            // All writes wait, so a target whose disk has stalled gets no time for it.
            let expected = if self.peer_is_fit(to) { expected } else { Duration::ZERO };
            now.since(since) > self.timeouts.election + expected
        })
    }

    /// The highest node that ranks above this leader, and has been ready for its takeover delay.
    fn ready_successor(&self, now: Now) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let (id, members) = (self.settings.id, self.members());
        let must_leave = members.is_in_maintenance(id);
        let is_ready = |peer: &NodeId| {
            // An operator waits for the end of this leadership.
            let penalty = if must_leave { Duration::ZERO } else { self.takeover_penalty(*peer) };
            let since = leader.progress.get(peer).and_then(|progress| progress.ready_since);
            since.is_some_and(|since| now.since(since) >= self.settings.takeover_delay + penalty)
        };
        let eligible = members.ids().filter(|peer| members.should_lead(*peer));
        let ready = eligible.filter(|peer| *peer > id || must_leave).filter(is_ready);
        ready.max_by_key(|peer| (must_leave.then(|| Reverse(self.takeover_penalty(*peer))), *peer))
    }

    /// Notes since when each follower has been fit and nearly caught up without a break.
    fn update_readiness(&mut self, now: Now) {
        let last = self.log.last_index();
        let fit: Vec<NodeId> = self.peers().filter(|peer| self.peer_is_fit(*peer)).collect();
        let Some(leader) = self.leader_state() else { return };
        for (peer, progress) in &mut leader.progress {
            progress.ready_since = match progress.ready_since {
                _ if !has_nearly_caught_up(progress, last) || !fit.contains(peer) => None,
                None => Some(now),
                since => since,
            };
        }
    }

    /// Campaigns at once, because the leader hands over (TimeoutNow, thesis §3.10).
    pub(super) fn receive_campaign(&mut self, now: Now, from: NodeId, effects: &mut Effects) {
        let may_lead = self.has_vote() && self.is_fit(now);
        if self.leader() != Some(from) || self.is_leader() || !may_lead {
            return;
        }
        // No pre-vote: the others still hear the leader and would refuse. The request says that the
        // leader itself started the election.
        let (term, cause) = (self.hard.term + 1, Cause::Transfer);
        effects.events.push(Event::Campaign { term, cause });
        self.last_cause = Some(cause);
        self.become_candidate(now, true, effects);
    }
}
