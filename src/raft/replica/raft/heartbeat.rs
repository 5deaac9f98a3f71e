//! Heartbeats: each node tells every other that it is alive, at a fixed interval, with its
//! positions in the log and in the read rounds. These positions suffice to notice and repair the
//! loss of any single message.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Term};

use crate::replica::detector::Liveness;
use crate::replica::raft::Role;
use crate::replica::{Cause, Effects, Envelope, Heartbeat, Message, Replica, Standing, Timing};

/// The time for which a node that lost the leadership because of its disk or its clock declines it,
/// in election timeouts.
pub(super) const UNFIT_TIMEOUTS: u32 = 15;

/// The time without an answer after which a follower sends its requests again, in reply
/// timeouts. A link that stays up loses nothing, so this is the last resort.
const RESEND_TIMEOUTS: u32 = 2;

impl Replica {
    /// The latest heartbeat of the leader that this node follows.
    pub(in crate::replica) fn leader_heartbeat(&self) -> Option<&Heartbeat> {
        self.peers.get(&self.leader()?)?.heartbeat.as_ref()
    }

    /// The heartbeat for `to`.
    pub(in crate::replica) fn heartbeat(&self, now: Now, to: NodeId) -> Envelope {
        self.heartbeat_with(now, to, None)
    }

    fn heartbeat_with(&self, now: Now, to: NodeId, timing: Option<Timing>) -> Envelope {
        let (founder, admitted) = match &self.hard.standing {
            Standing::Blank => (None, false),
            Standing::CatchingUp | Standing::RolledBack => (None, true),
            Standing::Voter { founders } => (founders.get(&to).copied(), true),
        };
        let theirs = self.peers.get(&to).and_then(|peer| peer.heartbeat.as_ref());
        let read_round = match &self.role {
            Role::Leader(leader) => leader.reads.round(),
            _ => 0,
        };
        let taken = if self.is_flooded() { self.measured_index() } else { Index::MAX };
        let heartbeat = Heartbeat {
            leader: self.leader(),
            commit: self.commit,
            last: self.log.last_index(),
            matched: self.verified.min(self.durable).min(taken),
            read_round,
            read_round_seen: self.read_round,
            incarnation: self.settings.incarnation,
            admitted,
            voter: self.is_voter(),
            fit: self.is_fit(now),
            memory_full: self.own_memory_is_full() && !self.disk_watch.is_bypassed,
            memory_limit: self.announced_memory_limit(),
            standby_memory_max: self.announced_memory_max(),
            standby_is_outgrown: if self.is_leader() {
                self.has_outgrown(to)
            } else {
                self.is_outgrown()
            },
            disk_full: self.disk_full,
            disk_headroom: self.announced_headroom(),
            request_ticket: self
                .request_ticket
                .filter(|_| self.committed_members().level().rules().has_request_tickets),
            serves_queries: self.serves_queries
                && self.committed_members().level().rules().has_health_in_heartbeats,
            founder,
            timing,
            clock: self.shown_clock(now),
            drained: self.eventual.drained_claim,
            checkpoint: self.checkpoint(),
            // Only a node that is joining needs to know which of its heartbeats this one answers.
            answers: theirs
                .filter(|heartbeat| !heartbeat.voter)
                .map(|heartbeat| heartbeat.incarnation),
        };
        self.envelope(to, Message::Heartbeat(heartbeat))
    }

    pub(in crate::replica) fn heartbeat_alarm(&mut self, now: Now, effects: &mut Effects) {
        if now < self.heartbeat_at {
            return;
        }
        self.heartbeat_at = now + self.settings.heartbeat_interval;
        self.adapt_timeouts(now);
        self.latency.alarm_due = Some(self.heartbeat_at);
        self.age_history(now);
        self.join_by_list(now, effects);
        self.found_alone(now, effects);
        self.watch_absences();
        if self.is_leader() {
            self.check_followers(now, effects);
        } else {
            self.resend_overdue(now, effects);
        }
        self.watch_disks(now, effects);
        self.watch_space(effects);
        self.retry_snapshot(now, effects);
        self.snapshot_for_repair(effects);
        self.watch_directories(now, effects);
        self.watch_restart(now);
        self.eventual.drained_claim = self.claim_drained(now);
        self.maintain_outbox(now, effects);
        self.persist_memory(now, effects);
        self.watch_quorum(now, effects);
        self.compare_checkpoints(now, effects);
        for peer in self.peers() {
            effects.send.push(self.heartbeat_with(now, peer, self.timing(now, peer)));
        }
    }

    /// At a leader: checks its disk and its quorum, and probes the followers whose answers are
    /// overdue.
    fn check_followers(&mut self, now: Now, effects: &mut Effects) {
        let timeout = self.timeouts.election;
        // A leader whose disk does not answer steps down, even if followers commit without it: its
        // own copy of the log no longer counts, and its jobs pile up in memory. But full disks can
        // elect no successor. The leader then appends nothing, and stays to serve reads.
        if self.disk_is_stalled(now) && (!self.disk_full || self.has_majority_with_space()) {
            self.unfit_until = now + self.settings.election_timeout * UNFIT_TIMEOUTS;
            return self.step_down(now, Cause::DiskStalled, effects);
        }
        let Role::Leader(leader) = &self.role else { return };
        // Check-quorum (thesis §6.2): a leader that hears no majority within the election timeout
        // steps down, so that its clients do not wait for commits that cannot come.
        let is_heard = |id| match leader.progress.get(&id) {
            Some(progress) => now.since(progress.heard_at) < timeout,
            None => id == self.settings.id,
        };
        if !self.is_majority(is_heard) {
            return self.step_down(now, Cause::QuorumLost, effects);
        }
        let expected = leader.progress.keys().map(|id| self.acknowledgement_time_of(now, *id));
        let expected: Vec<_> = expected.collect();
        let least = self.settings.election_timeout;
        let Some(leader) = self.leader_state() else { return };
        let (mut installing, mut snapshot_is_suspect) = (Vec::new(), false);
        for ((peer, progress), expected) in leader.progress.iter_mut().zip(expected) {
            progress.loads_until.take_if(|until| *until <= now);
            // The patience begins only when the answer is expected.
            if progress.is_overdue(now - expected, least) {
                snapshot_is_suspect |= progress.installing().is_some();
                progress.probe();
            }
            installing.extend(progress.installing().map(|snapshot| (*peer, snapshot)));
            effects.pull.insert(*peer);
        }
        for (peer, snapshot) in installing {
            self.probe_behind_snapshot(peer, snapshot, effects);
        }
        if snapshot_is_suspect {
            self.renew_snapshot(effects);
        }
        // Reads may be waiting for a commit that will not come.
        if self.disks_stop_commits() {
            self.start_read_round(now, effects);
        }
        self.eventual.pass_time(now);
        self.return_overdue_delegations(now, effects);
        self.drive_transfer(now, effects);
        self.append_checkpoint(now, effects);
    }

    /// At a follower: sends the requests again that the leader has not answered in time.
    fn resend_overdue(&mut self, now: Now, effects: &mut Effects) {
        let patience = RESEND_TIMEOUTS * self.timeouts.reply;
        let Some(leader) = self.leader() else { return };
        if self.pending.is_overdue(now, patience) {
            self.pending.send_again();
            effects.pull.insert(leader);
        }
        if self.follower_reads.is_overdue(now, patience) {
            self.follower_reads.send_again();
            effects.pull.insert(leader);
        }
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
        self.measure_peer(now, from, heartbeat.timing);
        let log_limit = self.log_limit_of(heartbeat);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.log_limit = log_limit;
        let was_full = peer.heartbeat.as_ref().is_some_and(|known| known.disk_full);
        (peer.heartbeat, peer.heard_at) = (Some(heartbeat.clone()), now);
        if was_full != heartbeat.disk_full {
            self.count_full_disks();
        }
        // The follower drops the snapshot under way; it gets one again later.
        if heartbeat.drops_snapshots()
            && let Some(leader) = self.leader_state()
            && let Some(progress) = leader.progress.get_mut(&from)
            && progress.snapshot_index().is_some()
        {
            progress.probe();
        }
        self.compare_clocks(now, effects);
        self.hear_while_joining(now, from, term, heartbeat, effects);
    }

    pub(super) fn receive_heartbeat(
        &mut self,
        now: Now,
        from: NodeId,
        heartbeat: &Heartbeat,
        effects: &mut Effects,
    ) {
        if heartbeat.leader == Some(from) {
            self.hear_leader(now, from, effects);
            self.meet_leader(heartbeat.last);
            self.learn_commit(heartbeat.commit, effects);
            // A new read round (thesis §6.4): the echo confirms that this node still follows.
            if heartbeat.read_round > self.read_round {
                self.read_round = heartbeat.read_round;
                effects.send.push(self.heartbeat(now, from));
            }
            return;
        }
        // The leader has stepped down in its own term. A late heartbeat from before its election
        // does not count: its log ends before the entry that the term begins with.
        if self.leader() == Some(from) && self.verified > 0 && heartbeat.last >= self.verified {
            return self.leader_is_gone(now, effects);
        }
        self.note_held(from, heartbeat);
        let last = self.log.last_index();
        if !self.is_leader() {
            return;
        }
        if heartbeat.commit > last {
            return self.outrun(now, from, heartbeat.commit, effects);
        }
        // The log is shorter than what the follower acknowledged: it has lost its disk.
        let has_lost_entries = heartbeat.last < self.matched(from);
        // The last acknowledgement of a killed process can arrive after the link to the next one.
        // That process learns no commit without an append, and an idle log would send it none.
        let awaits_append =
            heartbeat.matched == 0 && heartbeat.commit < self.commit && self.matched(from) == last;
        let patience = self.timeouts.reply;
        // In both cases, believe nothing that the follower acknowledged before.
        if let Some(leader) = self.leader_state()
            && let Some(progress) = leader.progress.get_mut(&from)
            && (has_lost_entries || awaits_append && now.since(progress.moved_at) > patience)
        {
            progress.link_is_new(now, last);
            effects.pull.insert(from);
        }
        // Repairs a lost acknowledgement.
        if heartbeat.matched <= last && heartbeat.matched > self.matched(from) {
            self.peer_matched(now, from, heartbeat.matched, effects);
        }
        if let Some(leader) = self.leader_state() {
            leader.reads.echoed(from, heartbeat.read_round_seen);
        }
        self.finish_read_round(now, effects);
    }

    /// The index up to which `peer` is known to match this leader's log; 0 at any other node.
    fn matched(&self, peer: NodeId) -> Index {
        match &self.role {
            Role::Leader(leader) => leader.progress.get(&peer).map_or(0, |p| p.matched),
            _ => 0,
        }
    }

    /// True if the peer is not suspected.
    pub(in crate::replica) fn peer_is_alive(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|known| known.liveness == Liveness::Alive)
    }

    /// True if the peer is alive and does not decline the leadership.
    pub(in crate::replica) fn peer_is_fit(&self, peer: NodeId) -> bool {
        let heartbeat = self.peers.get(&peer).and_then(|known| known.heartbeat.as_ref());
        self.peer_is_alive(peer) && heartbeat.is_some_and(|heartbeat| heartbeat.fit)
    }
}
