//! The limits of a node with `--maxdisk`, whose data may exceed its memory.
//!
//! Only the *fixed* part of the data counts against `maxmemory`. The other values pass through the
//! memory on their way to the disk, so too many of them make writes wait, and never fail.
//!
//! The limits in heartbeats and entries still bound the size of all data (`memory.rs`). The node
//! advertises `maxdisk`, and a lower size only once its keys fill the memory. A figure that grew
//! with its cold bytes would be too low whenever the node lags, and the leader would evict for it.

use nodesync_base::types::{Evictable, MemoryLimit, TierMemory};

use super::Replica;

/// A higher `maxdisk` counts as this, so that its limit is not taken for none.
const DISK_BYTES_MAX: u64 = 1 << 60;

/// What a replica knows of tiering.
#[derive(Debug, Default)]
pub(super) struct TierMeter {
    /// The latest measurement. `None` without `--maxdisk`, and below its feature level.
    pub memory: Option<TierMemory>,
    /// The latest measurement, while only the feature level is missing.
    early: Option<TierMemory>,
    /// `maxdisk`, once an operator has changed it.
    pub bound: Option<u64>,
    /// The least size of the data since `maxdisk` was last changed.
    data_least: u64,
    /// The proposals that have waited for a snapshot.
    pub write_waits: u64,
}

impl Replica {
    /// Takes in a measurement of a store whose data has this size.
    pub(super) fn tier_measured(&mut self, tier: Option<TierMemory>, data: u64) {
        // Another thread may have measured just before the change.
        if self.tier.bound.is_some_and(|bound| bound != tier.map_or(0, |it| it.disk_max)) {
            return;
        }
        self.tier.early = tier.filter(|_| !self.committed_members().level().rules().has_tiering);
        let former = self.tier.memory.take();
        let Some(mut tier) = tier.filter(|_| self.tier.early.is_none()) else { return };
        tier.disk_max = tier.disk_max.min(DISK_BYTES_MAX);
        // Without snapshots no new value can leave the memory, and writes would wait in vain.
        if self.snapshot_backoff.has_failed() {
            (tier.fixed, tier.write_room) = (tier.resident, u64::MAX);
        }
        // No command may pass the hard limit, so such data is older than this node's bound.
        let is_new_bound = former.is_none_or(|former| former.disk_max != tier.disk_max)
            || data > self.hard_disk_limit(tier);
        self.tier.data_least = if is_new_bound { data } else { self.tier.data_least.min(data) };
        self.tier.memory = Some(tier);
    }

    /// Call it when members are committed. The next write must not meet the limit of the memory.
    #[cold]
    pub(super) fn follow_tiering_level(&mut self) {
        if self.tier.early.is_some() {
            self.tier_measured(self.tier.early, self.measured_data());
        }
    }

    fn hard_disk_limit(&self, tier: TierMemory) -> u64 {
        // A bound that is lowered below the data must still let workers drain their queues.
        self.with_reserve(tier.disk_max.max(self.tier.data_least))
    }

    /// True if the leader has committed entries that this node lacks.
    pub(super) fn is_catching_up(&self) -> bool {
        self.leader_heartbeat().is_some_and(|it| it.commit > self.log.last_index())
    }

    /// True if the store may hold far less than that of the leader.
    fn store_lags(&self) -> bool {
        self.is_catching_up() || self.measured_index() < self.log.snapshot().index
    }

    /// The limit of a node with `--maxdisk`. `None` if it has the limit of any other node.
    pub(super) fn tiered_limit(&self) -> Option<MemoryLimit> {
        let Some(tier) = self.tier.memory else {
            // The entries that it lacks may bring the feature level, and more data than memory.
            return (self.tier.early.is_some() && (self.store_lags() || self.commit == 0))
                .then_some(MemoryLimit::NONE);
        };
        let (max, load_max) = (self.settings.memory_max, u64::from(u32::MAX - 1));
        let load = match max {
            0 => load_max,
            max => MemoryLimit::reserve(max, self.settings.memory_reserve_min).min(load_max),
        };
        let (soft, hard) = (tier.disk_max, self.hard_disk_limit(tier));
        let of_disk = MemoryLimit { soft, hard, load: load as u32, is_disk: true };
        // Eviction needs its limit early, so that writes do not wait for it.
        let early = if self.eviction.evictable == Evictable::Off { 0 } else { max / 8 };
        if !self.is_full_at(self.memory_used() + early) {
            return Some(of_disk);
        }
        // The data of a node that lags says little about that of its leader.
        if self.is_catching_up() {
            return Some(MemoryLimit { is_disk: self.is_at_maxdisk(), ..of_disk });
        }
        let [soft, hard] = [self.full_mark(), self.hard_limit()].map(|it| self.data_at(tier, it));
        Some(of_disk.min(MemoryLimit::new(soft, hard)))
    }

    /// The size at which data like the present one makes the node use this much memory.
    fn data_at(&self, tier: TierMemory, memory: u64) -> u64 {
        let growing = tier.fixed + self.measured_indexes();
        let for_data = (memory + growing).saturating_sub(self.memory_used());
        let size = u128::from(for_data) * u128::from(self.measured_data());
        size.checked_div(growing.into()).map_or(for_data, |it| it.min(DISK_BYTES_MAX.into()) as u64)
    }

    /// The bytes by which the data may still grow. At least 1, because the node is not full.
    pub(super) fn tiered_room(&self, tier: TierMemory) -> u64 {
        // A few keys say little about the values that will come.
        let is_half_full = self.is_full_at(2 * self.memory_used());
        let of_memory = if is_half_full { self.data_at(tier, self.full_mark()) } else { u64::MAX };
        of_memory.min(tier.disk_max).saturating_sub(self.measured_data()).max(1)
    }

    /// True if another live member has `--maxdisk`.
    pub fn has_tiered_peer(&self) -> bool {
        self.live_heartbeats().any(|heartbeat| heartbeat.memory_limit.is_tiered())
    }

    /// True if the data has reached this node's `maxdisk`.
    pub(super) fn is_at_maxdisk(&self) -> bool {
        self.tier.memory.is_some_and(|tier| self.measured_data() >= tier.disk_max)
    }

    /// True if writes that add data must wait, because they have outrun this node's snapshots.
    #[inline]
    pub(super) fn awaits_demotion(&self) -> bool {
        // An entry that the store has yet to measure may be in the log and in the store.
        let is_short = |tier: TierMemory| 2 * self.unmeasured() >= tier.write_room;
        self.tier.memory.is_some_and(is_short) && !self.quorum_is_lost()
    }

    /// True if a follower with this many bytes of unapplied entries has no memory for further ones.
    pub(super) fn lacks_write_buffer(&self, backlog: u64) -> bool {
        self.tier.memory.is_some_and(|tier| backlog > tier.write_room)
    }
}
