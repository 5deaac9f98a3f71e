//! One budget for the memory that a node needs beside its data while it serves requests.
//!
//! | who | reserves | without free memory |
//! |---|---|---|
//! | a read that computes, such as SUNION | before it runs | waits |
//! | a long reply that is a copy, such as HGET's | until its client has it | waits |
//! | such a reply beside writes | the same | [`ReplyBudget`](super::ReplyBudget) |
//! | the names of KEYS | as they are found | exceeds the budget a little, then fails |
//! | a replaced value that an unread reply keeps | until its clients have it | counts anyway |
//! | RESTORE | while it decodes | fails |
//! | a long response between groups | at both nodes, before it travels | waits |
//! | a transaction across groups | as it grows | frees all, and begins again |
//! | queries and indexes | as they grow | `search/budget.rs` |
//!
//! A small request reserves nothing. No method blocks: the caller decides how to wait. The budget
//! differs between nodes, so no write may depend on it where it is applied
//! ([`MemoryLimit`](super::MemoryLimit)).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, mem};

use super::free_memory::FreeMemory;

/// A write takes this many times its length: as received, as a log entry, and in the store. The
/// write-ahead log and the links share the entry.
pub const REQUEST_COPIES: usize = 3;

/// A request is small up to the budget divided by this.
const SMALL_PARTS: usize = 128;

/// A computation that is not small first tries the budget divided by this.
const SHARE_PARTS: usize = 8;

/// The names of all listings may exceed the budget by the budget divided by this.
const LISTING_PARTS: usize = 8;

/// Reservations count in whole steps of this size, so most growth touches no shared counter.
const STEP_BYTES: usize = 64 << 10;

/// A client that reads quickly may get more replies at once than it could leave unread.
const BATCH_REPLIES_BYTES_MIN: usize = 64 << 20;

/// Values that pile up during an entry cause a measurement after each this many bytes, …
const PILE_STEP_BYTES: usize = 2 << 20;

/// … which must find this many free.
const PILE_MARGIN_BYTES: usize = 12 << 20;

/// The budget of a node. The default has no bound.
pub struct WorkingMemory {
    max: AtomicUsize,
    spare: AtomicUsize,
    used: AtomicUsize,
    peak: AtomicUsize,
    shortages: AtomicU64,
    batch_replies_max: AtomicUsize,
    gauge: OnceLock<Box<dyn Fn() -> FreeMemory + Send + Sync>>,
}

/// Other requests hold the memory. Another attempt makes sense once this many bytes are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage(pub usize);

/// Bytes of a budget, until it is dropped. The default belongs to no budget, and grows freely.
#[derive(Debug, Default)]
pub struct Reserved {
    memory: Option<Arc<WorkingMemory>>,
    bytes: usize,
}

impl WorkingMemory {
    /// The pause between two looks of a request that waits. No event tells that a reply has left.
    pub const PAUSE: Duration = Duration::from_millis(5);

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

    /// The longest response between groups. Its caller holds it twice: as bytes, and decoded.
    pub fn response_bytes_max(&self) -> usize {
        self.max_with_spare() / 2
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

    /// The bytes that are not reserved.
    pub fn free(&self) -> usize {
        self.max().saturating_sub(self.used())
    }

    /// The bytes that are not reserved, with the [spare](WorkingMemory::spare) memory.
    pub fn free_with_spare(&self) -> usize {
        self.max_with_spare().saturating_sub(self.used())
    }

    /// The bytes that the names of KEYS and SCAN may still take. A listing cannot wait, and one
    /// [computation](WorkingMemory::compute) may reserve the whole budget, so they may exceed it.
    pub fn free_for_listings(&self) -> usize {
        let limit = self.max_with_spare().saturating_add(self.max() / LISTING_PARTS);
        limit.saturating_sub(self.used())
    }

    /// Sets the function that measures the free memory of the process. Only the first call counts.
    pub fn set_gauge(&self, gauge: Box<dyn Fn() -> FreeMemory + Send + Sync>) {
        let _ = self.gauge.set(gauge);
    }

    /// Measures the process, which takes some microseconds. A small, full one may have less memory
    /// than the budget, and an empty one has more.
    pub fn measure(&self) -> FreeMemory {
        self.gauge.get().map_or_else(FreeMemory::default, |gauge| gauge())
    }

    /// The most bytes that the process can still get.
    pub fn free_in_process(&self) -> usize {
        self.measure().at_most
    }

    /// True if the process cannot keep more of the values that pile up during an entry. They took
    /// `before` bytes, and `added` have come. Few values cost no measurement.
    pub fn is_short_after(&self, before: usize, added: usize) -> bool {
        before >= PILE_STEP_BYTES
            && before % PILE_STEP_BYTES + added >= PILE_STEP_BYTES
            && self.free_in_process() < PILE_MARGIN_BYTES + added
    }

    /// The largest result that the process has memory to compute, beside the bytes that other
    /// computations have reserved. A read counts its result once, and then copies it into a reply.
    pub fn result_bytes_max(&self, reserved_by_others: usize) -> usize {
        (self.free_in_process() / 2).saturating_sub(reserved_by_others).max(self.small_bytes())
    }

    /// The most bytes that were ever reserved at once.
    pub fn peak(&self) -> usize {
        self.peak.load(Relaxed)
    }

    /// The number of times that a request has found no free memory.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }

    /// Reserves bytes before they are allocated. `None` if they do not fit now.
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reserved> {
        let mut reserved = Reserved { memory: Some(Arc::clone(self)), bytes: 0 };
        reserved.grow(bytes).then_some(reserved)
    }

    /// Counts bytes, whether they fit or not.
    pub fn count(self: &Arc<Self>, bytes: usize) -> Reserved {
        self.add(in_steps(bytes));
        Reserved { memory: Some(Arc::clone(self)), bytes }
    }

    /// Runs a computation of unknown size that is not small. `fits` gets the bytes that are
    /// reserved for it, and returns false if it needs more: first a share, then all that is free.
    /// After `Ok` its latest result is final.
    pub fn compute(self: &Arc<Self>, fits: &mut dyn FnMut(usize) -> bool) -> Result<(), Shortage> {
        let (share, most) = (self.max() / SHARE_PARTS, self.nearly_all());
        let mut reserved = self.reserve(share).ok_or(Shortage(share))?;
        if fits(share) {
            return Ok(());
        }
        let more = (self.free() + in_steps(share)).saturating_sub(share);
        if more > 0 && reserved.grow(more) && (fits(reserved.bytes) || reserved.bytes >= most) {
            return Ok(());
        }
        Err(self.shortage(most))
    }

    /// Reserves the memory for a reply with this many copied bytes. A reply that `may_wait`
    /// leaves over half of the budget free, unless it is alone. By default the unread replies then
    /// stay below `--max-client-memory`, so no client is closed for them.
    pub fn admit_reply(
        self: &Arc<Self>,
        bytes: usize,
        may_wait: bool,
    ) -> Result<Reserved, Shortage> {
        if bytes <= self.small_bytes() {
            return Ok(Reserved::default());
        }
        let left_free = if may_wait { self.max() / 16 * 9 } else { 0 };
        self.add_if_free(in_steps(bytes), bytes.saturating_add(left_free).min(self.nearly_all()))?;
        Ok(Reserved { memory: Some(Arc::clone(self)), bytes })
    }

    fn add(&self, bytes: usize) {
        if bytes > 0 {
            self.peak.fetch_max(self.used.fetch_add(bytes, Relaxed) + bytes, Relaxed);
        }
    }

    /// Adds `bytes` if `wanted` bytes are free, in one step.
    fn add_if_free(&self, bytes: usize, wanted: usize) -> Result<(), Shortage> {
        let add = |used: usize| {
            used.checked_add(bytes).filter(|_| wanted <= self.max().saturating_sub(used))
        };
        let before =
            self.used.fetch_update(Relaxed, Relaxed, add).map_err(|_| self.shortage(wanted))?;
        self.peak.fetch_max(before + bytes, Relaxed);
        Ok(())
    }

    fn shortage(&self, wanted: usize) -> Shortage {
        self.shortages.fetch_add(1, Relaxed);
        Shortage(wanted)
    }
}

impl Default for WorkingMemory {
    fn default() -> WorkingMemory {
        let (spare, used, peak, shortages, gauge) = Default::default();
        let [max, batch_replies_max] = [usize::MAX; 2].map(AtomicUsize::new);
        WorkingMemory { max, spare, used, peak, shortages, batch_replies_max, gauge }
    }
}

impl fmt::Debug for WorkingMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkingMemory({:?} of {:?})", self.used, self.max)
    }
}

impl Reserved {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves more bytes. False if they do not fit now: then it keeps its size.
    #[inline]
    pub fn grow(&mut self, bytes: usize) -> bool {
        let sum = self.bytes.saturating_add(bytes);
        let more = in_steps(sum) - in_steps(self.bytes);
        let fits =
            more == 0 || self.memory.as_ref().is_none_or(|it| it.add_if_free(more, more).is_ok());
        if fits {
            self.bytes = sum;
        }
        fits
    }

    /// Gives bytes back.
    pub fn shrink(&mut self, bytes: usize) {
        let before = in_steps(self.bytes);
        self.bytes = self.bytes.saturating_sub(bytes);
        if let (Some(memory), less @ 1..) = (&self.memory, before - in_steps(self.bytes)) {
            memory.used.fetch_sub(less, Relaxed);
        }
    }

    /// Takes this size, whether it fits or not.
    pub fn resize(&mut self, bytes: usize) {
        self.shrink(self.bytes.saturating_sub(bytes));
        if let Some(memory) = &self.memory {
            memory.add(in_steps(bytes) - in_steps(self.bytes));
        }
        self.bytes = bytes;
    }

    /// Takes over the bytes of another reservation. They count all the time.
    pub fn merge(&mut self, mut other: Reserved) {
        if self.memory.is_none() {
            mem::swap(self, &mut other);
        }
        // The whole steps of the other one count already.
        if other.memory.is_some() {
            self.bytes += in_steps(other.bytes);
            other.bytes %= STEP_BYTES;
        }
        self.resize(self.bytes + other.bytes);
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// The part of these bytes that counts.
fn in_steps(bytes: usize) -> usize {
    bytes - bytes % STEP_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    fn budget() -> Arc<WorkingMemory> {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(8 * MB);
        memory
    }

    #[test]
    fn reservations_share_the_budget_and_small_ones_always_fit() {
        let memory = budget();
        let mut first = memory.reserve(5 * MB).unwrap();
        assert!(memory.reserve(4 * MB).is_none() && !first.grow(usize::MAX));
        assert!(first.grow(3 * MB) && memory.reserve(1_000).is_some());
        first.shrink(6 * MB);
        assert_eq!(memory.used(), 2 * MB);
        drop(first);
        assert_eq!((memory.used(), memory.peak(), memory.shortages()), (0, 8 * MB, 2));
    }

    #[test]
    fn an_admitted_reply_counts_at_once_and_until_it_is_dropped() {
        let (memory, mut replies) = (budget(), Reserved::default());
        replies.merge(memory.admit_reply(3 * MB - 1, true).unwrap());
        assert!(memory.admit_reply(2 * MB, true).is_err());
        replies.merge(memory.admit_reply(2 * MB + 1, false).unwrap());
        assert_eq!((memory.used(), memory.peak()), (5 * MB, 5 * MB));
        replies.resize(STEP_BYTES);
        assert!(memory.admit_reply(7 * MB, true).is_ok());
        assert_eq!(memory.used(), STEP_BYTES);
    }

    #[test]
    fn a_computation_waits_only_if_others_hold_what_it_lacks() {
        let memory = budget();
        let run = |needed: usize| {
            let mut tried = Vec::new();
            let result = memory.compute(&mut |bytes| {
                tried.push(bytes / MB);
                bytes >= needed * MB
            });
            (tried, result)
        };
        assert_eq!(run(1), (vec![1], Ok(())));
        assert_eq!(run(9), (vec![1, 8], Ok(())));
        let _other = memory.reserve(4 * MB).unwrap();
        assert_eq!(run(3), (vec![1, 4], Ok(())));
        assert_eq!(run(5), (vec![1, 4], Err(Shortage(memory.nearly_all()))));
    }
}
