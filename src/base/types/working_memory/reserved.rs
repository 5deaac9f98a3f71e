//! A reservation, and its growth while its work runs.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::accounts::{Holding, STEP_BYTES};
use super::consumer::Consumer;
use super::{Available, NoMemory, WorkingMemory};
use crate::allocations;

/// Bytes of a pool, until it is dropped. The default belongs to no pool, and grows freely.
///
/// Bytes from `acquire` and `try_grow` count as not yet allocated, so the pool subtracts them from
/// the measured free memory. Call [`Reserved::set_unallocated`] once they exist, or they count
/// twice. Free the bytes before their reservation, because its end wakes the next request.
#[derive(Debug, Default)]
pub struct Reserved {
    memory: Option<Arc<WorkingMemory>>,
    pub(super) holding: Holding,
}

impl WorkingMemory {
    /// A reservation without bytes, for running work that will grow it.
    pub fn empty(self: &Arc<Self>, consumer: Consumer) -> Reserved {
        Reserved {
            memory: Some(Arc::clone(self)),
            holding: Holding { consumer, ..Holding::default() },
        }
    }

    /// Reserves bytes for running work. Like [`Reserved::try_grow`], it ignores the queue.
    pub fn try_reserve(
        self: &Arc<Self>,
        consumer: Consumer,
        bytes: usize,
    ) -> Result<Reserved, NoMemory> {
        let mut reserved = self.empty(consumer);
        reserved.try_grow(bytes).map(|()| reserved)
    }

    /// Counts bytes that exist already, whether they fit or not.
    pub fn force(self: &Arc<Self>, consumer: Consumer, bytes: usize) -> Reserved {
        let mut reserved = self.empty(consumer);
        reserved.force(bytes);
        reserved
    }
}

impl Reserved {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.holding.bytes
    }

    /// Reserves more bytes for running work, before they are allocated. It ignores the queue,
    /// because the waiting requests need this work to end.
    ///
    /// # Errors
    /// The reservation keeps its size. Never wait with it: drop it, and acquire the sum.
    #[inline]
    pub fn try_grow(&mut self, bytes: usize) -> Result<(), NoMemory> {
        let old = self.holding;
        let new = old.with_unallocated(bytes);
        let adds_step = new.counted().bytes > old.counted().bytes;
        match &self.memory {
            Some(memory) if adds_step && new.bytes > memory.small_bytes() => {
                let (accounts, verdict) = memory.judge(old, bytes);
                if verdict.is_err() {
                    memory.shortages.fetch_add(1, Relaxed);
                    return verdict;
                }
                memory.replace(accounts, &[old], new);
                self.hold(new);
            }
            _ => self.set(new),
        }
        Ok(())
    }

    /// Adds bytes that exist already, whether they fit or not.
    #[inline]
    pub fn force(&mut self, bytes: usize) {
        self.resize(self.bytes() + bytes);
    }

    /// States how many of its bytes are still to be allocated. The process shows the others.
    #[inline]
    pub fn set_unallocated(&mut self, bytes: usize) {
        self.set(Holding { unallocated: bytes.min(self.bytes()), ..self.holding });
    }

    /// The bytes by which it could grow. It measures the process, which takes microseconds.
    pub fn available(&self) -> Available {
        let [now, alone, in_process, block] = [usize::MAX; 4];
        let unbounded = Available { now, alone, in_process, block };
        self.memory.as_ref().map_or(unbounded, |memory| memory.available_to(self.holding))
    }

    /// Gives bytes back.
    #[inline]
    pub fn shrink(&mut self, bytes: usize) {
        self.resize(self.bytes().saturating_sub(bytes));
    }

    /// Shrinks to this size, or [forces](Reserved::force) the growth to it.
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        let unallocated = self.holding.unallocated.min(bytes);
        self.set(Holding { bytes, unallocated, ..self.holding });
    }

    /// Takes over the bytes of another reservation. They count all the time.
    pub fn merge(&mut self, mut other: Reserved) {
        if self.memory.is_none() {
            mem::swap(self, &mut other);
        }
        let (own, added) = (self.holding, other.hold(Holding::default()));
        let sum = Holding {
            bytes: own.bytes + added.bytes,
            unallocated: own.unallocated + added.unallocated,
            ..own
        };
        match &other.memory {
            Some(memory) if added.bytes >= STEP_BYTES => {
                memory.replace(memory.accounts.lock(), &[own, added], sum);
                self.hold(sum);
            }
            _ => self.set(sum),
        }
    }

    /// Replaces its holding, and returns the former one. It does not tell the pool.
    #[inline]
    pub(super) fn hold(&mut self, new: Holding) -> Holding {
        allocations::release(self.holding.bytes as u64);
        allocations::admit(new.bytes as u64);
        mem::replace(&mut self.holding, new)
    }

    #[inline]
    fn set(&mut self, new: Holding) {
        let old = self.hold(new);
        if let Some(memory) = &self.memory
            && new.counted() != old.counted()
            && old.bytes.max(new.bytes) >= STEP_BYTES
        {
            memory.replace(memory.accounts.lock(), &[old], new);
        }
    }
}

impl Drop for Reserved {
    #[inline]
    fn drop(&mut self) {
        self.resize(0);
    }
}
