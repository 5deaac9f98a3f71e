//! The coordinator of a transaction across Raft groups holds commands, outcomes and values of
//! unknown size. This file reserves them in the node's *working memory* (its budget for requests
//! and replies), for one *attempt* to commit the transaction. An attempt may *run* its commands
//! several times. An attempt that gets no memory ends and frees all that it holds, so two attempts
//! never wait for each other.

use std::sync::Arc;

use nodesync_base::types::{
    Consumer, NoMemory, Outcome, REQUEST_COPIES, Reserved, Shortage, WorkingMemory,
};
use nodesync_commands::Headroom;

/// The reservation for the commands, outcomes and values that an attempt holds. It keeps the
/// pool's first refusal, because the attempt can end only after its run.
pub struct AttemptReservation {
    pool: Arc<WorkingMemory>,
    bytes: usize,
    /// The part of `bytes` that the connections have reserved with their requests.
    prepaid: usize,
    reserved: Reserved,
    refusal: Option<NoMemory>,
    shortage: Option<Shortage>,
}

impl AttemptReservation {
    pub(super) fn new(pool: &Arc<WorkingMemory>) -> AttemptReservation {
        let reserved = pool.empty(Consumer::Transaction);
        AttemptReservation {
            pool: Arc::clone(pool),
            bytes: 0,
            prepaid: 0,
            reserved,
            refusal: None,
            shortage: None,
        }
    }

    /// Notes the length of the clients' requests.
    pub fn set_request_bytes(&mut self, len: usize) {
        self.prepaid = REQUEST_COPIES * len;
    }

    /// The reason why the attempt must end, if it has one.
    pub fn refusal(&self) -> Option<NoMemory> {
        self.refusal
    }

    /// Ends the attempt after this run, so that its requests go again one by one.
    pub fn give_up(&mut self) {
        self.refusal.get_or_insert(NoMemory::Busy(Consumer::Transaction));
    }

    /// Ends the attempt after this run, because other requests hold the memory.
    pub fn wait_for(&mut self, shortage: Shortage) {
        self.give_up();
        // The reservations of the attempt's own requests outlast the attempt.
        let wanted = shortage.0.min(self.pool.nearly_all().saturating_sub(self.prepaid));
        let others = self.pool.used().saturating_sub(self.reserved.bytes());
        let is_over = others.saturating_add(wanted) <= self.pool.max();
        self.shortage = (!is_over).then_some(Shortage(wanted));
    }

    /// Ends the attempt after this run, because it needs `bytes` more, which other requests hold.
    pub fn lack(&mut self, bytes: usize) {
        self.wait_for(Shortage::after_attempt(&self.pool, self.reserved.bytes() + bytes));
    }

    /// The shortage that the next attempt must wait out. `None` if no release would end it.
    pub fn shortage(&self) -> Option<Shortage> {
        self.shortage
    }

    /// The working memory that the attempt holds.
    pub fn reserved_bytes(&self) -> usize {
        self.reserved.bytes()
    }

    /// Reserves more bytes. False if the attempt must end instead.
    pub(super) fn add(&mut self, bytes: usize) -> bool {
        let more = (self.bytes + bytes).saturating_sub(self.prepaid + self.reserved.bytes());
        if self.refusal.is_none() {
            match self.reserved.try_grow(more) {
                Err(NoMemory::Busy(_)) => self.lack(more),
                grown => self.refusal = grown.err(),
            }
        }
        // The caller has allocated these bytes, or does so at once.
        self.reserved.set_unallocated(0);
        if self.refusal.is_none() {
            self.bytes += bytes;
        }
        self.refusal.is_none()
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.reserved.resize(self.bytes.saturating_sub(self.prepaid));
    }

    /// True if this many more bytes fit. Otherwise the attempt must end.
    pub(super) fn admits(&mut self, bytes: usize) -> bool {
        let fits = self.add(bytes);
        if fits {
            self.remove(bytes);
        }
        fits
    }

    /// Runs a command whose result has an unknown size: first with the headroom of a small request,
    /// then with all free memory. A command that exceeds its headroom changes nothing.
    pub(super) fn compute(&mut self, run: &mut dyn FnMut(Headroom) -> Outcome) -> Outcome {
        let outcome = run(Headroom(self.pool.small_bytes() as u64));
        if outcome != Outcome::OUT_OF_MEMORY {
            return outcome;
        }
        let available = self.reserved.available();
        let bytes = available.now.min(self.pool.max());
        let computing = self.pool.force(Consumer::Transaction, bytes);
        // A command counts its result once, and the attempt then copies it.
        let outcome = run(Headroom(bytes.min(available.in_process / 2) as u64));
        drop(computing);
        let may_fit_later = bytes < available.alone.min(self.pool.nearly_all());
        if outcome == Outcome::OUT_OF_MEMORY && may_fit_later {
            self.lack(bytes);
        }
        outcome
    }
}
