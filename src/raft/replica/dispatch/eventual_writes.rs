//! Connects the eventual mode with admission, which may refuse or delay a write, and with the log,
//! which takes its checkpoints.

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Rejected, RequestId, Version, Write};

use super::Replica;
use crate::replica::eventual::{CheckpointFacts, Floor, REQUEST_BYTES_MAX};
use crate::replica::requests::pending::Cancelled;
use crate::replica::{Effects, eventual};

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
                effects.pull.push(stamper);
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
            || has_space
                && !self.awaits_eviction(bytes)
                && !self.admission().awaits_tiering()
                && !self.budget().awaits_backlog(bytes)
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
            let decision = self.eventual.stamp_forwarded(now, id, writes, refusal, effects);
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

    /// The memory that tombstones may take at every live member, in bytes.
    pub(super) fn tombstone_budget(&self) -> u64 {
        // Below feature level 8 a node knows only its own bound.
        let own = Some(self.settings.memory_max).filter(|max| *max > 0).unwrap_or(u64::MAX);
        let limit = self.budget().limit().soft.min(own);
        Floor::budget(limit, self.memory.data(), self.disk_meter.space_left(self.raft.log()))
    }

    /// At each heartbeat of a leader: appends a checkpoint if one is due, or if tombstones must go.
    pub(super) fn append_checkpoint(&mut self, now: Now, effects: &mut Effects) {
        if !self.admission().may_append() {
            return;
        }
        let facts = CheckpointFacts {
            budget: self.tombstone_budget(),
            applied: self.memory.applied(),
            is_claimed: self.accepted.claims().holds_everything(),
        };
        let Replica { checkpoints, floor, eventual, raft, peers, .. } = self;
        if let Some(purge) = checkpoints.due(now, facts, floor, eventual, raft, peers) {
            let floor = floor.choose(now, facts.budget, eventual, raft, peers, effects);
            checkpoints.append(floor, purge, eventual, raft, effects);
        }
    }
}
