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
//! Apply can neither wait nor begin again. It may [overdraw](WorkingMemory::overdraft) the pool:
//! only the measurement bounds its replies and copies, and other work then gives way.
//!
//! A [small](WorkingMemory::small_bytes) reservation always fits and never waits. Below 64 KB it
//! takes no lock. No method blocks. The pool differs between nodes, so no write may depend on it
//! where it is applied ([`MemoryLimit`](super::MemoryLimit)).

mod accounts;
mod consumer;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::{fmt, mem};

use parking_lot::{Mutex, MutexGuard};

use super::free_memory::FreeMemory;
use accounts::{Accounts, Holding, STEP_BYTES};
pub use consumer::Consumer;

/// A write takes this many times its length: as received, as a log entry, and in the store. The
/// write-ahead log and the links share the entry.
pub const REQUEST_COPIES: usize = 3;

/// A request is small up to the budget divided by this.
const SMALL_PARTS: usize = 128;

/// A computation that is not small first tries the budget divided by this.
const SHARE_PARTS: usize = 8;

/// All listings together may take the budget divided by this, whatever others have reserved.
const LISTING_PARTS: usize = 8;

/// A client that reads quickly may get more replies at once than it could leave unread.
const BATCH_REPLIES_BYTES_MIN: usize = 64 << 20;

/// Values that pile up during an entry cause a measurement after each this many bytes.
const PILE_STEP_BYTES: usize = 2 << 20;

/// The process is short of memory with less than this, which one more command may take, …
const SHORT_BYTES_MAX: usize = 12 << 20;

/// … or, if it is small, with less than the budget divided by this.
const SHORT_PARTS: usize = 4;

/// The pool of a node. The default has no bound.
pub struct WorkingMemory {
    max: AtomicUsize,
    spare: AtomicUsize,
    accounts: Mutex<Accounts>,
    /// A copy of `Accounts::used`, for readers without the lock.
    used: AtomicUsize,
    shortages: AtomicU64,
    batch_replies_max: AtomicUsize,
    gauge: OnceLock<Box<dyn Fn() -> FreeMemory + Send + Sync>>,
    reclaim: OnceLock<Box<dyn Fn() + Send + Sync>>,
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

/// A request's place in the queue of [`WorkingMemory::acquire`]. The default is not in the queue.
///
/// The first place holds up all others. So drop it as soon as its request ends, times out or
/// begins to wait for something else.
#[derive(Debug, Default)]
pub struct QueuePlace(Option<(Arc<WorkingMemory>, u64)>);

/// Other requests hold the memory. Another attempt makes sense once this many bytes are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage(pub usize);

/// Bytes of a pool, until it is dropped. The default belongs to no pool, and grows freely.
///
/// Bytes from `acquire` and `try_grow` count as not yet allocated, so the pool subtracts them from
/// the measured free memory. Call [`Reserved::set_unallocated`] once they exist, or they count
/// twice. Free the bytes before their reservation, because its end wakes the next request.
#[derive(Debug, Default)]
pub struct Reserved {
    memory: Option<Arc<WorkingMemory>>,
    holding: Holding,
}

impl WorkingMemory {
    /// Reserves bytes for work that holds no reservation and no key's lock.
    ///
    /// # Errors
    /// After `Busy` the request has a place in the queue. Call again with the same place when
    /// `waker` is woken. It is woken on any thread that releases memory, under that thread's
    /// locks: so it must only set a flag or send a note. After any other result the place is empty.
    pub fn acquire(
        self: &Arc<Self>,
        consumer: Consumer,
        bytes: usize,
        place: &mut QueuePlace,
        waker: &Waker,
    ) -> Result<Reserved, NoMemory> {
        let mut reserved = self.empty(consumer);
        if bytes <= self.small_bytes() {
            *place = QueuePlace::default();
            return reserved.try_grow(bytes).map(|()| reserved);
        }
        let ticket = place.ticket();
        let (mut accounts, mut verdict) = self.judge(reserved.holding, bytes);
        let busy = Err(NoMemory::Busy(accounts.largest_beside(reserved.holding)));
        // The work that it has waited for may still be freeing its memory.
        let is_early = verdict.is_err() && ticket.is_some() && bytes <= self.max();
        if is_early || verdict.is_ok() && !accounts.is_next(ticket) {
            verdict = busy;
        }
        match verdict {
            Ok(()) => {
                reserved.holding = Holding { consumer, bytes, unallocated: bytes };
                self.replace(accounts, &[], reserved.holding);
            }
            // Under the lock of the verdict, so that no release is missed.
            Err(busy @ NoMemory::Busy(_)) => {
                place.0 = Some((Arc::clone(self), accounts.enqueue(ticket, waker)));
                self.shortages.fetch_add(u64::from(ticket.is_none()), Relaxed);
                return Err(busy);
            }
            Err(NoMemory::TooLarge) => {
                drop(accounts);
                self.shortages.fetch_add(1, Relaxed);
            }
        }
        *place = QueuePlace::default();
        verdict.map(|()| reserved)
    }

    /// Reserves bytes for new work that does not wait. It overtakes no request in the queue.
    pub fn try_acquire(
        self: &Arc<Self>,
        consumer: Consumer,
        bytes: usize,
    ) -> Result<Reserved, NoMemory> {
        self.acquire(consumer, bytes, &mut QueuePlace::default(), Waker::noop())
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

    /// Queues work whose attempt has failed, and that has freed its memory. Such work cannot
    /// [acquire](WorkingMemory::acquire), because only another attempt shows its need. `waker` is
    /// woken when the shortage is over and no earlier request can go on.
    pub fn wait(self: &Arc<Self>, shortage: Shortage, place: &mut QueuePlace, waker: &Waker) {
        let mut accounts = self.accounts.lock();
        let first = accounts.first_ticket();
        let ticket = accounts.enqueue(place.ticket(), waker);
        accounts.defer(ticket, self.max().saturating_sub(shortage.0), place.is_waiting());
        place.0 = Some((Arc::clone(self), ticket));
        // The turn may pass on. Or it is this request's, if the memory came just after its attempt.
        if accounts.first_ticket() != first {
            wake_first(accounts);
        }
    }

    /// Counts bytes that exist already, whether they fit or not.
    pub fn force(self: &Arc<Self>, consumer: Consumer, bytes: usize) -> Reserved {
        let mut reserved = self.empty(consumer);
        reserved.force(bytes);
        reserved
    }

    /// A reservation without bytes, for running work that will grow it.
    pub fn empty(self: &Arc<Self>, consumer: Consumer) -> Reserved {
        Reserved {
            memory: Some(Arc::clone(self)),
            holding: Holding { consumer, ..Holding::default() },
        }
    }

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
        // A listing cannot wait, and one computation may reserve the whole budget.
        if own.consumer == Consumer::Listing {
            let listed = accounts.used_by(Consumer::Listing);
            let share = (self.max() / LISTING_PARTS).saturating_sub(listed);
            now = now.max(share.min(free.at_most));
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

    /// The number of requests in the queue.
    pub fn waiting(&self) -> usize {
        self.accounts.lock().waiting()
    }

    /// The bytes that one consumer has reserved.
    pub fn used_by(&self, consumer: Consumer) -> usize {
        self.accounts.lock().used_by(consumer)
    }

    /// Sets the function that returns freed memory to the system, and renews the measurement. The
    /// pool calls it before a refusal. Only the first call counts.
    pub fn set_reclaim(&self, reclaim: Box<dyn Fn() + Send + Sync>) {
        let _ = self.reclaim.set(reclaim);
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
    ///
    /// Call it regularly. It wakes the first request, because no release tells of deleted data.
    pub fn set_spare(&self, bytes: usize) {
        self.spare.store(bytes, Relaxed);
        let mut accounts = self.accounts.lock();
        accounts.tick();
        wake_first(accounts);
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

    /// Sets the function that measures the free memory of the process. Only the first call counts.
    pub fn set_gauge(&self, gauge: Box<dyn Fn() -> FreeMemory + Send + Sync>) {
        let _ = self.gauge.set(gauge);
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
        let free = gauge();
        match self.reclaim.get() {
            // Freed pages stay resident for some seconds, and must not cause a refusal.
            Some(reclaim) if free.at_most < needed => {
                reclaim();
                gauge()
            }
            _ => free,
        }
    }

    /// The bytes that work may take if it can neither wait nor begin again. It goes before all
    /// reservations that are not yet allocated.
    pub fn overdraft(&self) -> usize {
        self.measure().at_most
    }

    /// True if these bytes are within the [overdraft](WorkingMemory::overdraft).
    pub fn may_overdraw(&self, bytes: usize) -> bool {
        bytes <= self.measure_for(bytes).at_most
    }

    /// True if the process is near its limit, so that work which can stop should do so.
    pub fn is_short(&self) -> bool {
        !self.may_overdraw(self.short_bytes())
    }

    /// True if `added` bytes make the process [short](WorkingMemory::is_short). They join values
    /// that have piled up during an entry, and that took `before` bytes. Few cost no measurement.
    pub fn is_short_after(&self, before: usize, added: usize) -> bool {
        before >= PILE_STEP_BYTES
            && before % PILE_STEP_BYTES + added >= PILE_STEP_BYTES
            && !self.may_overdraw(self.short_bytes() + added)
    }

    fn short_bytes(&self) -> usize {
        SHORT_BYTES_MAX.min(self.max() / SHORT_PARTS)
    }

    /// The most bytes that were ever reserved at once.
    pub fn peak(&self) -> usize {
        self.accounts.lock().peak
    }

    /// The number of times that a request has found no free memory.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }

    /// Runs a computation of unknown size that is not small. `fits` gets the bytes that are
    /// reserved for it, and returns false if it needs more: first a share, then all that is free.
    /// After `Ok` its latest result is final.
    pub fn compute(self: &Arc<Self>, fits: &mut dyn FnMut(usize) -> bool) -> Result<(), Shortage> {
        let share = self.max() / SHARE_PARTS;
        let mut reserved = self.empty(Consumer::Read);
        let is_alone = self.grow_up_to(&mut reserved, share);
        let first = reserved.bytes();
        if first < share && !is_alone {
            return Err(self.shortage(share));
        }
        if fits(first) {
            return Ok(());
        }
        let is_alone = self.grow_up_to(&mut reserved, usize::MAX);
        let has_fitted = reserved.bytes() > first && fits(reserved.bytes());
        if has_fitted || is_alone { Ok(()) } else { Err(self.shortage(self.nearly_all())) }
    }

    /// Grows a reservation by as many of these bytes as fit now. True if it is alone.
    fn grow_up_to(&self, reserved: &mut Reserved, bytes_max: usize) -> bool {
        let free = self.measure_for(bytes_max);
        let (accounts, old) = (self.accounts.lock(), reserved.holding);
        let is_alone = self.is_alone(old.bytes);
        reserved.holding =
            old.with_unallocated(self.capacity(&accounts, old, free).now.min(bytes_max));
        self.replace(accounts, &[old], reserved.holding);
        is_alone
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
        let wanted = bytes.saturating_add(left_free).min(self.nearly_all());
        let mut reserved = self.empty(Consumer::Reply);
        let accounts = self.accounts.lock();
        if wanted > self.free() {
            return Err(self.shortage(wanted));
        }
        reserved.holding.bytes = bytes;
        self.replace(accounts, &[], reserved.holding);
        Ok(reserved)
    }

    fn shortage(&self, wanted: usize) -> Shortage {
        self.shortages.fetch_add(1, Relaxed);
        Shortage(wanted)
    }
}

impl Default for WorkingMemory {
    fn default() -> WorkingMemory {
        let (spare, accounts, used, shortages, gauge, reclaim) = Default::default();
        let [max, batch_replies_max] = [usize::MAX; 2].map(AtomicUsize::new);
        WorkingMemory { max, spare, accounts, used, shortages, batch_replies_max, gauge, reclaim }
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

impl QueuePlace {
    /// True if its request waits in the queue.
    pub fn is_waiting(&self) -> bool {
        self.0.is_some()
    }

    /// True if its request may make an attempt: it does not wait, or its turn has come.
    pub fn has_turn(&self) -> bool {
        let Some((memory, ticket)) = &self.0 else { return true };
        memory.accounts.lock().has_turn(*ticket)
    }

    fn ticket(&self) -> Option<u64> {
        self.0.as_ref().map(|(_, ticket)| *ticket)
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let Some((memory, ticket)) = &self.0 else { return };
        let (_own, next) = memory.accounts.lock().dequeue(*ticket);
        if let Some(next) = next {
            next.wake();
        }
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
                self.holding = new;
            }
            _ => self.set(new),
        }
        Ok(())
    }

    /// Adds bytes of apply, unless they make the process [short](WorkingMemory::is_short_after).
    #[inline]
    pub fn try_overdraw(&mut self, bytes: usize) -> bool {
        let fits = self.memory.as_ref().is_none_or(|it| !it.is_short_after(self.bytes(), bytes));
        if fits {
            self.force(bytes);
        }
        fits
    }

    /// The same bytes in the account of another consumer.
    pub fn passed_to(mut self, consumer: Consumer) -> Reserved {
        self.set(Holding { consumer, ..self.holding });
        self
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
        let (own, added) = (self.holding, mem::take(&mut other.holding));
        let sum = Holding {
            bytes: own.bytes + added.bytes,
            unallocated: own.unallocated + added.unallocated,
            ..own
        };
        match &other.memory {
            Some(memory) if added.bytes >= STEP_BYTES => {
                memory.replace(memory.accounts.lock(), &[own, added], sum);
                self.holding = sum;
            }
            _ => self.set(sum),
        }
    }

    #[inline]
    fn set(&mut self, new: Holding) {
        let old = mem::replace(&mut self.holding, new);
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
        let reserve = |bytes| memory.try_acquire(Consumer::Query, bytes);
        let mut first = memory.try_acquire(Consumer::Script, 5 * MB).unwrap();
        assert_eq!(reserve(4 * MB).err(), Some(NoMemory::Busy(Consumer::Script)));
        assert_eq!(first.try_grow(usize::MAX), Err(NoMemory::TooLarge));
        assert!(first.try_grow(3 * MB).is_ok() && reserve(1_000).is_ok());
        first.shrink(6 * MB);
        assert_eq!(memory.used_by(Consumer::Script), 2 * MB);
        drop(first);
        assert_eq!((memory.used(), memory.peak(), memory.shortages()), (0, 8 * MB, 2));
    }

    #[test]
    fn the_process_bounds_all_reservations_and_a_lone_one_may_exceed_the_budget() {
        let (memory, free) = (budget(), Arc::new(AtomicUsize::new(20 * MB)));
        let shown = Arc::clone(&free);
        memory.set_gauge(Box::new(move || FreeMemory::exactly(shown.load(Relaxed))));
        let refusal = |bytes| memory.try_acquire(Consumer::Query, bytes).err();
        assert_eq!([refusal(20 * MB), refusal(21 * MB)], [None, Some(NoMemory::TooLarge)]);

        free.store(5 * MB, Relaxed);
        let mut first = memory.try_acquire(Consumer::Script, 3 * MB).unwrap();
        let busy = Some(NoMemory::Busy(Consumer::Script));
        assert_eq!([refusal(2 * MB), refusal(3 * MB)], [None, busy]);
        // Allocated bytes count only once.
        free.store(2 * MB, Relaxed);
        first.set_unallocated(0);
        assert_eq!([refusal(2 * MB), refusal(3 * MB)], [None, busy]);
        assert_eq!(refusal(6 * MB), Some(NoMemory::TooLarge));
    }

    #[test]
    fn requests_wait_in_order_and_a_release_wakes_the_first() {
        struct Alarm(AtomicUsize);
        impl std::task::Wake for Alarm {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Relaxed);
            }
        }
        let memory = budget();
        let alarms = [(); 2].map(|()| Arc::new(Alarm(AtomicUsize::new(0))));
        let mut places = [(); 2].map(|()| QueuePlace::default());
        let mut acquire = |request: usize, bytes| {
            let waker = Waker::from(Arc::clone(&alarms[request]));
            memory.acquire(Consumer::Request, bytes, &mut places[request], &waker).ok()
        };
        let woken = || alarms.each_ref().map(|alarm| alarm.0.load(Relaxed) > 0);
        let held = memory.force(Consumer::Reply, 4 * MB);
        assert!(acquire(0, 6 * MB).is_none() && acquire(1, MB).is_none());
        assert!(memory.try_acquire(Consumer::Read, memory.small_bytes()).is_ok());
        drop(held);
        assert_eq!(woken(), [true, false]);
        let first = acquire(0, 6 * MB);
        assert!(first.is_some() && woken() == [true, true] && acquire(1, MB).is_some());
        assert_eq!(memory.waiting(), 0);
    }

    #[test]
    fn a_failed_attempt_holds_up_no_other_request_and_is_not_woken_by_its_own_release() {
        let (memory, waker) = (budget(), Waker::noop());
        let [mut large, mut medium] = [(); 2].map(|()| QueuePlace::default());
        let mut held = memory.force(Consumer::Reply, 6 * MB);
        memory.wait(Shortage(7 * MB), &mut large, waker);
        memory.wait(Shortage(4 * MB), &mut medium, waker);
        assert!(!large.has_turn() && !medium.has_turn());
        assert!(memory.try_acquire(Consumer::Read, MB).is_ok());
        held.resize(3 * MB);
        assert!(!large.has_turn() && medium.has_turn());
        memory.wait(Shortage(4 * MB), &mut medium, waker);
        drop(memory.force(Consumer::Read, MB));
        assert!(!medium.has_turn());
        memory.set_spare(0);
        assert!(medium.has_turn());
        drop(held);
        assert!(large.has_turn() && !medium.has_turn());
    }

    #[test]
    fn a_request_that_misses_its_turn_is_passed_until_it_comes_back() {
        let (memory, mut absent) = (budget(), QueuePlace::default());
        memory.wait(Shortage(MB), &mut absent, Waker::noop());
        assert!(memory.try_acquire(Consumer::Read, MB).is_err());
        (0..3).for_each(|_| memory.set_spare(0));
        assert!(memory.try_acquire(Consumer::Read, MB).is_ok());
        assert!(absent.has_turn() && memory.try_acquire(Consumer::Read, MB).is_err());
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
        let _other = memory.force(Consumer::Reply, 4 * MB);
        assert_eq!(run(3), (vec![1, 4], Ok(())));
        assert_eq!(run(5), (vec![1, 4], Err(Shortage(memory.nearly_all()))));
    }
}
