//! The measurement of a simulated process, in place of `node/process/gauge.rs`.

use std::sync::Arc;

use nodesync_base::types::{FreeMemory, WorkingMemory};
use nodesync_raft::replica::{Input, ProcessHeadroom};
use nodesync_store::Store;
use parking_lot::Mutex;

/// A write may end this far beyond the free memory, as in the margin of a real process.
const MARGIN_BYTES: u64 = 128;

/// The bytes by which a process may still grow. The default is far from any limit.
#[derive(Clone, Debug, Default)]
pub struct SimGauge(Arc<Mutex<Option<u64>>>);

impl SimGauge {
    /// Makes this gauge the measurement of a pool.
    pub fn supply(&self, memory: &WorkingMemory) {
        let free = Arc::clone(&self.0);
        let exactly = |bytes: u64| FreeMemory::exactly(bytes as usize);
        memory.set_gauge(Box::new(move || free.lock().map_or_else(FreeMemory::default, exactly)));
    }

    /// Brings the process this near to its limit; `None` for far from it.
    pub fn set_free(&self, bytes: Option<u64>) {
        *self.0.lock() = bytes;
    }

    /// The measurement for the replica of this store.
    pub fn input(&self, store: &Store) -> Input {
        let free = *self.0.lock();
        let data_max = free.map(|free| store.bounded_bytes() + free + MARGIN_BYTES);
        Input::ProcessMeasured(ProcessHeadroom { free, data_max, counts_addresses: false })
    }
}
