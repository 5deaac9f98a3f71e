//! The memory of a standby. It limits no write, so the data may outgrow it. The standby then takes
//! no more entries, and the leader sends it no snapshot.

use nodesync_base::types::{MemoryLimit, NodeId};

use super::budget::MemoryBudget;

impl MemoryBudget<'_> {
    /// The limit in the heartbeats of a standby. It bounds no write: it only tells the leader
    /// whether a state would fit that replaces this node's store and log.
    pub(super) fn capacity(&self) -> MemoryLimit {
        let limit = self.tiered_limit().unwrap_or_else(|| match self.meter.max {
            0 => MemoryLimit::NONE,
            max => MemoryLimit::new(max, self.meter.hard_limit()),
        });
        let Some(tier) = self.meter.tier() else { return limit };
        // The leader may count the arriving slots as data already.
        let soft = tier.disk_max + tier.arriving;
        // A voter's hard limit rises with data that have passed it. It would never stop a standby.
        MemoryLimit { soft, hard: self.meter.with_reserve(soft), is_disk: true, ..limit }
    }

    /// The `maxmemory` of a standby whose announced limit is its `maxdisk`.
    pub fn announced_max(&self) -> Option<u64> {
        let max = self.meter.max;
        (self.node.is_standby && self.meter.tier().is_some() && max > 0).then_some(max)
    }

    /// True if this standby takes no more entries, because the data have outgrown its memory.
    pub fn is_outgrown(&self) -> bool {
        if !self.node.is_standby {
            return false;
        }
        let max = self.meter.max;
        // Voters that have no more memory either will only delete, and this node must follow that.
        let holds_too_much = max > 0
            && self.meter.fixed_data() > self.meter.with_reserve(max)
            && self.peers.live_heartbeats().all(|it| it.memory_limit.soft > self.meter.data);
        holds_too_much
            || self.peers.leader_heartbeat(self.raft).is_some_and(|it| it.standby_is_outgrown)
    }

    /// True if this member, which may be this node, is a standby that takes no more entries.
    pub fn reports_outgrown(&self, id: NodeId) -> bool {
        if id == self.raft.id() {
            return self.is_outgrown();
        }
        self.peers.standby_heartbeat(id).is_some_and(|it| it.standby_is_outgrown)
    }

    /// True if this peer is a standby that has no memory for this leader's state.
    pub fn has_outgrown(&self, peer: NodeId) -> bool {
        let Some(heartbeat) = self.peers.standby_heartbeat(peer) else { return false };
        if heartbeat.standby_memory_max.is_some_and(|max| self.fixed_data_exceed(max)) {
            return true;
        }
        let limit = heartbeat.memory_limit;
        let indexes = if limit.is_tiered() { 0 } else { self.meter.indexes };
        // A standby with the leader's own bound can hold whatever the leader holds.
        limit.hard < self.meter.data + indexes && limit.soft < self.capacity().soft
    }

    /// True if the data that cannot go to disk are too large for a `maxmemory` below this node's.
    /// A store without tiering cannot tell which those are, so all its data count.
    fn fixed_data_exceed(&self, memory_max: u64) -> bool {
        let is_smaller = self.meter.max == 0 || memory_max < self.meter.max;
        is_smaller
            && self.meter.fixed_data() + self.meter.indexes > self.meter.with_reserve(memory_max)
    }

    /// True if this peer is a standby that is not known to have memory for this leader's snapshot.
    pub fn may_lack_memory(&self, peer: NodeId) -> bool {
        self.peers.is_standby(peer, self.raft)
            && (self.peers.standby_heartbeat(peer).is_none() || self.has_outgrown(peer))
    }
}
