//! The limits of a node with `--maxdisk`, whose data may exceed its memory.
//!
//! Only the *fixed* part of the data counts against `maxmemory`. The other values pass through the
//! memory on their way to the disk, so too many of them make writes wait, and never fail.
//!
//! The limits in heartbeats and entries still bound the size of all data (`memory.rs`). The node
//! advertises `maxdisk`, and a lower size only once its keys fill the memory. A figure that grew
//! with its cold bytes would be too low whenever the node lags, and the leader would evict for it.

use nodesync_base::types::{Evictable, Level, MemoryLimit, TierMemory};

use super::MemoryMeter;
use super::budget::MemoryBudget;
use crate::replica::admission::catch_up::Lag;
use crate::replica::log::Log;

/// A higher `maxdisk` counts as this, so that its limit is not taken for none.
const DISK_BYTES_MAX: u64 = 1 << 60;

/// The measurements of a store with `--maxdisk`.
#[derive(Debug, Default)]
pub(super) struct TierMeter {
    /// The latest measurement. `None` without `--maxdisk`, and below its feature level.
    memory: Option<TierMemory>,
    /// The latest measurement, while only the feature level is missing.
    early: Option<TierMemory>,
    /// `maxdisk`, once an operator has changed it.
    bound: Option<u64>,
    /// The least size of the data since `maxdisk` was last changed.
    data_least: u64,
}

impl MemoryMeter {
    /// The latest measurement. `None` without `--maxdisk`, and below its feature level.
    pub fn tier(&self) -> Option<TierMemory> {
        self.tier.memory
    }

    /// Takes in a new `maxdisk`. It counts from the first measurement that has it.
    pub fn set_disk_max(&mut self, bytes: u64) {
        self.tier.bound = Some(bytes);
    }

    /// Takes in a measurement of a store whose data has this size.
    pub fn note_tier(
        &mut self,
        tier: Option<TierMemory>,
        data: u64,
        level: Level,
        snapshots_fail: bool,
    ) {
        // Another thread may have measured just before the change.
        if self.tier.bound.is_some_and(|bound| bound != tier.map_or(0, |it| it.disk_max)) {
            return;
        }
        self.tier.early = tier.filter(|_| !level.rules().has_tiering);
        let former = self.tier.memory.take();
        let Some(mut tier) = tier.filter(|_| self.tier.early.is_none()) else { return };
        tier.disk_max = tier.disk_max.min(DISK_BYTES_MAX);
        // Without snapshots no new value can leave the memory, and writes would wait in vain.
        if snapshots_fail {
            tier.fixed = tier.resident;
            tier.write_headroom = u64::MAX;
        }
        // No command may pass the hard limit, so such data is older than this node's bound.
        let is_new_bound = former.is_none_or(|former| former.disk_max != tier.disk_max)
            || self.is_replaying()
            || data > self.hard_disk_limit(tier);
        self.tier.data_least = if is_new_bound { data } else { self.tier.data_least.min(data) };
        self.tier.memory = Some(tier);
    }

    /// Takes in a new feature level at once: the next write must not meet the limit of the memory.
    #[cold]
    pub fn follow_level(&mut self, level: Level, snapshots_fail: bool) {
        if self.tier.early.is_some() {
            self.note_tier(self.tier.early, self.data, level, snapshots_fail);
        }
    }

    fn hard_disk_limit(&self, tier: TierMemory) -> u64 {
        // A bound that is lowered below the data must still let workers drain their queues.
        self.with_reserve(tier.disk_max.max(self.tier.data_least))
    }

    /// True if the data has reached this node's `maxdisk`.
    pub(super) fn is_at_maxdisk(&self) -> bool {
        self.tier().is_some_and(|tier| self.data() >= tier.disk_max)
    }

    /// The bytes of the values that only the disk holds.
    pub fn cold_bytes(&self) -> u64 {
        self.tier().map_or(0, |tier| self.data.saturating_sub(tier.resident))
    }

    /// True if writes have outrun the snapshots that take their values out of the memory.
    #[inline]
    pub fn is_write_buffer_full(&self, log: &Log) -> bool {
        // An entry that the store has yet to measure may be in the log and in the store.
        self.tier.memory.is_some_and(|tier| 2 * self.unmeasured(log) >= tier.write_headroom)
    }

    /// True if a follower with this many bytes of unapplied entries has no memory for further ones.
    pub fn lacks_write_buffer(&self, backlog: u64) -> bool {
        self.tier().is_some_and(|tier| backlog > tier.write_headroom)
    }
}

impl MemoryBudget<'_> {
    /// True if the store may hold far less than that of the leader.
    pub(super) fn store_lags(&self) -> bool {
        self.peers.is_leader_ahead(self.raft)
            || self.meter.applied() < self.raft.log().snapshot().index
    }

    /// The limit of a node with `--maxdisk`. `None` if it has the limit of any other node.
    pub(super) fn tiered_limit(&self) -> Option<MemoryLimit> {
        let Some(tier) = self.meter.tier() else {
            // The entries that it lacks may bring the feature level, and more data than memory.
            return (self.meter.tier.early.is_some()
                && (self.store_lags() || self.raft.commit() == 0))
                .then_some(MemoryLimit::NONE);
        };
        let max = self.meter.max;
        let load_max = u64::from(u32::MAX - 1);
        let load = match max {
            0 => load_max,
            max => MemoryLimit::reserve(max, self.meter.reserve_min).min(load_max),
        };
        let soft = tier.disk_max;
        let hard = self.meter.hard_disk_limit(tier);
        let of_disk =
            MemoryLimit { load: load as u32, is_disk: true, ..MemoryLimit::new(soft, hard) };
        // Eviction needs its limit early, so that writes do not wait for it.
        let early = if self.meter.evictable == Evictable::Off { 0 } else { max / 8 };
        if !self.meter.is_full_at(self.used() + early) {
            return Some(of_disk);
        }
        // The data of a node that lags says little about that of its leader.
        let is_catching_up = self.node.lag == Lag::CatchingUp && !self.raft.is_leader();
        if is_catching_up || self.peers.is_leader_ahead(self.raft) {
            return Some(MemoryLimit { is_disk: self.meter.is_at_maxdisk(), ..of_disk });
        }
        let [soft, hard] =
            [self.meter.full_mark(), self.meter.hard_limit()].map(|it| self.data_at(tier, it));
        Some(of_disk.min(MemoryLimit::new(soft, hard)))
    }

    /// The size at which data like the present one makes the node use this much memory.
    fn data_at(&self, tier: TierMemory, memory: u64) -> u64 {
        let growing = tier.fixed + self.meter.indexes;
        let for_data = (memory + growing).saturating_sub(self.used());
        let size = u128::from(for_data) * u128::from(self.meter.data);
        size.checked_div(growing.into()).map_or(for_data, |it| it.min(DISK_BYTES_MAX.into()) as u64)
    }

    /// The bytes by which the data may still grow. At least 1, because the node is not full.
    pub(super) fn tiered_headroom(&self, tier: TierMemory) -> u64 {
        // A few keys say little about the values that will come.
        let is_half_full = self.meter.is_full_at(2 * self.used());
        let of_memory =
            if is_half_full { self.data_at(tier, self.meter.full_mark()) } else { u64::MAX };
        of_memory.min(tier.disk_max).saturating_sub(self.meter.data).max(1)
    }
}
