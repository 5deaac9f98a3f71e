//! A bound for a reply that must copy what it shows, and that may exceed the working memory.

use nodesync_base::allocations;
use nodesync_base::types::{Failure, WorkingMemory};

use super::Headroom;

/// The pool is asked once for this many bytes, so a shorter reply takes no measurement.
const MEASURED_BYTES: usize = 1 << 20;

/// Keeps the copies of one command within the pool's [overdraft](WorkingMemory::overdraft). That
/// differs between replicas, so only a reply may depend on it, and never a change.
pub struct ReplyOverdraft<'m> {
    memory: &'m WorkingMemory,
    reserved: Headroom,
    taken: usize,
    is_exhausted: bool,
}

impl<'m> ReplyOverdraft<'m> {
    /// The overdraft of a reply that has no copies yet.
    pub fn new(memory: &'m WorkingMemory) -> ReplyOverdraft<'m> {
        ReplyOverdraft::of_read(memory, Headroom::UNLIMITED)
    }

    /// The overdraft of a read, which also keeps to its [reservation](super::Records::reserved).
    pub fn of_read(memory: &'m WorkingMemory, reserved: Headroom) -> ReplyOverdraft<'m> {
        ReplyOverdraft { memory, reserved, taken: 0, is_exhausted: false }
    }

    /// Takes this many bytes, before they are allocated. After one failure all calls fail.
    pub fn take(&mut self, bytes: usize) -> Result<(), Failure> {
        self.count(bytes, bytes)
    }

    /// Takes bytes that are allocated already. After a failure the caller frees them.
    pub fn keep(&mut self, bytes: usize) -> Result<(), Failure> {
        self.count(bytes, 0)
    }

    fn count(&mut self, bytes: usize, unallocated: usize) -> Result<(), Failure> {
        let before = self.taken;
        self.taken += bytes;
        allocations::admit(bytes as u64);
        if self.taken / MEASURED_BYTES > before / MEASURED_BYTES && !self.is_exhausted {
            // The reply must still be built from the copies.
            let reply_bytes = self.taken.min(self.memory.max() / 2);
            // A headroom leaves as much again for that reply.
            let is_reserved = (self.taken + reply_bytes) as u64 / 2 <= self.reserved.0;
            self.is_exhausted =
                !is_reserved || !self.memory.may_overdraw(unallocated + reply_bytes);
        }
        if self.is_exhausted { Err(Failure::OUT_OF_MEMORY) } else { Ok(()) }
    }
}
