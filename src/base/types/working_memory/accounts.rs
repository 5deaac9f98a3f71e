//! The state of the pool under its lock: who holds how much, and who waits.

use std::collections::VecDeque;
use std::task::Waker;

use super::consumer::Consumer;

/// Reservations count in whole steps of this size, so most growth touches no shared counter.
pub(super) const STEP_BYTES: usize = 64 << 10;

/// The size of one reservation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Holding {
    pub consumer: Consumer,
    pub bytes: usize,
    /// The part of `bytes` that a measurement of the process does not show yet.
    pub unallocated: usize,
}

impl Holding {
    /// The part that the pool counts.
    #[inline]
    pub fn counted(self) -> Holding {
        let in_steps = |bytes| bytes - bytes % STEP_BYTES;
        Holding { bytes: in_steps(self.bytes), unallocated: in_steps(self.unallocated), ..self }
    }
}

/// The sums of all reservations, and the queue.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    pub used: usize,
    pub unallocated: usize,
    pub peak: usize,
    by_consumer: [usize; Consumer::ALL.len()],
    /// The tickets of the waiting requests, in order of arrival.
    queue: VecDeque<(u64, Waker)>,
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

    /// True if no request waits before this one. A request without a ticket is the last.
    pub fn is_next(&self, ticket: Option<u64>) -> bool {
        self.queue.front().is_none_or(|(first, _)| Some(*first) == ticket)
    }

    /// Appends a request to the queue, or replaces the waker of one that waits already.
    pub fn enqueue(&mut self, ticket: Option<u64>, waker: &Waker) -> u64 {
        if let Some(ticket) = ticket {
            let position = self.position(ticket);
            self.queue[position].1.clone_from(waker);
            return ticket;
        }
        self.next_ticket += 1;
        self.queue.push_back((self.next_ticket, waker.clone()));
        self.next_ticket
    }

    /// Removes a request from the queue. Returns the waker of the request whose turn begins.
    pub fn dequeue(&mut self, ticket: u64) -> Option<Waker> {
        let position = self.position(ticket);
        self.queue.remove(position);
        self.first_waker().filter(|_| position == 0)
    }

    pub fn first_waker(&self) -> Option<Waker> {
        self.queue.front().map(|(_, waker)| waker.clone())
    }

    fn position(&self, ticket: u64) -> usize {
        let found = self.queue.binary_search_by_key(&ticket, |(ticket, _)| *ticket);
        found.expect("only its place removes a ticket")
    }
}
