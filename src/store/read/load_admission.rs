//! The memory that reads may take for the cold values that they load.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use nodesync_base::types::{Reserved, Shortage, huge_loads};

use crate::Store;

/// A shorter load reserves no memory.
const RESERVED_BYTES_MIN: usize = 256 << 10;

/// The loads of requests that can wait share `NodeMemory::load_max` divided by this.
const LOADS_PART: usize = 2;

/// The working memory that loads do not wait for, such as the reply of a client that does not read.
#[derive(Debug, Default)]
pub(crate) struct StalledMemory {
    bytes: AtomicUsize,
    /// True if a load has fitted into the share since the latest look.
    has_progress: AtomicBool,
}

/// The reads of this node's clients since it has had cold values.
#[derive(Debug, Default)]
pub struct ReadCounts {
    /// Those that were served from memory.
    pub hits: AtomicU64,
    /// Those that have waited for the disk.
    pub misses: AtomicU64,
}

impl ReadCounts {
    /// Counts commands.
    pub fn add(&self, hits: usize, misses: usize) {
        for (counter, count) in [(&self.hits, hits), (&self.misses, misses)] {
            if count > 0 {
                counter.fetch_add(count as u64, Ordering::Relaxed);
            }
        }
    }
}

impl Store {
    /// The most bytes of several cold values, or of cold pages, that one read may hold at once.
    pub fn read_load_max(&self) -> usize {
        let is_bounded = self.tiering.disk_max() > 0 && self.memory_max() > 0;
        let max = if is_bounded { self.memory.load_max() as usize } else { usize::MAX };
        max.min(self.working_memory().max_with_spare())
    }

    /// Reserves the working memory for whole values that a request is about to load. On a large
    /// machine that budget may exceed `maxmemory`, so a request that `may_wait` gets less of it.
    pub fn admit_load(&self, bytes: usize, may_wait: bool) -> Result<Reserved, Shortage> {
        let memory = self.working_memory();
        // One huge value is in no budget, so only the process shows whether another one fits.
        if bytes >= huge_loads::BYTES_MIN
            && huge_loads::bytes() > 0
            && memory.free_in_process() < bytes
        {
            return Err(Shortage(memory.nearly_all()));
        }
        if bytes < RESERVED_BYTES_MIN || !may_wait || self.memory_max() == 0 {
            return memory.admit_reply(bytes, may_wait);
        }
        let share = self.memory.load_max() as usize / LOADS_PART;
        // A value that fills the share passes once few others are left.
        let used_max = share.saturating_sub(bytes).max(share / 4);
        let used = memory.used();
        let stalled = self.stalled.bytes.fetch_min(used, Ordering::Relaxed);
        if used.saturating_sub(stalled) > used_max {
            return Err(Shortage(bytes.min(memory.nearly_all())));
        }
        self.stalled.has_progress.store(true, Ordering::Relaxed);
        if bytes <= memory.small_bytes() {
            return Ok(memory.count(bytes));
        }
        memory.admit_reply(bytes, may_wait)
    }

    /// Call it each second. After one without a load, the memory in use no longer counts against
    /// the share of loads. The working memory and `--max-client-memory` still bound it.
    pub fn note_stalled_memory(&self) {
        if !self.stalled.has_progress.swap(false, Ordering::Relaxed) {
            self.stalled.bytes.store(self.working_memory().used(), Ordering::Relaxed);
        }
    }
}
