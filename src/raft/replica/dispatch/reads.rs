//! The way of a linearizable read: perhaps a tick, and then Raft's ReadIndex.
//!
//! Before it serves a read, a new leader also appends an entry with the time. The store learns the
//! time from the log alone, so without that entry a read could find keys that have expired while
//! there was no leader.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Proposal, Rejected};

use super::Replica;
use crate::replica::requests::tick::Tick;
use crate::replica::{Effects, ReadId};

impl Replica {
    /// Names a read, to be requested under the same lock.
    pub fn next_read(&mut self) -> ReadId {
        self.next_read += 1;
        ReadId(self.next_read)
    }

    pub(super) fn read(&mut self, now: Now, id: ReadId, effects: &mut Effects) {
        if self.stopping {
            effects.refuse_reads.push((id, Rejected::Stopping));
        } else if !self.raft.is_voter() {
            effects.refuse_reads.push((id, Rejected::Joining));
        } else if self.quorum_is_lost() {
            effects.refuse_reads.push((id, Rejected::NoQuorum));
        } else if let Some(reason) = self.cut_off() {
            effects.refuse_reads.push((id, reason));
        } else {
            self.raft.read(id, effects);
            self.start_read_round(now, effects);
        }
    }

    pub(super) fn cancel_read(&mut self, id: ReadId) {
        self.raft.reads_mut().cancel(id);
        if let Some(tick) = &mut self.tick {
            tick.cancel(id);
        }
    }

    /// True if this leader knows the commit index and the time that a read needs.
    fn may_serve_reads(&mut self, now: Now, effects: &mut Effects) -> bool {
        let disks_stop_commits = || self.disk_watch.stops_commits(&self.raft, &self.peers);
        if !self.raft.has_committed_in_term() {
            // The first entry of the term may find no space. Otherwise its commit is near.
            return self.raft.knows_commit_index() && disks_stop_commits();
        }
        match self.accepted.first_index() {
            // With full disks, old time is better than no reads.
            Some(index) => self.raft.commit() >= index || disks_stop_commits(),
            // Without a time in the log no key has an expiry.
            None if !self.eventual.log_has_time() || !self.admission().may_append() => true,
            None => {
                let id = self.pending.next_id();
                let floor = self.pending.floor().unwrap_or(id.seq);
                let commands = Bytes::new();
                self.accept(now, Proposal { id, floor, commands }, effects);
                false
            }
        }
    }

    /// At a leader: begins a round for all open reads, unless one is under way.
    pub(super) fn start_read_round(&mut self, now: Now, effects: &mut Effects) {
        if !self.raft.reads().needs_round() || !self.may_serve_reads(now, effects) {
            return;
        }
        let targets = self.raft.start_read_round(now, self.settings.read_hedge_delay);
        for peer in self.peers.ids().filter(|id| targets.as_ref().is_none_or(|it| it.contains(id)))
        {
            effects.send.push(self.heartbeat(now, peer));
        }
        // The only voter needs no echo.
        self.raft.finish_read_round(effects);
    }

    /// Asks all silent peers, if a round that has asked only a majority has not ended in time.
    pub(super) fn hedge_read_round(&mut self, now: Now, effects: &mut Effects) {
        if self.raft.reads_mut().take_hedge(now) {
            for peer in self.peers.ids().filter(|peer| !self.raft.reads().has_echoed(*peer)) {
                effects.send.push(self.heartbeat(now, peer));
            }
        }
    }

    pub(super) fn receive_read_index(
        &mut self,
        now: Now,
        peer: NodeId,
        position: u64,
        effects: &mut Effects,
    ) {
        if self.raft.is_confirmed_by(peer)
            && self.may_serve_reads(now, effects)
            && self.raft.answer_read_index(peer, position, self.peers.is_fit(peer), effects)
        {
            return;
        }
        self.raft.reads_mut().queue_request(peer, position);
        self.start_read_round(now, effects);
    }

    pub(super) fn receive_read_index_reply(
        &mut self,
        from: NodeId,
        position: u64,
        index: Index,
        effects: &mut Effects,
    ) {
        if self.raft.leader() != Some(from) {
            return;
        }
        // The index was committed at the leader, so the reads need not wait for the next heartbeat.
        self.learn_commit(index, effects);
        self.raft.receive_read_index_reply(from, position, index, effects);
    }

    pub(super) fn receive_read_index_ahead(
        &mut self,
        position: u64,
        index: Index,
        effects: &mut Effects,
    ) {
        self.raft.receive_read_index_ahead(position, index);
        // This releases the reads even without a new commit: a heartbeat may have brought it.
        self.learn_commit(self.raft.durable_on_majority().unwrap_or_default(), effects);
    }

    pub(super) fn read_after_tick(&mut self, now: Now, id: ReadId, effects: &mut Effects) {
        match &mut self.tick {
            Some(tick) => tick.add(id),
            None => self.propose_tick(now, vec![id], effects),
        }
    }

    fn propose_tick(&mut self, now: Now, waiting: Vec<ReadId>, effects: &mut Effects) {
        let id = self.pending.next_id();
        let until = now + self.settings.disk_timeout;
        self.tick = Some(Tick::new(id, until, waiting));
        self.propose(now, id, Bytes::new(), effects);
    }

    /// Lets the reads go on whose tick has ended, or is held up.
    #[cold]
    pub(super) fn follow_tick(&mut self, now: Now, effects: &mut Effects) {
        while let Some(mut tick) = self.tick.take() {
            // A tick that cannot commit must not delay the end of the node.
            if self.stopping {
                self.pending.cancel(tick.id().seq);
            }
            if self.pending.contains(tick.id().seq) {
                for id in tick.take_overdue(now) {
                    self.read(now, id, effects);
                }
                self.tick = Some(tick);
                return;
            }
            // No client waits for the tick itself.
            effects.refuse.retain(|(id, _)| *id != tick.id());
            let (served, later) = tick.finish();
            for id in served {
                self.read(now, id, effects);
            }
            if !later.is_empty() {
                self.propose_tick(now, later, effects);
            }
        }
    }
}
