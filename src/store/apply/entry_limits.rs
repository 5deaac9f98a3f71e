//! The limits of one entry, and how much of them its commands have used.

use std::cell::Cell;
use std::mem;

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
pub(crate) struct EntryLimits {
    memory: MemoryLimit,
    /// The bytes that writes have loaded or built, if the limit bounds those (`load_limit.rs`).
    loaded_bytes: Cell<u64>,
    /// True if the latest refused write needs only an entry that has loaded less.
    is_deferred: bool,
    compaction_work: u64,
}

impl EntryLimits {
    #[inline]
    pub fn new(memory: MemoryLimit) -> EntryLimits {
        EntryLimits { memory, loaded_bytes: Cell::new(0), is_deferred: false, compaction_work: 0 }
    }

    /// The limit that the leader has logged with the entry.
    #[inline]
    pub fn memory(&self) -> MemoryLimit {
        self.memory
    }

    /// Replaces the limit, for a transaction whose memory is reserved already.
    pub fn set_memory(&mut self, memory: MemoryLimit) {
        self.memory = memory;
    }

    /// Lets the remaining writes load any number of bytes.
    pub fn lift_load_limit(&mut self) {
        self.memory.load = u32::MAX;
    }

    /// True if further writes that load must wait for another entry.
    #[inline]
    pub fn has_loaded_its_share(&self) -> bool {
        self.loaded_bytes.get() > self.memory.load_max() / ENTRY_PART
    }

    /// Counts bytes that a write or a transaction loads or builds.
    pub fn count_load(&self, bytes: u64) {
        self.loaded_bytes.set(self.loaded_bytes.get() + bytes.min(self.memory.load_max()));
    }

    /// Counts the bytes of a single write. False if it is deferred to another entry.
    pub fn try_load(&mut self, bytes: u64) -> bool {
        self.is_deferred = bytes > 0 && self.has_loaded_its_share();
        self.count_load(bytes);
        !self.is_deferred
    }

    /// True, once, after [`EntryLimits::try_load`] has deferred a write.
    pub fn take_deferred(&mut self) -> bool {
        mem::take(&mut self.is_deferred)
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
        let memory = MemoryLimit { load: 1 << 10, ..MemoryLimit::NONE };
        let mut limits = EntryLimits::new(memory);
        assert!(limits.try_load(memory.load_max()));
        assert!(limits.try_load(0));
        assert!(!limits.try_load(1));
        assert!(limits.take_deferred());
        assert!(!limits.take_deferred());
    }
}
