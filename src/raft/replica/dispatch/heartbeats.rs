//! Heartbeats and other news of the peers. The heartbeat alarm is also the periodic turn of each
//! part that watches a time-out.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Term};

use super::Replica;
use crate::replica::admission::disk_space::log_limit_of;
use crate::replica::detector::Liveness;
use crate::replica::peers::timeouts::{Measurements, Timeouts, acknowledgement_time_of};
use crate::replica::{
    Apply, Cause, Effects, Envelope, Event, Heartbeat, Message, Standing, Timing,
};

/// The time without an answer after which a follower sends its requests again, in reply
/// timeouts. A link that stays up loses nothing, so this is the last resort.
const RESEND_TIMEOUTS: u32 = 2;

impl Replica {
    /// The heartbeat for `to`.
    pub(super) fn heartbeat(&self, now: Now, to: NodeId) -> Envelope {
        self.heartbeat_with(now, to, None, 0)
    }

    fn heartbeat_with(
        &self,
        now: Now,
        to: NodeId,
        timing: Option<Timing>,
        applied: Index,
    ) -> Envelope {
        let (founder, admitted) = match &self.raft.hard().standing {
            Standing::Blank => (None, false),
            Standing::CatchingUp | Standing::RolledBack => (None, true),
            Standing::Voter { founders } => (founders.get(&to).copied(), true),
        };
        let theirs = self.peers.heartbeat(to);
        let admission = self.admission();
        let taken = if admission.is_flooded() { self.memory.applied() } else { Index::MAX };
        let budget = admission.memory();
        let heartbeat = Heartbeat {
            leader: self.raft.leader(),
            commit: self.raft.commit(),
            last: self.raft.log().last_index(),
            matched: self.raft.matched().min(taken),
            applied,
            durable: self.raft.durable_for(to),
            read_round: self.raft.reads().round(),
            read_round_seen: self.raft.reads().round_seen(),
            incarnation: self.joining.incarnation(),
            admitted,
            voter: self.raft.is_voter(),
            fit: self.is_fit(now),
            memory_full: budget.announces_full(),
            memory_limit: budget.announced_limit(),
            standby_memory_max: budget.announced_max(),
            standby_is_outgrown: if self.raft.is_leader() {
                budget.has_outgrown(to)
            } else {
                budget.is_outgrown()
            },
            disk_full: self.disk_watch.is_full(),
            disk_headroom: admission.announced_headroom(),
            request_ticket: self
                .beacon
                .request_ticket
                .filter(|_| self.raft.level().rules().has_request_tickets),
            serves_queries: self.beacon.serves_queries
                && self.raft.level().rules().has_health_in_heartbeats,
            founder,
            timing: timing.map(Box::new),
            clock: self.eventual.shown_clock(now),
            drained: self.floor.claim(),
            checkpoint: self.checkpoints.latest(),
            // Only a node that is joining needs to know which of its heartbeats this one answers.
            answers: theirs
                .filter(|heartbeat| !heartbeat.voter)
                .map(|heartbeat| heartbeat.incarnation),
        };
        self.raft.envelope(to, Message::Heartbeat(heartbeat))
    }

    /// The timing for a heartbeat to this peer, if its program reads one. The first election needs
    /// it, so it does not wait for the cluster's feature level.
    fn timing(&self, now: Now, to: NodeId) -> Option<Timing> {
        if !self.peers.level_of(to).min(self.settings.level_max).rules().has_timings {
            return None;
        }
        Some(Timing {
            sent: now.0,
            echo: self.peers.get(to)?.latency().echo(now),
            sync_micros: self.latency.sync(now, self.disk_watch.is_full()).as_micros() as u32,
            quorum_round_trip_micros: self.timeouts.quorum_round_trip.as_micros() as u32,
        })
    }

    /// Derives the timeouts anew.
    pub(super) fn adapt_timeouts(&mut self, now: Now) {
        if let Some(pause) = self.latency.measure_pause(now, self.settings.heartbeat_interval) {
            self.raft.skip_pause(now, pause);
        }
        let sync = self.latency.sync(now, self.disk_watch.is_full());
        let is_fit = self.is_fit(now);
        let measured =
            Measurements::take(now, &self.raft, &self.peers, &self.latency, sync, is_fit);
        self.timeouts = Timeouts::derive(&self.settings, measured);
        self.floor.set_reply_timeout(self.timeouts.reply);
    }

    pub(super) fn heartbeat_alarm(&mut self, now: Now, effects: &mut Effects) {
        if now < self.beacon.next_at {
            return;
        }
        self.notice_pause(now);
        let interval = self.settings.heartbeat_interval;
        self.beacon.next_at = now + interval;
        self.adapt_timeouts(now);
        self.latency.expect_alarm(self.beacon.next_at);
        let reply_timeout = self.timeouts.reply;

        self.election_history.forget_old(now);
        self.succession.decay(now, self.raft.members());
        self.join_by_list(now, effects);
        self.floor.watch_absences(interval, self.raft.log(), &self.peers);
        if self.raft.is_leader() {
            self.lead(now, effects);
        } else {
            self.resend_overdue(now, effects);
        }

        self.watch_catch_up(now);
        self.watch_disks(now, effects);
        self.watch_space(effects);
        self.compaction.retry_snapshot(now, &self.raft, effects);
        self.snapshot_for_repair(effects);
        self.joining.watch_directories(now, reply_timeout, &self.raft, &self.peers, effects);
        self.restart.watch(now, self.may_be_led(), reply_timeout, &self.raft);

        self.floor.renew_claim(now, self.tombstone_budget(), &mut self.eventual);
        if !self.disk_watch.is_full() {
            self.eventual.write_overdue(now, self.raft.durability().next_job(), effects);
        }
        self.eventual.resend_overdue(now, reply_timeout, &self.raft, &self.peers, effects);
        self.raft.persist_overdue_commit(now, effects);
        self.greetings.persist_held(now, &self.raft, effects);
        self.watch_quorum(now, effects);
        self.checkpoints.compare(now, &self.raft, &self.peers, effects);

        // The heartbeats come last, so that they show the results of all this.
        let reports_applied = self.raft.level().rules().reports_applied;
        let applied = if reports_applied { self.memory.applied() } else { 0 };
        for peer in self.peers.ids() {
            effects.send.push(self.heartbeat_with(now, peer, self.timing(now, peer), applied));
        }
    }

    /// Takes in the leader's request for the applied index, once the store has reached `index`.
    pub(super) fn receive_report_applied(
        &mut self,
        from: NodeId,
        index: Index,
        effects: &mut Effects,
    ) {
        if self.raft.leader() == Some(from) {
            self.learn_commit(index, effects);
            effects.apply.push(Apply::Report);
        }
    }

    /// Answers that request. The level has not fallen since, so any later leader reads the answer.
    pub(super) fn report_applied(&self, now: Now, applied: Index, effects: &mut Effects) {
        if let Some(leader) = self.raft.leader().filter(|_| !self.raft.is_leader()) {
            effects.send.push(self.heartbeat_with(now, leader, None, applied));
        }
    }

    /// The periodic work of a leader.
    fn lead(&mut self, now: Now, effects: &mut Effects) {
        // A leader whose disk does not answer steps down, even if followers commit without it: its
        // own copy of the log no longer counts, and its jobs pile up in memory. But full disks can
        // elect no successor. The leader then appends nothing, and stays to serve reads.
        if self.disk_is_stalled(now)
            && (!self.disk_watch.is_full()
                || self.disk_watch.has_majority_with_space(&self.raft, &self.peers))
        {
            self.succession.decline(now);
            return self.step_down(now, Cause::DiskStalled, effects);
        }
        // Check-quorum (thesis §6.2): a leader that hears no majority within the election timeout
        // steps down, so that its clients do not wait for commits that cannot come.
        if !self.raft.hears_majority(now, self.timeouts.election) {
            return self.step_down(now, Cause::QuorumLost, effects);
        }
        let expected = |peer| acknowledgement_time_of(now, peer, &self.peers, &self.latency);
        let snapshot_is_suspect =
            self.raft.probe_overdue(now, self.settings.election_timeout, expected, effects);
        if snapshot_is_suspect {
            self.compaction.renew_snapshot(&self.raft, effects);
        }
        // Reads may be waiting for a commit that will not come.
        if self.disk_watch.stops_commits(&self.raft, &self.peers) {
            self.start_read_round(now, effects);
        }
        self.eventual.pass_time(now);
        while let Some(proposal) = self.accepted.take_overdue_delegated(now, &self.raft, effects) {
            self.accept(now, proposal, effects);
        }
        self.drive_transfer(now, effects);
        self.append_checkpoint(now, effects);
    }

    /// At a follower: sends the requests again that the leader has not answered in time.
    fn resend_overdue(&mut self, now: Now, effects: &mut Effects) {
        let timeout = RESEND_TIMEOUTS * self.timeouts.reply;
        let Some(leader) = self.raft.leader() else { return };
        if self.pending.is_overdue(now, timeout) {
            self.pending.send_again();
            effects.pull.push(leader);
        }
        self.raft.resend_overdue_reads(now, timeout, effects);
    }

    /// Notes what a heartbeat says of its sender, whatever its term.
    pub(super) fn note_heartbeat(
        &mut self,
        now: Now,
        from: NodeId,
        term: Term,
        heartbeat: &Heartbeat,
        effects: &mut Effects,
    ) {
        self.notice_pause(now);
        let Some(peer) = self.peers.get_mut(from) else { return };
        let was_full = peer.heartbeat().is_some_and(|known| known.disk_full);
        let log_limit = log_limit_of(heartbeat, &self.raft);
        if let Some(pause) = peer.hear(now, heartbeat, log_limit, self.settings.heartbeat_interval)
            && self.raft.leader() == Some(from)
        {
            self.latency.note_leader_pause(now, pause);
        }
        if was_full != heartbeat.disk_full {
            self.disk_watch.count_full_disks(&self.raft, &self.peers);
        }
        if heartbeat.drops_snapshots() {
            self.raft.snapshot_dropped(from);
        }
        self.eventual.compare_clocks(now, &self.peers, effects);
        if self.joining.hear(from, term, heartbeat, &mut self.raft, effects) {
            self.join(now, effects);
        }
    }

    /// Takes in a heartbeat of this term.
    pub(super) fn receive_heartbeat(
        &mut self,
        now: Now,
        from: NodeId,
        heartbeat: &Heartbeat,
        effects: &mut Effects,
    ) {
        if heartbeat.leader == Some(from) {
            self.hear_leader(now, from, effects);
            self.restart.meet_leader(heartbeat.last, &self.raft);
            self.learn_commit(heartbeat.commit, effects);
            // A new read round (thesis §6.4): the echo confirms that this node still follows.
            if self.raft.reads_mut().see_round(heartbeat.read_round) {
                effects.send.push(self.heartbeat(now, from));
            }
            return;
        }
        if self.raft.has_leader_resigned(from, heartbeat) {
            return self.leader_is_gone(now, effects);
        }
        self.raft.note_held(from, heartbeat);
        let last = self.raft.log().last_index();
        if !self.raft.is_leader() {
            return;
        }
        if heartbeat.commit > last {
            // By Leader Completeness (Raft §5.4) no sound majority can have elected this node. It,
            // or one of its voters, has forgotten what it acknowledged.
            let outrun = Event::Outrun { peer: from, commit: heartbeat.commit, last };
            return self.forget_rights(now, outrun, effects);
        }
        let timeout = self.timeouts.reply;
        if let Some(lost) = self.raft.check_progress(now, from, heartbeat, timeout, effects) {
            self.receive_append_ack(now, from, lost, effects);
        }
        self.raft.reads_mut().receive_echo(from, heartbeat.read_round_seen, heartbeat.durable);
        if self.raft.finish_read_round(effects) {
            self.start_read_round(now, effects);
        }
    }

    /// Takes in that bytes have come from a peer, but no whole message of Raft.
    pub(super) fn receive_bytes(&mut self, now: Now, from: NodeId) {
        // A leader that has restarted sends bytes too, such as its clients' publications. If these
        // counted, its former followers would neither campaign nor vote.
        let peer_leads = self.peers.heartbeat(from).is_some_and(|last| last.leader == Some(from));
        if peer_leads || self.raft.is_leader() {
            self.raft.heard(now, from);
        }
    }

    pub(super) fn peer_changed(
        &mut self,
        now: Now,
        peer: NodeId,
        liveness: Liveness,
        effects: &mut Effects,
    ) {
        self.peers.set_liveness(peer, liveness);
        if liveness == Liveness::Suspected {
            self.change_claims(now, effects, |claims, ready| claims.forget(now, peer, ready));
        }
        self.watch_quorum(now, effects);
        // The peer may have ranked above this node, so this node's election timeout changes.
        self.reset_election_alarm(now);
    }

    /// Notes that a peer's process is gone for certain.
    pub(super) fn peer_gone(&mut self, now: Now, gone: NodeId, effects: &mut Effects) {
        self.peers.note_gone(gone);
        self.eventual.peer_gone(gone);
        self.watch_quorum(now, effects);
        // Only the loss of the leader is a reason to campaign.
        if self.raft.is_leader() || self.raft.leader() != Some(gone) {
            self.reset_election_alarm(now);
            return;
        }
        self.leader_is_gone(now, effects);
    }

    /// Takes in a new link. Messages on the old one may be lost, so each part sends its own again.
    pub(super) fn link_up(&mut self, now: Now, peer: NodeId, effects: &mut Effects) {
        self.notice_pause(now);
        self.raft.link_is_new(now, peer);
        if self.raft.is_follower() && self.raft.leader() == Some(peer) {
            self.pending.send_again();
        }
        self.eventual.link_is_new(peer);
        effects.pull.push(peer);
        effects.send.push(self.heartbeat(now, peer));
    }

    /// True if a leader may be there or be elected: a majority is alive, and has its directories.
    pub(super) fn may_be_led(&self) -> bool {
        self.peers.quorum_is_alive(&self.raft) && !self.joining.is_stuck()
    }

    /// True if requests should not wait for a majority.
    pub(super) fn quorum_is_lost(&self) -> bool {
        self.outage.is_lasting() && !self.may_be_led()
    }

    /// True if proposals stay out of all logs. If the outage lasts, they then get CLUSTERDOWN,
    /// which clients retry elsewhere, instead of UNKNOWN.
    pub(super) fn holds_proposals(&self) -> bool {
        self.outage.has_begun() && !self.may_be_led()
    }

    /// Follows the beginning and the end of an outage.
    fn watch_quorum(&mut self, now: Now, effects: &mut Effects) {
        let had_outage = self.outage.has_begun();
        if self.may_be_led() {
            self.outage.end();
        } else {
            self.outage.note(now, self.timeouts.outage, &self.raft, &self.peers);
        }
        // Lost directories have a report of their own.
        if self.outage.is_lasting() && !self.peers.quorum_is_alive(&self.raft) {
            self.outage.report_loss(self.stamper(), effects);
        } else {
            self.outage.report_return(effects);
        }
        if self.outage.is_lasting() {
            let timeout = self.settings.election_timeout;
            self.outage.refuse_requests(now, timeout, &mut self.pending, &mut self.raft, effects);
        } else if had_outage && !self.outage.has_begun() && self.pending.has_unsent() {
            self.submit_pending(now, effects);
        }
    }
}
