//! The bound on work that can neither wait nor begin again, such as apply. Only the measurement
//! limits its replies and copies, and other work then gives way.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{Consumer, Reserved, WorkingMemory};

/// Values that pile up during an entry cause a measurement after each this many bytes.
const PILE_STEP_BYTES: usize = 2 << 20;

/// The process is short of memory with less than this, which one more command may take, …
const SHORT_BYTES_MAX: usize = 12 << 20;

/// … or, if it is small, with less than the budget divided by this.
const SHORT_PARTS: usize = 4;

impl WorkingMemory {
    /// The bytes that work may take if it can neither wait nor begin again. It goes before all
    /// reservations that are not yet allocated.
    pub fn overdraft(&self) -> usize {
        self.measure().at_most
    }

    /// True if these bytes are within the [overdraft](WorkingMemory::overdraft).
    pub fn may_overdraw(&self, bytes: usize) -> bool {
        bytes <= self.measure_for(bytes).at_most
    }

    /// Reserves bytes whatever the budget, if the process has them beside all other reservations.
    /// It is for a peer's message, which is lost otherwise.
    pub fn try_overdraw(self: &Arc<Self>, consumer: Consumer, bytes: usize) -> Option<Reserved> {
        // Counted before the measurement, so that two callers never get the same free bytes.
        let mut reserved = self.force(consumer, bytes);
        reserved.set_unallocated(bytes);
        let promised = self.accounts.lock().unallocated;
        if !self.may_overdraw(promised) {
            self.shortages.fetch_add(1, Relaxed);
            return None;
        }
        Some(reserved)
    }

    /// True if the process is near its limit, so that work which can stop should do so.
    pub fn is_short(&self) -> bool {
        self.is_short_with(0)
    }

    /// True if this many further bytes would make the process [short](WorkingMemory::is_short).
    pub fn is_short_with(&self, bytes: usize) -> bool {
        !self.may_overdraw(self.short_bytes().saturating_add(bytes))
    }

    /// True if `added` bytes make the process [short](WorkingMemory::is_short). They join values
    /// that have piled up during an entry, and that took `before` bytes. Few cost no measurement.
    pub fn is_short_after(&self, before: usize, added: usize) -> bool {
        before >= PILE_STEP_BYTES
            && before % PILE_STEP_BYTES + added >= PILE_STEP_BYTES
            && self.is_short_with(added)
    }

    fn short_bytes(&self) -> usize {
        SHORT_BYTES_MAX.min(self.max() / SHORT_PARTS)
    }
}
