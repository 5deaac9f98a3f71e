//! The bound on a node's memory (`--maxmemory`). Above it, writes that add data are refused as
//! `-OOM`; reads, deletions and expiry go on. While eviction can free memory, such writes wait
//! instead (`eviction.rs`).
//!
//! All members hold the same data, and the one with the least memory would be the first to die. So
//! each heartbeat says whether its sender is full, and how much data it has memory for. A write is
//! judged twice:
//!
//! 1. **Before the log**, by its own length, which is reserved until the store has been measured
//!    with it. While any live member is full, no member takes writes that add.
//! 2. **Where it is applied**, by what it really adds: a ZUNIONSTORE of 40 bytes may add a
//!    gigabyte. The leader writes the lowest [`MemoryLimit`] of all live members into each entry,
//!    so all members decide alike (`store/apply/admission.rs`).
//!
//! The memory in use is the store as it was measured last, the log in memory, the entries that the
//! store had not applied then, and eventual writes that are not in the log yet. Tombstones have a
//! budget of their own (`eventual/floor.rs`). With `--maxdisk` less counts (`tiering.rs`).

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Evictable, Index, MemoryLimit, Rejected, TierMemory};

use super::detector::Liveness;
use super::{Effects, Event, Heartbeat, Replica};

/// Memory counts as full when less than the bound divided by this is left. So a session refuses
/// small writes one by one before the replica has to refuse a batch of them as a whole.
const MARGIN_PART: u64 = 64;

/// A write takes this many times its length: once in the log, once in the store.
pub(super) const COPIES: u64 = 2;

/// A snapshot is taken at the latest after a log of the bound divided by this, or up to eight
/// times as much after a long snapshot (`raft/snapshot.rs`).
const LOG_PART: u64 = 32;

/// Eviction makes way for a log of at most the bound divided by this. Beyond that, writes wait for
/// the next snapshot: a slow one must not empty the cache.
const EVICTING_LOG_PART: u64 = 4;

/// No bound makes a node take snapshots more often than after this much log.
const LOG_BYTES_MIN: u64 = 16 << 10;

/// The latest measurement.
#[derive(Debug, Default)]
pub(crate) struct MemoryMeter {
    /// The bytes of the store.
    store: u64,
    /// The last index that the store had applied.
    applied: Index,
    /// The part of its bytes that is data.
    data: u64,
    /// The part that is indexes of search.
    indexes: u64,
    /// Further bytes that stay free for a copy of a huge value.
    pub(super) copy_reserve: u64,
    /// The least memory in use since the bound was last changed, or since data arrived that was
    /// written under a higher one.
    used_least: u64,
    /// The last index of the log that the node has started with, until the store is measured there.
    replays_upto: Option<Index>,
    /// The total length of all entries that the log had taken when the store held them.
    applied_bytes: u64,
    /// The latest state that was reported as an event.
    reported_full: bool,
}

impl MemoryMeter {
    /// The meter of a node that starts with a log up to this index.
    pub(super) fn new(last_index: Index) -> MemoryMeter {
        MemoryMeter { replays_upto: Some(last_index), ..MemoryMeter::default() }
    }
}

impl Replica {
    /// The store takes `bytes` of memory at the index `applied`, with `data` and `indexes`.
    pub(super) fn store_measured(
        &mut self,
        bytes: u64,
        data: u64,
        indexes: u64,
        applied: Index,
        effects: &mut Effects,
    ) {
        let (first, last) = (applied.max(self.log.cache_base()) + 1, self.log.last_index());
        let unapplied = (first <= last).then(|| self.log.range(first, last));
        let unapplied: usize = unapplied.into_iter().flatten().map(Entry::encoded_len).sum();
        (self.memory.store, self.memory.data, self.memory.indexes) = (bytes, data, indexes);
        self.memory.applied = applied;
        self.memory.applied_bytes = self.log.bytes_taken() - unapplied as u64;
        // No command may pass the hard limit, so such data is older than this node's bound: it was
        // replayed, or came in a snapshot. Workers need memory above it to drain their queues.
        let is_still_replaying = self.memory.replays_upto.is_some() && self.memory.used_least > 0;
        let fixed = self.fixed_data();
        if self.settings.memory_max > 0 && (fixed > self.hard_limit() || is_still_replaying) {
            self.memory.used_least = u64::MAX;
        }
        self.memory.used_least = self.memory.used_least.min(self.memory_used());
        self.memory.replays_upto.take_if(|last| applied >= *last);
        // A full node takes no writes, so its log would never grow enough for the next snapshot.
        let used = self.memory_used();
        if self.is_full_at(used) && !self.is_full_at(used - self.log_bytes()) {
            self.shrink_log(effects);
        }
        self.update_retention(effects);
        let is_full = self.memory_is_full();
        if is_full != self.memory.reported_full {
            self.memory.reported_full = is_full;
            effects.events.push(match self.oom_reason() {
                Rejected::OutOfDisk if is_full => Event::MaxdiskReached { data },
                _ => Event::Memory { is_full, used: self.memory_used() },
            });
        }
    }

    /// Data may take `bytes` from now on. If this changes what the node's heartbeats say, the other
    /// nodes hear it at once: the client that has raised the bound continues to write.
    pub(super) fn bound_memory(&mut self, now: Now, bytes: u64, effects: &mut Effects) {
        let before = (self.own_memory_is_full(), self.own_memory_limit());
        self.settings.memory_max = bytes;
        self.memory.used_least = self.memory_used();
        // A new `maxdisk` has come with the measurement before.
        if (self.own_memory_is_full(), self.own_memory_limit()) != before || before.1.is_tiered() {
            for peer in self.settings.peers() {
                effects.send.push(self.heartbeat(now, peer));
            }
        }
    }

    /// The bytes that count against the bound.
    pub fn memory_used(&self) -> u64 {
        let data = match self.tier.memory {
            None => self.memory.data + self.unmeasured(),
            Some(tier) => tier.fixed + TierMemory::write_buffer(self.settings.memory_max),
        };
        data + self.memory_beside_data()
    }

    /// The part of the measured data that cannot leave the memory.
    pub(super) fn fixed_data(&self) -> u64 {
        self.tier.memory.map_or(self.memory.data, |tier| tier.fixed)
    }

    /// The memory of the indexes at the latest measurement.
    pub(super) fn measured_indexes(&self) -> u64 {
        self.memory.indexes
    }

    /// The size of the data at the latest measurement.
    pub(super) fn measured_data(&self) -> u64 {
        self.memory.data
    }

    /// The size of all that a snapshot holds: also scripts, metadata, and slots that are arriving.
    pub(super) fn measured_state(&self) -> u64 {
        self.memory.store.saturating_sub(self.memory.indexes)
    }

    /// The last index that the store had applied at the latest measurement.
    pub(super) fn measured_index(&self) -> Index {
        self.memory.applied
    }

    /// The bytes of the entries that the store had not applied then.
    pub(super) fn unmeasured(&self) -> u64 {
        self.log.bytes_taken() - self.memory.applied_bytes
    }

    fn memory_beside_data(&self) -> u64 {
        let in_store = self.memory.store.saturating_sub(self.memory.data);
        in_store + self.memory.copy_reserve + self.log_bytes() + self.eventual.backlog().1 as u64
    }

    /// The log may use the reserve for a copy: a huge value was admitted with twice its length, and
    /// must not count three times while the log holds it.
    fn log_bytes(&self) -> u64 {
        // With tiering the log is a part of the write buffer.
        if self.tier.memory.is_some() {
            return 0;
        }
        (self.log.bytes() as u64).saturating_sub(self.memory.copy_reserve)
    }

    /// The size of data that this node has memory for, if the cluster's feature level knows limits.
    pub(super) fn own_memory_limit(&self) -> MemoryLimit {
        if let Some(limit) = self.tiered_limit() {
            return limit;
        }
        let max = self.settings.memory_max;
        if max == 0 || !self.committed_members().level().rules().has_memory_limit {
            return MemoryLimit::NONE;
        }
        // A log that no snapshot can free must not cost the other members their data.
        let ignored = if self.disk_watch.is_bypassed { self.log_bytes() } else { 0 };
        let (hard, beside) = (self.hard_limit(), self.memory_beside_data() - ignored);
        let mut soft = max;
        if self.eviction.evictable != Evictable::Off {
            // Eviction goes by this limit, so the node must not count as full below it.
            let log_max = (max / EVICTING_LOG_PART).max(self.log_bytes_within_bound() as u64);
            soft = self.full_mark() + self.log_bytes().saturating_sub(log_max + ignored);
        }
        // An evicted document frees its part of the indexes too. If they counted as fixed, indexes
        // above the bound would leave the data no memory at all, and every key would be evicted.
        let MemoryMeter { data, indexes, .. } = self.memory;
        let for_both = soft.saturating_sub(beside.saturating_sub(indexes));
        let in_proportion =
            u128::from(for_both) * u128::from(data) / u128::from(data + indexes).max(1);
        let soft = for_both.saturating_sub(indexes).max(in_proportion as u64);
        MemoryLimit::new(soft, hard.saturating_sub(beside).max(soft))
    }

    /// The bytes that no command may make this node use.
    pub(super) fn hard_limit(&self) -> u64 {
        // A bound that is lowered below the data must still let workers drain their queues.
        let held = self.settings.memory_max.max(self.memory.used_least);
        if self.settings.is_short_of_addresses && held < MemoryLimit::SMALL_BOUND {
            return held + self.settings.memory_reserve_min;
        }
        self.with_reserve(held)
    }

    /// A bound plus the reserve that commands may use above it.
    pub(super) fn with_reserve(&self, bound: u64) -> u64 {
        bound.saturating_add(MemoryLimit::reserve(bound, self.settings.memory_reserve_min))
    }

    /// The size of data that all live members have memory for.
    pub(super) fn memory_limit(&self) -> MemoryLimit {
        // A peer may know of the level before this leader has committed it.
        let level = self.committed_members().level();
        if !level.rules().has_memory_limit {
            return MemoryLimit::NONE;
        }
        let others = self.live_heartbeats().map(|heartbeat| heartbeat.memory_limit);
        let limit = others.fold(self.own_memory_limit(), MemoryLimit::min);
        if !level.rules().has_tiering { MemoryLimit::new(limit.soft, limit.hard) } else { limit }
    }

    /// The refusal of a write that does not fit. It names `maxmemory` or `maxdisk`.
    #[cold]
    pub fn oom_reason(&self) -> Rejected {
        let at_disk = |peer: &Heartbeat| peer.memory_full && peer.memory_limit.is_disk;
        let is_disk = self.is_at_maxdisk() || self.live_heartbeats().any(at_disk);
        if is_disk { Rejected::OutOfDisk } else { Rejected::OutOfMemory }
    }

    /// The most log between two snapshots of a small state that the bound on memory allows.
    pub(super) fn log_bytes_within_bound(&self) -> usize {
        match self.settings.memory_max {
            0 => usize::MAX,
            // A bound far below the data must not have all data written out for each few entries.
            max => (max.max(self.fixed_data()) / LOG_PART).max(LOG_BYTES_MIN) as usize,
        }
    }

    /// The bytes that data may still take; 0 while any live member is full.
    pub fn memory_left(&self) -> u64 {
        // A long log makes way for data (`shrink_log`).
        let freed = self.log_bytes().saturating_sub(self.log_bytes_within_bound() as u64);
        match self.settings.memory_max {
            _ if self.is_any_member_full() => 0,
            _ if let Some(tier) = self.tier.memory => self.tiered_room(tier),
            0 => u64::MAX,
            max => max.saturating_sub(self.memory_used() - freed),
        }
    }

    /// The longest write that adds data and fits without evictions, once the log has shrunk.
    pub fn write_bytes_max(&self) -> u64 {
        match self.settings.memory_max {
            0 => u64::MAX,
            max => max.saturating_sub(self.memory_used() - self.log_bytes()) / COPIES,
        }
    }

    /// True if this node has no memory for more data, or is at its `maxdisk`.
    pub(super) fn own_memory_is_full(&self) -> bool {
        self.is_full_at(self.memory_used()) || self.is_at_maxdisk()
    }

    /// True if this node is full, and has more log in memory than its bound allows.
    pub(super) fn is_full_of_log(&self) -> bool {
        let with_log = |tier: TierMemory| self.is_full_at(tier.resident + self.log.bytes() as u64);
        let is_full = self.own_memory_is_full() || self.tier.memory.is_some_and(with_log);
        is_full && self.log.bytes() > self.log_bytes_within_bound()
    }

    /// The memory in use above which the node counts as full.
    pub(super) fn full_mark(&self) -> u64 {
        self.settings.memory_max - self.settings.memory_max / MARGIN_PART
    }

    pub(super) fn is_full_at(&self, used: u64) -> bool {
        self.settings.memory_max > 0 && used > self.full_mark()
    }

    /// True if writes that add data are refused: a live member is full, and eviction cannot help.
    pub fn memory_is_full(&self) -> bool {
        self.is_any_member_full() && !self.can_evict_for(0)
    }

    /// True if this node, or another live one, has no memory for more data.
    pub(super) fn is_any_member_full(&self) -> bool {
        self.live_heartbeats().any(|heartbeat| heartbeat.memory_full) || self.own_memory_is_full()
    }

    /// The latest heartbeat of each live peer whose limits count: those of a standby do not.
    pub(super) fn live_heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        let live = self.peers.values().filter(|peer| peer.liveness == Liveness::Alive);
        live.filter(|peer| !peer.is_standby).filter_map(|peer| peer.heartbeat.as_ref())
    }

    /// The refusal of a proposal that there is no memory for.
    pub(super) fn memory_refusal(&self, commands: &[u8]) -> Option<Rejected> {
        // Ask the classifier last, because it decodes the commands.
        let is_refused = self.lacks_memory_for(commands.len()) && self.classifier.grows(commands);
        is_refused.then(|| self.oom_reason())
    }

    /// Frees the log if a write of this length was refused only because of it. An idle node would
    /// take no snapshot, and refuse each further attempt too.
    #[cold]
    pub(super) fn shrink_log_for(&mut self, len: usize, effects: &mut Effects) {
        let without_log = self.memory_used() - self.log_bytes() + COPIES * len as u64;
        if !self.has_memory_for(len) && without_log <= self.settings.memory_max {
            self.shrink_log(effects);
        }
    }

    /// True if there is no memory for a write of this length, and eviction will free none.
    pub(super) fn lacks_memory_for(&self, len: usize) -> bool {
        (self.is_any_member_full() || !self.has_memory_for(len)) && !self.can_evict_for(len)
    }

    /// True if there is memory for a write of this length.
    fn has_memory_for(&self, len: usize) -> bool {
        let max = self.settings.memory_max;
        max == 0 || self.memory_used() + COPIES * len as u64 <= max
    }
}
