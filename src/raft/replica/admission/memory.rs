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
//! budget of their own (`eventual/floor.rs`). With `--maxdisk` less counts (`memory/tiering.rs`).
//! A process that nears its own limit lowers the bound (`memory/process.rs`).
//!
//! **While a majority is sound, one member's trouble causes no error and no eviction at the
//! others.** The entries that wait for a slow member do not count (`memory/backlog.rs`), and a
//! member that has been away announces only its configured limit until it has caught up
//! (`catch_up.rs`).
//!
//! [`MemoryMeter`] holds the measurements, and [`MemoryBudget`] derives the verdicts from them.

mod backlog;
mod budget;
mod capacity;
mod process;
mod tiering;

use nodesync_base::types::{Evictable, Index, MemoryLimit, TierMemory};

use crate::replica::log::Log;
use crate::replica::{Settings, TombstoneMemory};
use backlog::Backlog;
pub(in crate::replica) use budget::{MemoryBudget, NodeCondition};
use process::ProcessMeter;
use tiering::TierMeter;

/// Memory counts as full when less than the bound divided by this is left. So a connection refuses
/// small writes one by one before the replica has to refuse a batch of them as a whole.
const MARGIN_PART: u64 = 64;

/// A write takes this many times its length: once in the log, once in the store.
const COPIES: u64 = 2;

/// A snapshot is taken at the latest after a log of the bound divided by this, or up to eight
/// times as much after a long snapshot (`snapshot_schedule.rs`).
const LOG_PART: u64 = 32;

/// No bound makes a node take snapshots more often than after this much log.
const LOG_BYTES_MIN: u64 = 16 << 10;

/// The margin of a process holds a write of up to the least reserve divided by this: 1 MB.
const SHORT_WRITE_PARTS: u64 = 16;

/// The memory in use above which a node with this `maxmemory` counts as full.
pub fn full_mark(memory_max: u64) -> u64 {
    memory_max - memory_max / MARGIN_PART
}

/// This node's bound, and the latest measurement of its store.
///
/// Invariants: the measured index never falls. The hard limit is never below the bound.
#[derive(Debug, Default)]
pub(in crate::replica) struct MemoryMeter {
    /// `maxmemory`; 0 for no bound.
    max: u64,
    /// The least distance between that bound and the hard limit.
    reserve_min: u64,
    /// True if the process has no addresses for a greater distance.
    is_short_of_addresses: bool,
    /// The bytes of the store.
    store: u64,
    /// The last index that the store had applied.
    applied: Index,
    /// The part of its bytes that is data.
    data: u64,
    /// The part that is indexes of search.
    indexes: u64,
    /// The bytes of unmeasured entries for whose documents the indexes have memory.
    index_window: Option<u64>,
    /// Further bytes that stay free for a copy of a huge value.
    copy_reserve: u64,
    /// The bytes that the tombstones take in a snapshot.
    tombstones_on_disk: u64,
    /// Whether eviction can free a part of the data.
    evictable: Evictable,
    backlog: Backlog,
    tier: TierMeter,
    process: ProcessMeter,
    /// The least memory in use since the bound was last changed, or since data arrived that was
    /// written under a higher one.
    used_least: u64,
    /// The index at which the store has all data from before this node's start, until the store is
    /// measured there. It is unknown, and so `Index::MAX`, until the node has met a leader.
    replays_upto: Option<Index>,
    /// The total length of all entries that the log had taken when the store held them.
    applied_bytes: u64,
    /// The latest state that was reported as an event.
    reported_full: bool,
}

/// The bytes of a store at one index.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct StoreSize {
    pub bytes: u64,
    /// The part that is data.
    pub data: u64,
    /// The part that is indexes of search.
    pub indexes: u64,
    pub applied: Index,
}

impl MemoryMeter {
    /// The meter of a node that has just started.
    pub fn new(settings: &Settings) -> MemoryMeter {
        MemoryMeter {
            max: settings.memory_max,
            reserve_min: settings.memory_reserve_min,
            is_short_of_addresses: settings.is_short_of_addresses,
            replays_upto: Some(Index::MAX),
            ..MemoryMeter::default()
        }
    }

    /// Takes in a new `maxmemory`.
    pub fn set_max(&mut self, max: u64, log: &Log, outbox_bytes: u64) {
        self.max = max;
        self.used_least = self.used(log, outbox_bytes);
    }

    pub fn set_short_of_addresses(&mut self, is_short: bool) {
        self.is_short_of_addresses = is_short;
    }

    /// Takes in whether the store can evict, its reserve for a copy, and its tombstones.
    pub fn note_contents(
        &mut self,
        evictable: Evictable,
        copy_reserve: u64,
        tombstones: TombstoneMemory,
    ) {
        self.evictable = evictable;
        self.copy_reserve = copy_reserve;
        self.tombstones_on_disk = tombstones.snapshot_bytes;
    }

    pub fn note_index_window(&mut self, bytes: Option<u64>) {
        self.index_window = bytes;
    }

    /// True if the indexes may have no memory for the documents of further entries.
    #[inline]
    pub fn is_index_window_full(&self, log: &Log) -> bool {
        self.index_window.is_some_and(|window| self.unmeasured(log) >= window)
    }

    /// Takes in the last index of the leader's log. The replay ends at the lowest one: a rising
    /// goal might never be reached under load, and the next leader may drop entries (Raft §5.3).
    pub fn note_leader_log(&mut self, last_index: Index) {
        self.replays_upto = self.replays_upto.map(|goal| goal.min(last_index));
    }

    /// True while the store holds a former state of the data, which says little about the present.
    pub fn is_replaying(&self) -> bool {
        self.replays_upto.is_some()
    }

    /// Takes in the size of the store.
    pub fn note_size(&mut self, size: StoreSize, log: &Log, outbox_bytes: u64) {
        debug_assert!(size.applied >= self.applied);
        self.store = size.bytes;
        self.data = size.data;
        self.indexes = size.indexes;
        self.applied = size.applied;
        self.applied_bytes = log.bytes_taken_upto(size.applied);
        self.backlog = Backlog::default();
        // No command may pass the hard limit, so such data is older than this node's bound: it was
        // replayed, or came in a snapshot. Workers need memory above it to drain their queues.
        let is_still_replaying = self.is_replaying() && self.used_least > 0;
        if self.max > 0 && (self.fixed_data() > self.hard_limit() || is_still_replaying) {
            self.used_least = u64::MAX;
        }
        self.used_least = self.used_least.min(self.used(log, outbox_bytes));
        self.replays_upto.take_if(|last| size.applied >= *last);
    }

    /// True if the process was near its limit at the latest measurement.
    #[inline]
    pub fn is_process_near_limit(&self) -> bool {
        self.process.is_near_limit()
    }

    /// Notes whether writes are refused. Returns true if that has changed, and needs a report.
    pub fn note_full(&mut self, is_full: bool) -> bool {
        std::mem::replace(&mut self.reported_full, is_full) != is_full
    }

    /// The size of the data at the latest measurement.
    pub fn data(&self) -> u64 {
        self.data
    }

    /// The size of all that a snapshot holds: also scripts, metadata, and slots that are arriving.
    pub fn state_bytes(&self) -> u64 {
        self.store.saturating_sub(self.indexes)
    }

    /// That size with the tombstones.
    pub fn snapshot_bytes(&self) -> u64 {
        self.state_bytes() + self.tombstones_on_disk
    }

    /// The last index that the store had applied at the latest measurement.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The bytes of the entries that the store had not applied then.
    pub fn unmeasured(&self, log: &Log) -> u64 {
        log.bytes_taken() - self.applied_bytes
    }

    /// The part of the measured data that cannot leave the memory.
    fn fixed_data(&self) -> u64 {
        self.tier().map_or(self.data, |tier| tier.fixed)
    }

    /// The length up to which the margin of a process holds a write.
    fn short_write_bytes(&self) -> u64 {
        self.reserve_min / SHORT_WRITE_PARTS
    }

    /// The bytes that count against the bound, with this log and these eventual writes.
    fn used(&self, log: &Log, outbox_bytes: u64) -> u64 {
        let data = match self.tier() {
            None => self.data + self.unmeasured(log) - self.backlog.unapplied,
            Some(tier) => tier.fixed + TierMemory::write_buffer(self.max),
        };
        data + self.beside_data(log, outbox_bytes)
    }

    fn beside_data(&self, log: &Log, outbox_bytes: u64) -> u64 {
        self.store.saturating_sub(self.data)
            + self.copy_reserve
            + self.log_bytes(log)
            + outbox_bytes
    }

    /// The bytes of the log that count against the bound.
    ///
    /// The log may use the reserve for a copy: a huge value was admitted with twice its length, and
    /// must not count three times while the log holds it.
    fn log_bytes(&self, log: &Log) -> u64 {
        // With tiering the log is a part of the write buffer.
        if self.tier().is_some() {
            return 0;
        }
        (log.bytes() as u64).saturating_sub(self.copy_reserve + self.backlog.all)
    }

    /// The bytes that this node's own backlog would add to the memory in use, if it counted.
    fn own_backlog_bytes(&self) -> u64 {
        if self.tier().is_some() { 0 } else { self.backlog.own + self.backlog.unapplied }
    }

    /// The most log between two snapshots of a small state that the bound on memory allows.
    pub fn log_bytes_within_bound(&self) -> usize {
        match self.max {
            0 => usize::MAX,
            // A bound far below the data must not have all data written out for each few entries.
            max => (max.max(self.fixed_data()) / LOG_PART).max(LOG_BYTES_MIN) as usize,
        }
    }

    /// The bytes that no command may make this node use.
    fn hard_limit(&self) -> u64 {
        // A bound that is lowered below the data must still let workers drain their queues.
        let held = self.max.max(self.used_least);
        if self.is_short_of_addresses && held < MemoryLimit::SMALL_BOUND {
            return held + self.reserve_min;
        }
        self.with_reserve(held)
    }

    /// A bound plus the reserve that commands may use above it.
    fn with_reserve(&self, bound: u64) -> u64 {
        bound.saturating_add(MemoryLimit::reserve(bound, self.reserve_min))
    }

    /// The memory in use above which the node counts as full.
    fn full_mark(&self) -> u64 {
        full_mark(self.max)
    }

    fn is_full_at(&self, used: u64) -> bool {
        self.max > 0 && used > self.full_mark()
    }
}
