//! The measurement of a simulated process, in place of `node/process/gauge.rs`.

use std::cell::Cell;
use std::sync::Arc;

use nodesync_base::types::{FreeMemory, WorkingMemory};
use nodesync_raft::replica::{Input, ProcessHeadroom};
use nodesync_store::Store;
use parking_lot::Mutex;

/// A write may end this far beyond the free memory, as in the margin of a real process.
const MARGIN_BYTES: u64 = 128;

/// The state of a process. The default is far from any limit.
#[derive(Debug, Default)]
pub struct SimGauge {
    /// The bytes by which it may still grow.
    free: Arc<Mutex<Option<u64>>>,
    holds_old_values: Cell<bool>,
}

impl SimGauge {
    /// Makes this gauge the measurement of a pool.
    pub fn supply(&self, memory: &WorkingMemory) {
        let free = Arc::clone(&self.free);
        let exactly = |bytes: u64| FreeMemory::exactly(bytes as usize);
        memory.set_gauge(Box::new(move || free.lock().map_or_else(FreeMemory::default, exactly)));
    }

    /// Brings the process this near to its limit; `None` for far from it.
    pub fn set_free(&self, bytes: Option<u64>) {
        *self.free.lock() = bytes;
    }

    /// Says whether the values of a snapshot, and not the data, have taken the other memory.
    pub fn set_holds_old_values(&self, holds: bool) {
        self.holds_old_values.set(holds);
    }

    /// The measurement for the replica of this store.
    pub fn input(&self, store: &Store) -> Input {
        let free = *self.free.lock();
        let data_max = free.map(|free| store.bounded_bytes() + free + MARGIN_BYTES);
        Input::ProcessMeasured(ProcessHeadroom {
            free,
            data_max,
            counts_addresses: false,
            holds_old_values: self.holds_old_values.get(),
        })
    }
}
