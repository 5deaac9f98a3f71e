//! The memory limits of this process. `apply/capacity.rs` has the limit that the log decides.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use nodesync_base::types::{
    Consumer, MemoryLimit, Rejected, Reserved, Shortage, WorkingMemory, huge_loads,
};
use nodesync_commands::Headroom;

/// A shorter load reserves no memory.
const RESERVED_BYTES_MIN: usize = 256 << 10;

/// The loads of requests that can wait share `NodeMemory::load_max` divided by this.
const LOADS_PART: usize = 2;

/// The values that wait for their entries take at most `NodeMemory::load_max` divided by this.
const WAITING_PARTS: u64 = 4;

/// A read of an entry may always load this many bytes. Unlike other reads it cannot wait for them.
pub(crate) const LOAD_BYTES_MIN: usize = 8 << 20;

/// Merges may take the working memory divided by this, …
const MERGES_PARTS: usize = 8;

/// … and this many bytes in any case.
const MERGES_LEN_MIN: usize = 4 << 20;

/// The working memory that loads do not wait for, such as the reply of a client that does not read.
#[derive(Debug, Default)]
struct StalledMemory {
    bytes: AtomicUsize,
    /// True if a load has fitted into the share since the latest look.
    has_progress: AtomicBool,
}

/// The memory that this node may use, and the means to wait for more.
///
/// Invariant: these figures differ between members. They may delay a committed write or drop its
/// reply, but they never change its effect.
#[derive(Default)]
pub struct NodeMemory {
    working: Arc<WorkingMemory>,
    max: AtomicU64,
    disk_max: AtomicU64,
    stalled: StalledMemory,
    /// The address of a record whose change waits for its readers, or 0.
    replacing: AtomicUsize,
    snapshot_wait: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl NodeMemory {
    /// The budget for requests, computations and replies.
    #[inline]
    pub(crate) fn working(&self) -> &Arc<WorkingMemory> {
        &self.working
    }

    /// `maxmemory`; 0 for no bound.
    pub fn max(&self) -> u64 {
        self.max.load(Relaxed)
    }

    /// Sets `maxmemory`, which also bounds the indexes and the orders of keys.
    pub fn set_max(&self, bytes: u64) {
        self.max.store(bytes, Relaxed);
    }

    /// `maxdisk`; 0 for none.
    pub fn disk_max(&self) -> u64 {
        self.disk_max.load(Relaxed)
    }

    pub(crate) fn set_disk_max(&self, bytes: u64) {
        self.disk_max.store(bytes, Relaxed);
    }

    /// The bytes that one command may load at this node. Its replica offers the same to the log.
    pub(crate) fn load_max(&self) -> u64 {
        MemoryLimit::reserve(self.max(), MemoryLimit::RESERVE_MIN)
    }

    /// The memory for the result of a script's command, or of a read in the log. It ignores other
    /// requests: such a read cannot wait, and the writes beside it are done even if it fails.
    pub(crate) fn headroom(&self) -> Headroom {
        Headroom(self.working.max() as u64)
    }

    /// The headroom for a read that computes. Only a full node pays for a measurement.
    pub(crate) fn measured_headroom(&self) -> Headroom {
        let memory = &self.working;
        if memory.spare() > 0 {
            return self.headroom();
        }
        // A read counts its result once, and then copies it into a reply.
        let bytes = (memory.overdraft() / 2).max(memory.small_bytes());
        Headroom(bytes.min(memory.max()) as u64)
    }

    /// The most memory to keep free for the next version of a value that a reply shares. The log
    /// lets a write copy `copies_max` bytes.
    pub(crate) fn successor_bytes_max(&self, copies_max: usize) -> usize {
        let working = self.working.max();
        // Above the default maxmemory, one value may exceed the free memory, and stays readable.
        let has_margin =
            (1..=working.saturating_add(1).saturating_mul(2) as u64).contains(&self.max());
        if has_margin { copies_max } else { copies_max.min(working / 4) }
    }

    /// Sets the function that blocks until the running snapshots have ended. Scripts call it,
    /// because they run beside the writer and its throttle. Only the first call counts.
    pub fn set_snapshot_wait(&self, wait: Box<dyn Fn() + Send + Sync>) {
        self.snapshot_wait.get_or_init(|| wait);
    }

    /// Blocks until the running snapshots have released their old values.
    pub(crate) fn wait_for_snapshots(&self) {
        if let Some(wait) = self.snapshot_wait.get() {
            wait();
        }
    }

    /// Announces that the writer waits for the readers of the record at this address. Its bytes
    /// then count against those clients, so that client eviction can end the wait.
    pub(crate) fn begin_replacing(&self, address: usize) {
        let previous = self.replacing.swap(address, Relaxed);
        debug_assert_eq!(previous, 0, "the one writer waits for one record at a time");
    }

    pub(crate) fn end_replacing(&self) {
        self.replacing.store(0, Relaxed);
    }

    pub(crate) fn is_replacing(&self, address: usize) -> bool {
        self.replacing.load(Relaxed) == address
    }

    /// The most memory of values that are loaded for entries which are not applied yet.
    pub(crate) fn waiting_bytes_max(&self) -> u64 {
        self.load_max() / WAITING_PARTS
    }

    /// The most bytes of several cold values, or of cold pages, that one read may hold at once.
    pub fn read_load_max(&self) -> usize {
        let is_bounded = self.disk_max() > 0 && self.max() > 0;
        let max = if is_bounded { self.load_max() as usize } else { usize::MAX };
        max.min(self.working().max_with_spare())
    }

    /// That bound for a read in an entry, which cannot wait for memory.
    pub(crate) fn entry_read_load_max(&self) -> usize {
        self.read_load_max().max(LOAD_BYTES_MIN)
    }

    /// Reserves the working memory for whole values that a request is about to load. On a large
    /// machine that budget may exceed `maxmemory`, so a request that `may_wait` gets less of it.
    pub fn admit_load(&self, bytes: usize, may_wait: bool) -> Result<Reserved, Shortage> {
        let memory = self.working();
        let admit = || memory.admit(Consumer::Load, bytes, may_wait);
        // One huge value is in no budget, so only the process shows whether another one fits.
        if bytes >= huge_loads::BYTES_MIN && huge_loads::bytes() > 0 && !memory.may_overdraw(bytes)
        {
            return Err(Shortage(memory.nearly_all()));
        }
        if bytes < RESERVED_BYTES_MIN || !may_wait || self.max() == 0 {
            return admit();
        }
        let share = self.load_max() as usize / LOADS_PART;
        // A value that fills the share passes once few others are left.
        let used_max = share.saturating_sub(bytes).max(share / 4);
        let used = memory.used();
        let stalled = self.stalled.bytes.fetch_min(used, Relaxed);
        if used.saturating_sub(stalled) > used_max {
            return Err(Shortage(bytes.min(memory.nearly_all())));
        }
        self.stalled.has_progress.store(true, Relaxed);
        if bytes <= memory.small_bytes() {
            return Ok(memory.force(Consumer::Load, bytes));
        }
        admit()
    }

    /// Call it each second. After one without a load, the memory in use no longer counts against
    /// the share of loads. The working memory and `--max-client-memory` still bound it.
    pub fn note_stalled_memory(&self) {
        if !self.stalled.has_progress.swap(false, Relaxed) {
            self.stalled.bytes.store(self.working().used(), Relaxed);
        }
    }

    /// Checks the length of a proposal's merges. No limit refuses them in the log, which gets them
    /// again at each election.
    ///
    /// # Errors
    /// `Busy`: once the writes have drained, no merges are needed.
    pub fn admit_merges(&self, len: usize) -> Result<(), Rejected> {
        let fits = len <= MERGES_LEN_MIN.max(self.working().max() / MERGES_PARTS);
        if fits { Ok(()) } else { Err(Rejected::Busy) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_keep_their_share_beside_stalled_memory() {
        let memory = NodeMemory::default();
        memory.set_max(64 << 20);
        let load = || memory.admit_load(6 << 20, true).ok();
        let stalled = load().unwrap();
        memory.note_stalled_memory();
        assert!(load().is_none(), "the first load has only just begun");
        memory.note_stalled_memory();
        let admitted = || [load(), load()].map(|it| it.is_some());
        assert_eq!(admitted(), [true, false]);
        drop(stalled);
        assert_eq!(admitted(), [true, false]);
    }
}
