//! The wait for memory, in order of arrival.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use super::accounts::Holding;
use super::consumer::Consumer;
use super::reserved::Reserved;
use super::{NoMemory, WorkingMemory, wake_first};

/// A request's place in the queue of [`WorkingMemory::acquire`]. The default is not in the queue.
///
/// The first place holds up all others. So leave or drop it as soon as its request ends, times out
/// or begins to wait for something else.
#[derive(Debug, Default)]
pub struct QueuePlace(Option<(Arc<WorkingMemory>, u64)>);

/// Other requests hold the memory. Another attempt makes sense once this many bytes are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage(pub usize);

impl Shortage {
    /// The shortage of an attempt for which this many bytes were too few. The next one gets
    /// noticeably more, which keeps the attempts few.
    pub fn after_attempt(memory: &WorkingMemory, bytes: usize) -> Shortage {
        Shortage(bytes.saturating_add(memory.negligible_bytes()).min(memory.nearly_all()))
    }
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
            place.leave();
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
                reserved.hold(Holding { consumer, bytes, unallocated: bytes });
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
        place.leave();
        verdict.map(|()| reserved)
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

    /// Wakes the first request. Call it regularly, because no release tells of memory that the
    /// process has regained, or of a request that misses its turn.
    pub fn tick(&self) {
        let mut accounts = self.accounts.lock();
        accounts.tick();
        wake_first(accounts);
    }

    /// The number of requests in the queue.
    pub fn waiting(&self) -> usize {
        self.accounts.lock().waiting()
    }
}

impl QueuePlace {
    /// Leaves the queue, if its request waits there. The turn passes to the next request.
    pub fn leave(&mut self) {
        let Some((memory, ticket)) = self.0.take() else { return };
        let (_own, next) = memory.accounts.lock().dequeue(ticket);
        if let Some(next) = next {
            next.wake();
        }
    }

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
        self.leave();
    }
}
