//! The memory limits of this process. `apply/capacity.rs` has the limit that the log decides.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use nodesync_base::types::{MemoryLimit, WorkingMemory};
use nodesync_commands::Headroom;

/// The memory that this node may use, and the means to wait for more.
///
/// Invariant: these figures differ between members. They may delay a committed write or drop its
/// reply, but they never change its effect.
#[derive(Default)]
pub(crate) struct NodeMemory {
    working: Arc<WorkingMemory>,
    max: AtomicU64,
    /// The address of a record whose change waits for its readers, or 0.
    replacing: AtomicUsize,
    snapshot_wait: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl NodeMemory {
    /// The budget for requests, computations and replies.
    #[inline]
    pub fn working(&self) -> &Arc<WorkingMemory> {
        &self.working
    }

    /// `maxmemory`; 0 for no bound.
    pub fn max(&self) -> u64 {
        self.max.load(Relaxed)
    }

    pub fn set_max(&self, bytes: u64) {
        self.max.store(bytes, Relaxed);
    }

    /// The bytes that one command may load at this node. Its replica offers the same to the log.
    pub fn load_max(&self) -> u64 {
        MemoryLimit::reserve(self.max(), MemoryLimit::RESERVE_MIN)
    }

    /// The memory for the result of a script's command, or of a read in the log. It ignores other
    /// requests: such a read cannot wait, and the writes beside it are done even if it fails.
    pub fn headroom(&self) -> Headroom {
        Headroom(self.working.max() as u64)
    }

    /// The headroom for a read that computes. Only a full node pays for a measurement.
    pub fn measured_headroom(&self) -> Headroom {
        let memory = &self.working;
        if memory.spare() > 0 {
            return self.headroom();
        }
        Headroom(memory.max().min(memory.result_bytes_max(0)) as u64)
    }

    /// The most memory to keep free for the next version of a value that a reply shares. The log
    /// lets a write copy `copies_max` bytes.
    pub fn successor_bytes_max(&self, copies_max: usize) -> usize {
        let working = self.working.max();
        // Above the default maxmemory, one value may exceed the free memory, and stays readable.
        let has_margin =
            (1..=working.saturating_add(1).saturating_mul(2) as u64).contains(&self.max());
        if has_margin { copies_max } else { copies_max.min(working / 4) }
    }

    pub fn set_snapshot_wait(&self, wait: Box<dyn Fn() + Send + Sync>) {
        self.snapshot_wait.get_or_init(|| wait);
    }

    /// Blocks until the running snapshots have released their old values.
    pub fn wait_for_snapshots(&self) {
        if let Some(wait) = self.snapshot_wait.get() {
            wait();
        }
    }

    /// Announces that the writer waits for the readers of the record at this address. Its bytes
    /// then count against those clients, so that client eviction can end the wait.
    pub fn begin_replacing(&self, address: usize) {
        let previous = self.replacing.swap(address, Relaxed);
        debug_assert_eq!(previous, 0, "the one writer waits for one record at a time");
    }

    pub fn end_replacing(&self) {
        self.replacing.store(0, Relaxed);
    }

    pub fn is_replacing(&self, address: usize) -> bool {
        self.replacing.load(Relaxed) == address
    }
}
