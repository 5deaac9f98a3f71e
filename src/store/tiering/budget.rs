//! The shares of `maxmemory` at a node with tiering.
//!
//! | share | holds |
//! |---|---|
//! | three quarters | the *fixed* data, indexes and tombstones; the rest of it is the *cache* |
//! | an eighth | the *write buffer*: the values that are written while a snapshot runs |
//! | an eighth | the log, loads in flight, and the allocator's rounding |
//!
//! The fixed data may grow to seven eighths. Then the node is full (`replica/admission/memory.rs`).
//! Below 256 MB the first share is smaller, because the program itself takes much of the process.
//!
//! The allocator adds up to a quarter to a value, and keeps a page as long as one block in it is
//! used. No count foresees that, so the cache also *yields* when the process itself grows too far.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::TierMemory;

use super::state::ValueCache;

/// The cache has at least `maxmemory` divided by this, however many keys there are.
const CACHE_MIN_PART: u64 = 32;

/// The cache yields this many bytes for each one by which the process passes its mark.
const YIELD_FACTOR: u64 = 4;

/// One measurement shrinks the cache by at most `maxmemory` divided by this: the process follows
/// only after the next snapshot.
const SHRINK_PART: u64 = 64;

/// It grows back far more slowly, so that it does not swing with each snapshot.
const REGROW_PART: u64 = 2 << 10;

/// The memory that no limit scales: code, stacks, slots, and each thread's pages of the allocator.
const PROGRAM_BYTES: u64 = 32 << 20;

/// The data keeps this much of its share, however large the process is. Less would save little.
const KEPT_BYTES: u64 = 12 << 20;

/// Stands for a `maxmemory` of 0, and for any higher one.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The memory of the data at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The data that cannot leave.
    pub fixed: u64,
    /// The values that can leave, at once or after a snapshot.
    pub cached: u64,
    /// Further loaded pages, for which no write is held back.
    pub overflow: u64,
    /// Above this, the coldest of them do.
    pub cache_max: u64,
    /// The cache is smaller by this much, because the process is too large.
    pub yielded: u64,
    /// They may exceed the cache by this much before writes wait.
    pub write_buffer: u64,
}

impl Budget {
    /// The bytes that must leave.
    pub fn excess(self) -> u64 {
        self.cached.saturating_sub(self.cache_max)
    }

    /// The part of the write buffer that promoted values may borrow until others have left.
    pub fn promotion_buffer(self) -> u64 {
        self.write_buffer / 4
    }
}

/// The part of this `maxmemory` that holds the fixed data and the cache. A bulk load fills it
/// before the cache can yield, so it leaves memory for the program from the start.
fn data_share(max: u64) -> u64 {
    (max / 8 * 7).saturating_sub(PROGRAM_BYTES).max(KEPT_BYTES).min(max / 4 * 3)
}

impl ValueCache<'_> {
    /// The present shares. It takes no lock.
    pub(crate) fn budget(&self) -> Budget {
        let max = if self.memory.max() == 0 { u64::MAX } else { self.memory.max() };
        let max = max.min(UNLIMITED_BYTES);
        let state = &self.tiering;
        let long = self.published.residency.movable_bytes();
        let stuck = state.stuck_bytes.load(Relaxed).min(long);
        let movable = long - stuck;
        let fixed = self.published.residency.unmovable_bytes() + stuck;
        let taken = fixed + state.beside_bytes.load(Relaxed);
        let share = data_share(max).saturating_sub(taken).max(max / CACHE_MIN_PART);
        // The cause may be another one, such as a program that embeds the node.
        let yielded = state.yielded_bytes.load(Relaxed).min(share / 4 * 3);
        let cache_max = share - yielded;
        let write_buffer = TierMemory::write_buffer(max);
        // A reply or a backup may keep loaded pages for long, and writes must not wait for those.
        let loaded = state.loaded_page_bytes.load(Relaxed);
        let overflow = loaded.saturating_sub(cache_max + write_buffer / 2);
        Budget {
            fixed,
            cached: movable + loaded - overflow,
            overflow,
            cache_max,
            yielded,
            write_buffer,
        }
    }

    /// The size of the process from which freed pages go back at once, and the cache yields.
    pub fn process_mark(&self) -> Option<u64> {
        let max = self.memory.max();
        let is_watched = (1..UNLIMITED_BYTES).contains(&max);
        (is_watched && self.memory.disk_max() > 0).then(|| max + max / 10)
    }

    /// At each heartbeat: takes the bytes by which the process exceeds that mark.
    pub fn note_process_excess(&self, bytes: u64) {
        let max = self.memory.max().min(UNLIMITED_BYTES);
        let before = self.budget().yielded;
        let least = before.saturating_sub(max / REGROW_PART);
        let most = before + max / SHRINK_PART;
        let yielded = bytes.saturating_mul(YIELD_FACTOR).clamp(least, most);
        let yielded = yielded.min(data_share(max).saturating_sub(KEPT_BYTES));
        self.tiering.yielded_bytes.store(self.process_mark().map_or(0, |_| yielded), Relaxed);
    }

    /// About the memory of the records, with the cold pages that commands have loaded.
    pub fn data_memory(&self) -> u64 {
        self.published.residency.resident_bytes() + self.tiering.loaded_page_bytes.load(Relaxed)
    }

    /// Sets the memory of the store beside its records. The cache shrinks by that much.
    pub(crate) fn set_beside_bytes(&self, bytes: u64) {
        self.tiering.beside_bytes.store(bytes, Relaxed);
    }
}
