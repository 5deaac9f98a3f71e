//! One budget for the memory that a node needs beside its data while it serves requests.
//!
//! | who | reserves | without room |
//! |---|---|---|
//! | a read that computes, such as SUNION | before it runs | waits |
//! | a long reply that is a copy, such as DUMP's | until its client has it | waits |
//! | such a reply beside writes | until its client has it | counts anyway; DUMP fails |
//! | RESTORE | while it decodes | fails |
//! | a long response between groups | at both nodes, before it travels | waits |
//! | queries and indexes | as they grow | `search/budget.rs` |
//!
//! A small request reserves nothing. No method blocks: the caller decides how to wait. The budget
//! differs between nodes, so no write may depend on it where it is applied
//! ([`MemoryLimit`](super::MemoryLimit)).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::Mutex;

use super::{Outcome, Value};

/// A request is small up to the budget divided by this.
const SMALL_PARTS: usize = 128;

/// A computation that is not small first tries the budget divided by this.
const SHARE_PARTS: usize = 8;

/// Reservations count in whole steps of this size, so most growth touches no shared counter.
const STEP_BYTES: usize = 64 << 10;

/// The budget of a node. The default has no bound.
pub struct WorkingMemory {
    max: AtomicUsize,
    spare: AtomicUsize,
    used: AtomicUsize,
    peak: AtomicUsize,
    shortages: AtomicU64,
    /// The values of long replies, each with the bytes that count until nobody else holds it.
    /// A guard in the value itself would make every clone and drop of a short value dearer.
    replies: Mutex<Vec<(Value, usize)>>,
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

    /// Sets the memory that is meant for data, and that the data leaves unused.
    pub fn set_spare(&self, bytes: usize) {
        self.spare.store(bytes, Relaxed);
    }

    /// The bytes by which a payload or a response between groups may exceed the budget.
    pub fn spare(&self) -> usize {
        self.spare.load(Relaxed)
    }

    /// With this many bytes a request counts as alone. A query or a slow client may keep the rest.
    pub fn nearly_all(&self) -> usize {
        self.max() - self.max() / 16
    }

    /// The longest response between groups. Its caller holds it twice: as bytes, and decoded.
    pub fn response_bytes_max(&self) -> usize {
        self.max() / 2 + self.spare() / 2
    }

    /// The most bytes that a request may take without a reservation.
    #[inline]
    pub fn small_bytes(&self) -> usize {
        self.max() / SMALL_PARTS
    }

    /// The bytes that are reserved.
    pub fn used(&self) -> usize {
        self.release_replies();
        self.used.load(Relaxed)
    }

    /// The bytes that are not reserved.
    pub fn free(&self) -> usize {
        self.max().saturating_sub(self.used())
    }

    /// The most bytes that were ever reserved at once.
    pub fn peak(&self) -> usize {
        self.peak.load(Relaxed)
    }

    /// The number of times that a request has found no room.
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

    /// Checks that there is room for a reply with this many copied bytes. A reply that `may_wait`
    /// leaves over half of the budget free, unless it is alone. By default the unread replies then
    /// stay below `--max-client-memory`, so no client is closed for them.
    pub fn admit_reply(&self, bytes: usize, may_wait: bool) -> Result<(), Shortage> {
        let left_free = if may_wait { self.max() / 16 * 9 } else { 0 };
        let wanted = bytes.saturating_add(left_free).min(self.nearly_all());
        if bytes <= self.small_bytes() || wanted <= self.free() {
            return Ok(());
        }
        Err(self.shortage(wanted))
    }

    /// Counts the copies in a long outcome until they are dropped.
    pub fn count_reply(self: &Arc<Self>, outcome: &Outcome) {
        let bytes = outcome.own_bytes();
        // A reply is written in order, so its last value lives longest.
        if bytes > self.small_bytes()
            && let Some(last) = outcome.last_own_value()
        {
            self.count(bytes).keep_for(last);
        }
    }

    /// Frees the replies that their clients have taken. An idle node calls it from time to time.
    pub fn release_replies(&self) {
        if self.used.load(Relaxed) == 0 {
            return;
        }
        let is_taken = |(value, _): &mut (Value, usize)| !value.is_shared();
        let taken: Vec<_> = self.replies.lock().extract_if(.., is_taken).collect();
        // Outside of the lock: a long list takes milliseconds to free.
        for (value, bytes) in taken {
            drop(value);
            self.used.fetch_sub(bytes, Relaxed);
        }
    }

    fn add(&self, bytes: usize) {
        if bytes > 0 {
            self.peak.fetch_max(self.used.fetch_add(bytes, Relaxed) + bytes, Relaxed);
        }
    }

    fn try_add(&self, bytes: usize) -> Result<(), Shortage> {
        loop {
            let used = self.used();
            let sum = used.checked_add(bytes).filter(|sum| *sum <= self.max());
            let sum = sum.ok_or_else(|| self.shortage(bytes))?;
            if self.used.compare_exchange(used, sum, Relaxed, Relaxed).is_ok() {
                self.peak.fetch_max(sum, Relaxed);
                return Ok(());
            }
        }
    }

    fn shortage(&self, wanted: usize) -> Shortage {
        self.shortages.fetch_add(1, Relaxed);
        Shortage(wanted)
    }
}

impl Default for WorkingMemory {
    fn default() -> WorkingMemory {
        let (spare, used, peak, shortages, replies) = Default::default();
        WorkingMemory { max: AtomicUsize::new(usize::MAX), spare, used, peak, shortages, replies }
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
        let fits = more == 0 || self.memory.as_ref().is_none_or(|it| it.try_add(more).is_ok());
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

    /// Keeps the bytes until the last clone of a new value is dropped. A value that has clones
    /// already may be the store's, and live for ever: then the bytes are given back at once.
    pub fn keep_for(mut self, value: &Value) {
        if let Some(memory) = &self.memory
            && self.bytes >= STEP_BYTES
            && !value.is_shared()
        {
            memory.replies.lock().push((value.clone(), in_steps(mem::take(&mut self.bytes))));
        }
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
    fn a_copy_counts_until_it_is_dropped_and_a_stored_value_never() {
        let (memory, stored) = (budget(), Value::from(vec![0; MB]));
        let outcome = Outcome::Values(vec![Some(vec![0; 3 * MB].into()), Some(stored.clone())]);
        memory.count_reply(&outcome);
        memory.count_reply(&outcome);
        assert_eq!(memory.used(), 3 * MB);
        assert!(memory.admit_reply(2 * MB, true).is_err());
        assert!(memory.admit_reply(2 * MB, false).is_ok());
        drop(outcome);
        let _query = memory.reserve(STEP_BYTES).unwrap();
        assert_eq!((memory.used(), memory.admit_reply(7 * MB, true)), (STEP_BYTES, Ok(())));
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
