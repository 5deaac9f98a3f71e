//! Connects the eventual mode with admission, which may refuse or delay a write, and with the log,
//! which takes its checkpoints.

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Payload, Rejected, RequestId, Version, Write};

use super::Replica;
use crate::replica::eventual::{Checkpoints, Floor, REQUEST_BYTES_MAX};
use crate::replica::requests::pending::Cancelled;
use crate::replica::{Effects, Message, eventual};

impl Replica {
    /// Names a request for eventual writes, to be made under the same lock. They will be newer
    /// than `applied`, the latest version in the store.
    pub fn next_stamp(&mut self, applied: Version) -> RequestId {
        self.eventual.next_stamp(applied)
    }

    /// Cancels a request for eventual writes, and says whether it may still be done.
    pub fn cancel_stamp(&mut self, id: RequestId) -> Cancelled {
        self.eventual.cancel_stamp(id)
    }

    /// Takes in [`Input::Stamp`](crate::replica::Input::Stamp): queues the request or refuses it.
    pub(super) fn request_stamp(
        &mut self,
        id: RequestId,
        writes: Vec<Write>,
        effects: &mut Effects,
    ) {
        // A blank node would ignore the stamper's answer, so the stamper would stamp the request
        // again and again.
        let refused = if self.stopping {
            Some(Rejected::Stopping)
        } else if !self.raft.takes_part() {
            Some(Rejected::Joining)
        } else if self.stamper().is_none() {
            Some(Rejected::NoLeader)
        } else if let Some(reason) = self.cut_off() {
            // The stamper would take the write, but this node would hold its copy for good.
            Some(reason)
        } else if self.eventual.doubts_clock() {
            Some(Rejected::ClockSkew)
        } else {
            self.stamp_growth_refusal(&writes, effects)
        };
        let bytes_max = self.settings.pending_bytes_max;
        match refused {
            Some(reason) => effects.refuse_stamps.push((id, reason.into())),
            None => self.eventual.queue_request(id, writes, bytes_max, effects),
        }
    }

    /// After each step: stamps or forwards the requests that the step has set free.
    pub(super) fn serve_eventual(&mut self, now: Now, effects: &mut Effects) {
        self.eventual.follow_leader(now, &self.raft, &self.peers, effects);
        if !self.eventual.has_requests() {
            return;
        }
        // A late heartbeat can raise a doubt that the next one dispels: requests wait for that.
        if self.eventual.awaits_clocks() && !self.stopping {
            return;
        }
        let stamper = self.stamper();
        // When space is scarce, this node's clients and the peers' clients take turns.
        let peers_go_first = self.eventual.next_turn();
        if peers_go_first {
            self.stamp_forwarded(now, effects);
        }
        match stamper {
            Some(stamper) if stamper == self.settings.id => self.stamp_own(now, effects),
            Some(stamper) if self.eventual.next_own(now, stamper).is_some() => {
                effects.pull.insert(stamper);
            }
            _ => {}
        }
        if !peers_go_first {
            self.stamp_forwarded(now, effects);
        }
    }

    /// True if a request can be answered now: stamped, because there is space, or refused, because
    /// the node is stopping.
    fn can_answer(&mut self, bytes: usize) -> bool {
        let has_space = self.eventual.has_space(bytes, self.settings.backlog_bytes_max);
        self.stopping
            || has_space && !self.awaits_eviction(bytes) && !self.admission().awaits_tiering()
    }

    /// Stamps the requests of this node's clients, as far as there is space.
    fn stamp_own(&mut self, now: Now, effects: &mut Effects) {
        while let Some((seq, bytes)) = self.eventual.next_own(now, self.settings.id)
            && self.can_answer(bytes)
            && let Some(request) = self.eventual.take_own(seq)
        {
            let refusal = self.stamp_refusal(&request.writes, effects);
            if self.eventual.stamp_own(now, seq, request, refusal, effects) {
                self.eventual.schedule_outbox(now, &self.raft, &self.peers, effects);
            }
        }
    }

    /// Stamps the requests of peers' clients, as far as there is space; one request of each peer in
    /// turn.
    fn stamp_forwarded(&mut self, now: Now, effects: &mut Effects) {
        let mut decisions: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        while let Some((id, writes)) = self.eventual.next_forwarded(now)
            && self.can_answer(eventual::size_of(&writes))
        {
            let refusal = self.stamp_refusal(&writes, effects);
            let decision = self.eventual.stamp_forwarded(now, id, &writes, refusal, effects);
            if decision.is_ok() {
                self.eventual.schedule_outbox(now, &self.raft, &self.peers, effects);
            }
            decisions.entry(id.node).or_default().push((id, decision));
        }
        for (peer, decisions) in decisions {
            self.eventual.send_stamped(peer, decisions, &self.raft, effects);
        }
    }

    /// The reason for which this node does not stamp writes whose turn has come.
    fn stamp_refusal(&mut self, writes: &[Write], effects: &mut Effects) -> Option<Rejected> {
        self.stamp_growth_refusal(writes, effects)
            .or(self.stopping.then_some(Rejected::Stopping))
            // Even a deletion needs the bound on its version on the disk.
            .or(self.disk_watch.is_full().then_some(Rejected::DiskFull))
    }

    /// The refusal of eventual writes that there is no memory or disk space for.
    fn stamp_growth_refusal(
        &mut self,
        writes: &[Write],
        effects: &mut Effects,
    ) -> Option<Rejected> {
        let len = eventual::size_of(writes);
        // Short writes fit until the node is full, and a full node frees its log anyway.
        if len >= REQUEST_BYTES_MAX {
            self.shrink_log_for(len, effects);
        }
        self.admission().eventual_refusal(len, writes)
    }

    /// Takes in a message of the eventual mode, whose term is ignored.
    pub(super) fn receive_eventual(
        &mut self,
        now: Now,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) {
        // A removed node may not know yet that it was removed. Its new writes are ignored, because
        // tombstones that would refuse them may be gone.
        if self.raft.committed_members().get(from).is_none() {
            return;
        }
        match message {
            Message::Stamp { sent, seen, floor, requests } => {
                let refusal = if self.demotion.is_demoted() {
                    Some(Rejected::Busy)
                } else if self.stopping {
                    Some(Rejected::Stopping)
                } else if !self.raft.is_voter() {
                    Some(Rejected::Joining)
                } else {
                    self.eventual.check_sender(now, from, sent, seen, effects)
                };
                let mut decisions = Vec::new();
                for (id, writes) in requests.into_iter().filter(|(id, _)| id.node == from) {
                    let decided = self.eventual.queue_forwarded(id, writes, sent, floor, refusal);
                    decisions.extend(decided.map(|decision| (id, decision)));
                }
                if !decisions.is_empty() {
                    self.eventual.send_stamped(from, decisions, &self.raft, effects);
                }
            }
            Message::Stamped(decisions) => {
                for (id, decision) in decisions {
                    self.eventual.receive_stamped(now, from, id, decision, effects);
                }
            }
            // The sender keeps these writes until they are in the log.
            Message::Spread(_) if self.demotion.is_demoted() => {}
            Message::Spread(writes) => {
                let bytes_max = self.settings.backlog_bytes_max;
                if self.eventual.receive_spread(now, from, &writes, bytes_max, effects) {
                    self.eventual.schedule_outbox(now, &self.raft, &self.peers, effects);
                }
            }
            _ => {}
        }
    }

    /// The memory that tombstones may take at every live member, in bytes.
    pub(super) fn tombstone_budget(&self) -> u64 {
        // Below feature level 8 a node knows only its own bound.
        let own = Some(self.settings.memory_max).filter(|max| *max > 0).unwrap_or(u64::MAX);
        let limit = self.budget().limit().soft.min(own);
        Floor::budget(limit, self.memory.data(), self.disk_meter.space_left(self.raft.log()))
    }

    /// At each heartbeat of a leader: appends a checkpoint if one is due, or if tombstones must go.
    pub(super) fn append_checkpoint(&mut self, now: Now, effects: &mut Effects) {
        let purge = Checkpoints::purge(self.settings.purged_tombstones_max, &self.raft);
        let Some(purge) = purge.filter(|_| self.admission().may_append()) else { return };
        let budget = self.tombstone_budget();
        // Any entry spoils the hold of a backup, and on slow disks a hold outlasts the interval.
        if self.claims.holds_everything() && !self.needs_early_checkpoint(budget) {
            return;
        }
        // An idle cluster writes nothing, once its tombstones are gone.
        let is_regular = self.checkpoints.take_turn(now, self.settings.checkpoint_interval)
            && (Checkpoints::has_worked(self.raft.log())
                || self.floor.can_free_tombstones(&self.raft, &self.peers));
        if !is_regular && !self.needs_early_checkpoint(budget) {
            return;
        }
        let horizon = self.settings.tombstone_horizon;
        let mut floor = self.floor.usual_floor(
            now,
            budget,
            horizon,
            &mut self.eventual,
            &self.raft,
            &self.peers,
        );
        if self.floor.exceeds(budget) {
            // The tombstones cannot wait for the absent members.
            self.floor.report_early_floor(&self.raft, &self.peers, effects);
            floor = floor.max(self.floor.drained_by_live(&mut self.eventual, &self.peers));
        }
        let payload = Payload::Checkpoint { floor, purge };
        // The floor follows the wall clock, which may be set back afterwards.
        self.eventual.observe(&payload);
        self.raft.append(payload, effects);
        self.checkpoints.note_appended(floor, &self.raft);
    }

    /// True if tombstones can go that must not wait for the next regular checkpoint.
    fn needs_early_checkpoint(&mut self, budget: u64) -> bool {
        let latest = self.checkpoints.settled_floor(self.raft.term(), self.memory.applied());
        let Some(latest) = latest else { return false };
        self.floor.tombstones().is_purge_unfinished
            || self.floor.exceeds(budget)
                && self.floor.drained_by_live(&mut self.eventual, &self.peers) > latest
    }
}
