//! One pool for the memory that a node needs beside its data, like DataFusion's memory pool.
//!
//! | operation | for | without free memory |
//! |---|---|---|
//! | [`WorkingMemory::acquire`] | work that holds nothing yet | waits in order of arrival |
//! | [`Reserved::try_grow`] | running work | fails; the work frees all, and acquires more |
//! | [`Reserved::force`] | bytes that exist already, and apply | counts them, so new work waits |
//!
//! A reservation fits if both of these hold:
//!
//! 1. The process has the bytes free, beside those that are reserved and not yet allocated. The
//!    measurement includes the one margin, so a caller adds none.
//! 2. All reservations stay within the budget and the spare memory, so the data can still grow.
//!    Work that is alone may exceed that, by memory that is certainly free.
//!
//! Apply can neither wait nor begin again, so it may [overdraw](WorkingMemory::overdraft) the pool.
//!
//! A [small](WorkingMemory::small_bytes) reservation always fits and never waits. Below 64 KB it
//! takes no lock. No method blocks. The pool differs between nodes, so no write may depend on it
//! where it is applied ([`MemoryLimit`](super::MemoryLimit)).

mod accounts;
mod admission;
mod consumer;
mod gauge;
mod overdraft;
mod queue;
mod reserved;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use parking_lot::{Mutex, MutexGuard};

use accounts::{Accounts, Holding};
pub use consumer::Consumer;
pub use gauge::{FreeMemory, Gauge, ProcessSize};
pub use queue::{QueuePlace, Shortage};
pub use reserved::Reserved;

/// A write takes this many times its length: as received, as a log entry, and in the store. The
/// write-ahead log and the links share the entry.
pub const REQUEST_COPIES: usize = 3;

/// The memory for each argument beside its bytes: its place, its parsed form, and a staged record.
pub const ARGUMENT_BYTES: usize = 64;

/// A request is small up to the budget divided by this.
const SMALL_PARTS: usize = 128;

/// A client that reads quickly may get more replies at once than it could leave unread.
const BATCH_REPLIES_BYTES_MIN: usize = 64 << 20;

/// The pool of a node. The default has no bound.
pub struct WorkingMemory {
    max: AtomicUsize,
    spare: AtomicUsize,
    accounts: Mutex<Accounts>,
    /// A copy of `Accounts::used`, for readers without the lock.
    used: AtomicUsize,
    shortages: AtomicU64,
    batch_replies_max: AtomicUsize,
    gauge: OnceLock<Box<dyn Gauge>>,
}

/// Why the pool has refused a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoMemory {
    /// It fits once other work has ended: wait, or answer `TRYAGAIN`. This consumer holds most.
    Busy(Consumer),
    /// It would not fit even alone: answer `OOM`.
    TooLarge,
}

/// The bytes by which a reservation can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Available {
    /// Beside the other reservations.
    pub now: usize,
    /// After all other reservations have ended.
    pub alone: usize,
    /// In the process, whatever the budget.
    pub in_process: usize,
    /// The longest single allocation. It is lower than the others only under `ulimit`.
    pub block: usize,
}

impl WorkingMemory {
    /// The bytes that new work could reserve. It measures the process, which takes microseconds.
    pub fn available(&self) -> Available {
        self.available_to(Holding::default())
    }

    /// True if these bytes would fit once all reservations have ended.
    pub fn fits_alone(&self, bytes: usize) -> bool {
        self.judge(Holding::default(), bytes).1 != Err(NoMemory::TooLarge)
    }

    fn available_to(&self, own: Holding) -> Available {
        let free = self.measure();
        self.capacity(&self.accounts.lock(), own, free)
    }

    /// Applies the two rules of the module's comment.
    fn capacity(&self, accounts: &Accounts, own: Holding, free: FreeMemory) -> Available {
        let counted = own.counted();
        let others = accounts.used - counted.bytes;
        let others_allocated = others - (accounts.unallocated - counted.unallocated);
        // The sums of a pool without a bound must not overflow.
        let budget = self.max_with_spare().min(usize::MAX / 2).saturating_sub(own.bytes);
        let if_alone = |freed: usize, promised: usize| {
            let left = |free: usize| free.saturating_add(freed).saturating_sub(promised);
            // Without a measurement nothing is certain, and the budget decides.
            let certain = if free.at_least == 0 { 0 } else { left(free.at_least) };
            left(free.at_most).min(budget.max(certain))
        };
        let mut now = if_alone(0, accounts.unallocated);
        if others > self.negligible_bytes() {
            now = now.min(budget.saturating_sub(others));
        }
        let small = self.small_bytes().saturating_sub(own.bytes);
        let alone = if_alone(others_allocated, counted.unallocated);
        let in_process = free.at_most.saturating_sub(accounts.unallocated).max(small);
        Available {
            now: now.max(small),
            alone: alone.max(now).max(small),
            in_process,
            block: free.block,
        }
    }

    /// Decides whether a reservation may grow. The verdict holds as long as the returned lock.
    fn judge(
        &self,
        own: Holding,
        bytes: usize,
    ) -> (MutexGuard<'_, Accounts>, Result<(), NoMemory>) {
        let promised = self.accounts.lock().unallocated;
        let free = self.measure_for(bytes.saturating_add(promised));
        let accounts = self.accounts.lock();
        let available = self.capacity(&accounts, own, free);
        let verdict = if bytes <= available.now {
            Ok(())
        } else if bytes <= available.alone {
            Err(NoMemory::Busy(accounts.largest_beside(own)))
        } else {
            Err(NoMemory::TooLarge)
        };
        (accounts, verdict)
    }

    /// Replaces holdings in one step, and wakes the first request if that has released memory.
    fn replace(&self, mut accounts: MutexGuard<'_, Accounts>, old: &[Holding], new: Holding) {
        let before = (accounts.used, accounts.unallocated);
        let first = accounts.first_ticket();
        old.iter().for_each(|&holding| accounts.remove(holding));
        accounts.add(new);
        self.used.store(accounts.used, Relaxed);
        let has_released = accounts.used < before.0 || accounts.unallocated < before.1;
        if has_released || accounts.first_ticket() != first {
            wake_first(accounts);
        }
    }

    /// The bytes that one consumer has reserved.
    pub fn used_by(&self, consumer: Consumer) -> usize {
        self.accounts.lock().used_by(consumer)
    }

    /// The text of a refusal, followed by the consumer that holds most memory, if that matters.
    pub fn name_holder(&self, refusal: &str) -> String {
        if self.is_alone(0) {
            return refusal.into();
        }
        let holder = self.accounts.lock().largest_beside(Holding::default()).name();
        format!("{refusal} (most reserved memory is held by {holder})")
    }

    /// Sets the bound, in bytes.
    pub fn set_max(&self, bytes: usize) {
        self.max.store(bytes, Relaxed);
    }

    /// The bound, in bytes.
    #[inline]
    pub fn max(&self) -> usize {
        self.max.load(Relaxed)
    }

    /// Sets the bytes that the outcomes of one batch of commands may take.
    pub fn set_batch_replies_max(&self, bytes: usize) {
        self.batch_replies_max.store(bytes.max(BATCH_REPLIES_BYTES_MIN), Relaxed);
    }

    /// The bytes that the outcomes of one batch of commands may take.
    #[inline]
    pub fn batch_replies_max(&self) -> usize {
        self.batch_replies_max.load(Relaxed)
    }

    /// Sets the memory that is meant for data, and that the data leaves unused.
    pub fn set_spare(&self, bytes: usize) {
        self.spare.store(bytes, Relaxed);
    }

    /// The bytes by which a payload or a response between groups may exceed the budget.
    pub fn spare(&self) -> usize {
        self.spare.load(Relaxed)
    }

    /// The bound, with the [spare](WorkingMemory::spare) memory.
    pub fn max_with_spare(&self) -> usize {
        self.max().saturating_add(self.spare())
    }

    /// No request waits for this many bytes, because a query or a slow client may keep them.
    pub fn negligible_bytes(&self) -> usize {
        self.max() / 16
    }

    /// With this many bytes a request counts as alone.
    pub fn nearly_all(&self) -> usize {
        self.max() - self.negligible_bytes()
    }

    /// True if a request that holds this many bytes gains next to nothing by waiting for others.
    pub fn is_alone(&self, own_bytes: usize) -> bool {
        self.used().saturating_sub(own_bytes) <= self.negligible_bytes()
    }

    /// The most bytes that a request may take without a reservation.
    #[inline]
    pub fn small_bytes(&self) -> usize {
        self.max() / SMALL_PARTS
    }

    /// The bytes that are reserved.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// The bytes of the bound that are not reserved.
    pub fn free(&self) -> usize {
        self.max().saturating_sub(self.used())
    }

    /// Sets the measurement of the process. Only the first call counts.
    pub fn set_gauge(&self, gauge: Box<dyn Gauge>) {
        let _ = self.gauge.set(gauge);
    }

    /// The size of the process, for work that holds memory without a reservation. It takes some
    /// microseconds.
    pub fn process_size(&self) -> ProcessSize {
        self.gauge.get().map(|gauge| gauge.size()).unwrap_or_default()
    }

    /// True under `ulimit`, where a single allocation can fail.
    pub fn has_address_limit(&self) -> bool {
        self.gauge.get().is_some_and(|gauge| gauge.has_address_limit())
    }

    /// Measures the process, which takes some microseconds. A small, full one may have less memory
    /// than the budget, and an empty one has more.
    fn measure(&self) -> FreeMemory {
        // The need is unknown. Twice the budget is half of the process.
        self.measure_for(self.max().saturating_mul(2))
    }

    /// Measures the process for work that needs this many bytes.
    fn measure_for(&self, needed: usize) -> FreeMemory {
        let Some(gauge) = self.gauge.get() else { return FreeMemory::default() };
        let free = gauge.free();
        if free.at_most >= needed {
            return free;
        }
        // Freed pages stay resident for some seconds, and must not cause a refusal.
        gauge.reclaim().unwrap_or(free)
    }

    /// The most bytes that were ever reserved at once.
    pub fn peak(&self) -> usize {
        self.accounts.lock().peak
    }

    /// The number of times that a request has found no free memory.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }
}

impl Default for WorkingMemory {
    fn default() -> WorkingMemory {
        let (spare, accounts, used, shortages, gauge) = Default::default();
        let [max, batch_replies_max] = [usize::MAX; 2].map(AtomicUsize::new);
        WorkingMemory { max, spare, accounts, used, shortages, batch_replies_max, gauge }
    }
}

impl fmt::Debug for WorkingMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkingMemory({:?} of {:?})", self.used, self.max)
    }
}

/// Wakes the first request of the queue, outside the lock.
fn wake_first(accounts: MutexGuard<'_, Accounts>) {
    let waker = accounts.first_waker();
    drop(accounts);
    if let Some(waker) = waker {
        waker.wake();
    }
}
