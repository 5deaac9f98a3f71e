//! The share of loads and of work that one entry may take, and how much of it is used.

use std::cell::Cell;

use nodesync_base::types::MemoryLimit;
use nodesync_commands::COMMAND_WORK_MAX;

/// An entry takes further writes until they have loaded the limit on loads divided by this.
pub(crate) const ENTRY_PART: u64 = 8;

/// After this much work on compactions of time series, an entry sends its further samples back. No
/// estimate before the log knows the buckets that late samples recompute.
const COMPACTION_WORK_MAX: u64 = COMMAND_WORK_MAX / 8;

/// Decides when an entry has done enough, so that its remaining writes must go into another one.
///
/// Invariant: the counts only grow, and are equal on all replicas. A write is deferred only for the
/// counts of earlier ones, so each entry makes progress.
#[derive(Default)]
pub(crate) struct EntryLimits {
    /// The bytes that writes have loaded or built, if the limit bounds those (`load_limit.rs`).
    loaded_bytes: Cell<u64>,
    compaction_work: u64,
}

impl EntryLimits {
    /// True if further writes that load must wait for another entry.
    #[inline]
    pub fn has_loaded_its_share(&self, limit: MemoryLimit) -> bool {
        self.loaded_bytes.get() > limit.load_max() / ENTRY_PART
    }

    /// Counts bytes that a write or a transaction loads or builds.
    pub fn count_load(&self, bytes: u64, limit: MemoryLimit) {
        self.loaded_bytes.set(self.loaded_bytes.get() + bytes.min(limit.load_max()));
    }

    /// Counts the bytes of a single write. False if it is deferred to another entry.
    pub fn try_load(&self, bytes: u64, limit: MemoryLimit) -> bool {
        let is_deferred = bytes > 0 && self.has_loaded_its_share(limit);
        self.count_load(bytes, limit);
        !is_deferred
    }

    /// True if further samples must wait for another entry.
    pub fn has_compacted_its_share(&self) -> bool {
        self.compaction_work >= COMPACTION_WORK_MAX
    }

    pub fn count_compaction(&mut self, work: u64) {
        self.compaction_work = self.compaction_work.saturating_add(work);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_load_always_runs_and_only_writes_that_load_are_deferred() {
        let limit = MemoryLimit { load: 1 << 10, ..MemoryLimit::NONE };
        let limits = EntryLimits::default();
        assert!(limits.try_load(limit.load_max(), limit));
        assert!(limits.try_load(0, limit));
        assert!(!limits.try_load(1, limit));
    }
}
