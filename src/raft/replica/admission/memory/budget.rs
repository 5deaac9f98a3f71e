//! The limits that follow from this node's memory and from the peers' heartbeats, and the verdict
//! on a write: it fits, it waits for eviction, or it is refused.

use nodesync_base::types::{Evictable, MemoryLimit, Rejected, TierMemory};

use super::{COPIES, MemoryMeter};
use crate::replica::Heartbeat;
use crate::replica::admission::catch_up::Lag;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;

/// Eviction makes way for a log of at most the bound divided by this. Beyond that, writes wait for
/// the next snapshot: a slow one must not empty the cache.
const EVICTING_LOG_PART: u64 = 4;

/// The soft or hard limit of a member that sets only the other bounds. A soft limit of `u64::MAX`
/// marks a leader that evicts, and with such a hard limit its other bounds would not reach the log.
pub(super) const NO_LIMIT: u64 = 1 << 62;

/// The facts about the rest of this node on which its limits depend.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeCondition {
    /// The bytes of the eventual writes that it holds.
    pub outbox_bytes: u64,
    /// True while the group goes on without regard to its log (`disk_watch.rs`).
    pub is_bypassed: bool,
    /// The position of its store beside that of the leader.
    pub lag: Lag,
    /// True while its disk has no space.
    pub disk_is_full: bool,
    /// True if requests should not wait for a majority (`outage.rs`).
    pub quorum_is_lost: bool,
    /// True if it is a standby by a committed list.
    pub is_standby: bool,
}

/// The memory of the group at one moment. It only computes, and changes nothing.
#[derive(Clone, Copy)]
pub struct MemoryBudget<'a> {
    pub(in crate::replica::admission) meter: &'a MemoryMeter,
    pub(in crate::replica::admission) raft: &'a Raft,
    pub(in crate::replica::admission) peers: &'a Peers,
    pub(in crate::replica::admission) node: NodeCondition,
}

impl<'a> MemoryBudget<'a> {
    #[inline]
    pub(in crate::replica) fn new(
        meter: &'a MemoryMeter,
        raft: &'a Raft,
        peers: &'a Peers,
        node: NodeCondition,
    ) -> MemoryBudget<'a> {
        MemoryBudget { meter, raft, peers, node }
    }

    /// The bytes that count against this node's bound.
    pub fn used(&self) -> u64 {
        self.meter.used(self.raft.log(), self.node.outbox_bytes)
    }

    fn log_bytes(&self) -> u64 {
        self.meter.log_bytes(self.raft.log())
    }

    /// The size of data that this node has memory for, if the cluster's feature level knows limits.
    pub fn own_limit(&self) -> MemoryLimit {
        let resident_limit = || self.resident_limit(self.meter.process.ceiling());
        self.within_process(self.tiered_limit().unwrap_or_else(resident_limit))
    }

    /// The limit that follows from this node's settings, whatever its process measures.
    fn configured_limit(&self) -> MemoryLimit {
        self.tiered_limit().unwrap_or_else(|| self.resident_limit(u64::MAX))
    }

    /// The limit of a node that holds all data in memory, and may use up to `ceiling` bytes.
    fn resident_limit(&self, ceiling: u64) -> MemoryLimit {
        let max = self.meter.max;
        if max == 0 || !self.raft.level().rules().has_memory_limit {
            return MemoryLimit::NONE;
        }
        // A log that no snapshot can free must not cost the other members their data.
        let ignored = if self.node.is_bypassed { self.log_bytes() } else { 0 };
        let hard = self.meter.hard_limit();
        let beside = self.meter.beside_data(self.raft.log(), self.node.outbox_bytes) - ignored;
        let mut soft = max.min(ceiling);
        if self.meter.evictable != Evictable::Off {
            // Eviction goes by this limit, so the node must not count as full below it.
            let log_max = (max / EVICTING_LOG_PART).max(self.meter.log_bytes_within_bound() as u64);
            let full_mark = self.meter.full_mark().min(ceiling);
            soft = full_mark + self.log_bytes().saturating_sub(log_max + ignored);
        }
        // An evicted document frees its part of the indexes too. If they counted as fixed, indexes
        // above the bound would leave the data no memory at all, and every key would be evicted.
        let MemoryMeter { data, indexes, .. } = *self.meter;
        let for_both = soft.saturating_sub(beside.saturating_sub(indexes));
        let in_proportion =
            u128::from(for_both) * u128::from(data) / u128::from(data + indexes).max(1);
        let soft = for_both.saturating_sub(indexes).max(in_proportion as u64);
        MemoryLimit::new(soft, hard.saturating_sub(beside).max(soft))
    }

    /// The limit in this node's heartbeats.
    pub fn announced_limit(&self) -> MemoryLimit {
        if self.node.is_standby {
            return self.capacity();
        }
        // A follower that lags holds eventual writes which the log has had for long.
        let without_outbox =
            MemoryBudget { node: NodeCondition { outbox_bytes: 0, ..self.node }, ..*self };
        let limit = match self.node.lag {
            Lag::InStep => self.own_limit(),
            Lag::Behind => without_outbox.own_limit(),
            Lag::CatchingUp => without_outbox.configured_limit(),
        };
        // The hard limit lies above the data even if those exceed the bound, so that workers can
        // drain their queues. A store that knows only a part of the data would put it too low.
        if self.meter.is_replaying() {
            return MemoryLimit { hard: limit.hard.max(NO_LIMIT), process: u64::MAX, ..limit };
        }
        limit
    }

    /// True if this node's heartbeats ask the group to refuse data.
    pub fn announces_full(&self) -> bool {
        // A store that lags or replays holds a former state, which the group may have deleted. The
        // soft limit still protects the node: the leader compares that with the present data.
        let is_believed = match self.node.lag {
            Lag::InStep => true,
            // That limit says nothing of the memory without `maxmemory`, and little with tiering.
            Lag::Behind if self.meter.max == 0 || self.meter.tier().is_some() => {
                self.is_full_at(self.used())
            }
            Lag::Behind | Lag::CatchingUp => false,
        };
        is_believed && self.is_own_full() && !self.node.is_bypassed && !self.meter.is_replaying()
    }

    /// The size of data that all live members have memory for.
    pub fn limit(&self) -> MemoryLimit {
        // A peer may know of the level before this leader has committed it.
        let level = self.raft.level();
        if !level.rules().has_memory_limit {
            return MemoryLimit::NONE;
        }
        let others = self.peers.live_heartbeats().map(|heartbeat| heartbeat.memory_limit);
        let mut limit = others.fold(self.own_limit(), MemoryLimit::min);
        if !level.rules().has_process_limit {
            limit.process = u64::MAX;
        }
        if level.rules().has_tiering { limit } else { MemoryLimit::new(limit.soft, limit.hard) }
    }

    /// The size of data that eviction keeps. `None` if no live member has a soft limit.
    pub fn eviction_limit(&self) -> Option<u64> {
        Some(self.limit().soft).filter(|soft| *soft < NO_LIMIT)
    }

    /// The limit for a new entry.
    pub fn entry_limit(&self) -> MemoryLimit {
        let limit = self.limit();
        // While eviction helps, the leader has admitted the write already (`eviction.rs`).
        if self.can_evict_for(0) { MemoryLimit { soft: u64::MAX, ..limit } } else { limit }
    }

    /// The refusal of a write that does not fit. It names `maxmemory` or `maxdisk`.
    #[cold]
    pub fn oom_reason(&self) -> Rejected {
        let at_disk = |peer: &Heartbeat| peer.memory_full && peer.memory_limit.is_disk;
        let is_disk = self.meter.is_at_maxdisk() || self.peers.live_heartbeats().any(at_disk);
        if is_disk { Rejected::OutOfDisk } else { Rejected::OutOfMemory }
    }

    /// The bytes that data may still take; 0 while any live member is full.
    pub fn left(&self) -> u64 {
        // A long log makes way for data (`shrink_log`).
        let freed = self.log_bytes().saturating_sub(self.meter.log_bytes_within_bound() as u64);
        match self.meter.max {
            _ if self.is_any_member_full() => 0,
            _ if let Some(tier) = self.meter.tier() => self.tiered_headroom(tier),
            0 => u64::MAX,
            max => max.saturating_sub(self.used() - freed),
        }
    }

    /// The longest write that adds data and fits without evictions, once the log has shrunk.
    pub fn write_bytes_max(&self) -> u64 {
        match self.meter.max {
            0 => u64::MAX,
            max => max.saturating_sub(self.used() - self.log_bytes()) / COPIES,
        }
    }

    /// True if this node has no memory for more data, or is at its `maxdisk`.
    pub fn is_own_full(&self) -> bool {
        self.is_full_at(self.used()) || self.meter.is_at_maxdisk()
    }

    fn is_full_at(&self, used: u64) -> bool {
        self.meter.is_full_at(used) || self.meter.is_process_full_at(used)
    }

    /// True if this node is full, or would be if the backlog counted.
    pub fn is_full_with_backlog(&self) -> bool {
        let backlog = self.meter.backlog;
        let bytes = if self.meter.tier().is_some() { 0 } else { backlog.all + backlog.unapplied };
        self.is_full_at(self.used() + bytes) || self.meter.is_at_maxdisk()
    }

    /// True if a write of this length must wait until this node has freed transient memory.
    #[inline]
    pub fn awaits_backlog(&self, len: usize) -> bool {
        let backlog = self.meter.own_backlog_bytes();
        let is_short = || self.used() + backlog + COPIES * len as u64 > self.meter.max;
        self.meter.is_process_congested(self.raft.log())
            || backlog > 0 && self.meter.max > 0 && is_short()
    }

    /// True if this node is full, and has more log in memory than its bound allows.
    pub fn is_full_of_log(&self) -> bool {
        let with_log = |tier: TierMemory| {
            self.meter.is_full_at(tier.resident + self.raft.log().bytes() as u64)
        };
        let is_full = self.is_full_with_backlog() || self.meter.tier().is_some_and(with_log);
        is_full && self.raft.log().bytes() > self.meter.log_bytes_within_bound()
    }

    /// True if this node is full, but would not be without its log.
    pub fn is_full_only_with_log(&self) -> bool {
        let without_log = self.used() - self.log_bytes();
        let log = (self.raft.log().bytes() as u64).saturating_sub(self.meter.copy_reserve);
        let is_resident = self.meter.tier().is_none();
        is_resident && self.is_full_at(without_log + log) && !self.is_full_at(without_log)
    }

    /// True if writes that add data are refused: a live member is full, and eviction cannot help.
    pub fn refuses_data(&self) -> bool {
        self.is_any_member_full() && !self.can_evict_for(0)
    }

    /// True if this node, or another live one, has no memory for more data.
    fn is_any_member_full(&self) -> bool {
        self.peers.live_heartbeats().any(|heartbeat| heartbeat.memory_full) || self.is_own_full()
    }

    /// True if there is no memory for a write of this length, and eviction will free none.
    pub fn lacks_memory_for(&self, len: usize) -> bool {
        let is_short = self.is_any_member_full() || !self.has_memory_for(len);
        is_short && !self.can_evict_for(len) || self.exceeds_process_of_peer(len)
    }

    /// True if there is memory for a write of this length.
    fn has_memory_for(&self, len: usize) -> bool {
        let max = self.meter.max;
        max == 0 || self.used() + COPIES * len as u64 <= max
    }

    /// True if only the log keeps a write of this length from fitting.
    pub fn fits_only_without_log(&self, len: usize) -> bool {
        let without_log = self.used() - self.log_bytes() + COPIES * len as u64;
        !self.has_memory_for(len) && without_log <= self.meter.max
    }

    /// True if a write of this length will fit after evictions, if it does not fit already.
    fn can_evict_for(&self, len: usize) -> bool {
        let needed = COPIES * len as u64;
        let max = self.meter.max;
        let helps = match self.meter.evictable {
            Evictable::Off => return false,
            Evictable::Keys => true,
            // The entries under way may bring keys to evict, and a snapshot frees the log.
            Evictable::NoKeys => self.meter.data + needed < self.limit().soft,
        };
        // A write that can never fit must not empty the cache.
        let fits_disk = self.meter.tier().is_none_or(|tier| needed <= tier.disk_max);
        let may_fit = (max == 0 || needed <= max) && fits_disk;
        // An eviction is an entry, which must be able to commit.
        let may_log = !self.node.quorum_is_lost && !self.node.disk_is_full;
        // A process can be full without `maxmemory`, but eviction needs a limit to go by.
        let has_limit = max > 0 || self.eviction_limit().is_some();
        helps && may_fit && may_log && has_limit && self.raft.level().rules().has_eviction
    }

    /// The memory that a write of this length needs, if it must wait until eviction has freed that.
    pub fn eviction_needed_for(&self, len: usize) -> Option<u64> {
        if !self.can_evict_for(len) {
            return None;
        }
        let needed = COPIES * len as u64;
        // This leader's own estimate is earlier than the heartbeat of a follower that is full.
        let expected = self.meter.data + self.meter.unmeasured(self.raft.log()) + needed;
        (self.is_any_member_full() || expected > self.limit().soft).then_some(needed)
    }
}
