//! The state of the pool under its lock: who holds how much, and who waits.

use std::collections::VecDeque;
use std::task::Waker;

use super::consumer::Consumer;

/// Reservations count in whole steps of this size, so most growth touches no shared counter.
pub(super) const STEP_BYTES: usize = 64 << 10;

/// Later requests pass one that has not used its turn for this many ticks. Its thread may run a
/// long script, or wait for a client that does not read.
const MISSED_TICKS_MAX: u32 = 2;

/// The size of one reservation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Holding {
    pub consumer: Consumer,
    pub bytes: usize,
    /// The part of `bytes` that a measurement of the process does not show yet.
    pub unallocated: usize,
}

impl Holding {
    /// This holding with further bytes that are not allocated yet.
    #[inline]
    pub fn with_unallocated(self, bytes: usize) -> Holding {
        let unallocated = self.unallocated.saturating_add(bytes);
        Holding { bytes: self.bytes.saturating_add(bytes), unallocated, ..self }
    }

    /// The part that the pool counts.
    #[inline]
    pub fn counted(self) -> Holding {
        let in_steps = |bytes| bytes - bytes % STEP_BYTES;
        Holding { bytes: in_steps(self.bytes), unallocated: in_steps(self.unallocated), ..self }
    }
}

/// A request in the queue.
#[derive(Debug)]
struct Waiter {
    ticket: u64,
    waker: Waker,
    /// Later requests pass it while more than this many bytes are reserved.
    used_max: usize,
    /// The reserved bytes after an attempt that failed in its turn. The next one needs fewer.
    failed_at: Option<usize>,
    missed_ticks: u32,
}

/// The sums of all reservations, and the queue.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    pub used: usize,
    pub unallocated: usize,
    pub peak: usize,
    by_consumer: [usize; Consumer::ALL.len()],
    /// In order of arrival.
    queue: VecDeque<Waiter>,
    next_ticket: u64,
}

impl Accounts {
    pub fn add(&mut self, holding: Holding) {
        let Holding { consumer, bytes, unallocated } = holding.counted();
        self.used += bytes;
        self.unallocated += unallocated;
        self.by_consumer[consumer as usize] += bytes;
        self.peak = self.peak.max(self.used);
    }

    pub fn remove(&mut self, holding: Holding) {
        let Holding { consumer, bytes, unallocated } = holding.counted();
        self.used -= bytes;
        self.unallocated -= unallocated;
        self.by_consumer[consumer as usize] -= bytes;
    }

    pub fn used_by(&self, consumer: Consumer) -> usize {
        self.by_consumer[consumer as usize]
    }

    /// The consumer that holds most, apart from one reservation.
    pub fn largest_beside(&self, own: Holding) -> Consumer {
        let own_bytes = |consumer| if consumer == own.consumer { own.counted().bytes } else { 0 };
        let largest = Consumer::ALL.into_iter().max_by_key(|&it| self.used_by(it) - own_bytes(it));
        largest.expect("there are consumers")
    }

    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// The oldest request whose shortage is over, and that answers its wake-ups.
    fn first(&self) -> Option<&Waiter> {
        self.queue.iter().find(|it| self.used <= it.used_max && it.missed_ticks <= MISSED_TICKS_MAX)
    }

    pub fn first_ticket(&self) -> Option<u64> {
        self.first().map(|waiter| waiter.ticket)
    }

    /// The first request, unless its next attempt would fail like its latest one.
    fn ready(&self) -> Option<&Waiter> {
        self.first().filter(|waiter| waiter.failed_at.is_none_or(|used| self.used < used))
    }

    pub fn has_turn(&mut self, ticket: u64) -> bool {
        let position = self.position(ticket);
        self.queue[position].missed_ticks = 0;
        self.ready().is_some_and(|waiter| waiter.ticket == ticket)
    }

    pub fn first_waker(&self) -> Option<Waker> {
        self.ready().map(|waiter| waiter.waker.clone())
    }

    /// True if no request waits before this one. A request without a ticket is the last.
    pub fn is_next(&self, ticket: Option<u64>) -> bool {
        self.first_ticket().is_none_or(|first| Some(first) == ticket)
    }

    /// Appends a request to the queue, or replaces the waker of one that waits already.
    pub fn enqueue(&mut self, ticket: Option<u64>, waker: &Waker) -> u64 {
        if let Some(ticket) = ticket {
            let position = self.position(ticket);
            self.queue[position].waker.clone_from(waker);
            self.queue[position].missed_ticks = 0;
            return ticket;
        }
        self.next_ticket += 1;
        let (ticket, waker) = (self.next_ticket, waker.clone());
        self.queue.push_back(Waiter {
            ticket,
            waker,
            used_max: usize::MAX,
            failed_at: None,
            missed_ticks: 0,
        });
        ticket
    }

    /// Lets later requests pass this one until at most `used_max` bytes are reserved. After a
    /// repeated failure it also needs a release, or its own attempts would wake it for ever.
    pub fn defer(&mut self, ticket: u64, used_max: usize, is_repeated: bool) {
        let position = self.position(ticket);
        self.queue[position].used_max = used_max;
        self.queue[position].failed_at = is_repeated.then_some(self.used);
    }

    /// Allows each request another attempt, because the process may have more memory by now.
    pub fn tick(&mut self) {
        if let Some(position) = self.first_ticket().map(|ticket| self.position(ticket)) {
            self.queue[position].missed_ticks += 1;
        }
        self.queue.iter_mut().for_each(|waiter| waiter.failed_at = None);
    }

    /// Removes a request from the queue. Returns its waker, and that of the request whose turn
    /// begins. Drop both outside the lock: a waker may own a reservation.
    pub fn dequeue(&mut self, ticket: u64) -> (Waker, Option<Waker>) {
        let was_first = self.first_ticket() == Some(ticket);
        let removed = self.queue.remove(self.position(ticket)).expect("it has a position");
        (removed.waker, self.first_waker().filter(|_| was_first))
    }

    fn position(&self, ticket: u64) -> usize {
        let found = self.queue.binary_search_by_key(&ticket, |waiter| waiter.ticket);
        found.expect("only its place removes a ticket")
    }
}
