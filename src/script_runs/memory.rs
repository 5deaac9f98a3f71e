//! Scripts share the node's [`WorkingMemory`], the pool for all requests, with other clients. This
//! file keeps the reservation of one *round* (a batch of scripts) in that pool.
//!
//! A script's need is unknown until it ends, so the reservation grows while the script runs. Lua's
//! allocator cannot ask the pool before each block, so the round keeps the pool's latest answer as
//! a bound. A script that exceeds the bound is interrupted, and frees all its memory before it
//! waits.

use std::sync::Arc;

use nodesync_base::types::{Consumer, Reserved, Shortage, WorkingMemory};

/// A round always gets this much, and reserves nothing for it. Each interpreter has one round.
pub(super) const SMALL_BYTES: usize = 2 << 20;

/// The pool is asked again when the need has changed by this much.
const READING_STEP_BYTES: usize = 256 << 10;

/// The bytes that a round may use without asking the pool again, and its reservation.
#[derive(Default)]
pub(super) struct RoundReservation {
    /// `None` while the round is small.
    pub reserved: Option<Reserved>,
    /// The bytes that the client's request for the running script holds. The script must not wait
    /// for them.
    pub request_bytes: usize,
    /// The bytes that the round has last asked for.
    needed: usize,
    /// The most bytes that the round could have had then.
    pub granted: usize,
    /// The bytes that were reserved outside the round then, including `request_bytes`.
    held_by_others: usize,
    reading: Option<PoolReading>,
}

/// The pool's answer to the question how far a round can grow.
#[derive(Clone, Copy)]
struct PoolReading {
    /// The reservation of the round at that time.
    own: usize,
    /// The most that the round could hold if it were alone.
    capacity: usize,
    /// The capacity at the round's first reading. Later readings are too high: the round reserves
    /// for copies that it makes only at its end.
    first_capacity: usize,
    /// The longest block that the allocator can provide.
    block: usize,
}

impl RoundReservation {
    /// Asks the pool how far the round can grow.
    pub fn read_pool(&mut self, memory: &WorkingMemory) {
        let own = self.own();
        let available =
            self.reserved.as_ref().map_or_else(|| memory.available(), Reserved::available);
        let capacity = own.saturating_add(available.alone);
        let first_capacity = self.reading.map_or(capacity, |reading| reading.first_capacity);
        self.reading = Some(PoolReading { own, capacity, first_capacity, block: available.block });
    }

    /// Sets the reservation to `needed` bytes. If they do not fit, the reservation keeps its size.
    pub fn resize(&mut self, memory: &Arc<WorkingMemory>, needed: usize) {
        self.needed = needed;
        let own_at_reading = self.reading.map_or(0, |reading| reading.own);
        if needed.max(own_at_reading) > SMALL_BYTES
            && needed.abs_diff(own_at_reading) >= READING_STEP_BYTES
        {
            // The interpreter may have allocated its grant already, which must not count twice.
            if self.reading.is_some() {
                self.hold_if_granted(memory);
            }
            self.read_pool(memory);
        }
        let own = self.own();
        self.held_by_others = memory.used().saturating_sub(own);
        let capacity = match self.reading {
            Some(reading) => reading.capacity.min(reading.first_capacity),
            // A short script costs no measurement.
            None => memory.max_with_spare(),
        };
        self.granted = capacity.saturating_sub(self.held_by_others).max(own).max(SMALL_BYTES);
        self.hold_if_granted(memory);
    }

    fn hold_if_granted(&mut self, memory: &Arc<WorkingMemory>) {
        if self.needed <= SMALL_BYTES {
            self.reserved = None;
        } else if !self.is_refused() {
            self.reserved.get_or_insert_with(|| memory.empty(Consumer::Script)).resize(self.needed);
        }
    }

    fn own(&self) -> usize {
        self.reserved.as_ref().map_or(0, Reserved::bytes)
    }

    /// The longest block that could be allocated at the latest reading of the pool.
    pub fn block(&self) -> usize {
        self.reading.map_or(usize::MAX, |reading| reading.block)
    }

    /// True if the latest size did not fit.
    pub fn is_refused(&self) -> bool {
        self.needed > self.granted
    }

    /// The further bytes that fitted beside the latest size.
    pub fn headroom(&self) -> usize {
        self.granted.saturating_sub(self.needed)
    }

    /// The shortage that a refused round must wait out. `None` if other requests hold too little to
    /// be worth a wait. `attempt_bytes` belong to the round's transaction across groups, and are
    /// freed with the round.
    pub fn shortage(&self, memory: &WorkingMemory, attempt_bytes: usize) -> Option<Shortage> {
        let others = self.held_by_others.saturating_sub(self.request_bytes + attempt_bytes);
        let negligible = memory.negligible_bytes();
        // Wait until the others have halved their use, so that the script needs few runs.
        let used_max = self.request_bytes + negligible.max(others / 2);
        (others > negligible).then(|| Shortage(memory.max().saturating_sub(used_max)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use nodesync_base::types::FreeMemory;

    use super::*;

    const MB: usize = 1 << 20;

    /// A budget of 80 MB, and the free megabytes of its process.
    fn pool(free_mb: usize) -> (Arc<WorkingMemory>, Arc<AtomicUsize>) {
        let (memory, free) = (Arc::<WorkingMemory>::default(), Arc::new(AtomicUsize::new(free_mb)));
        let measured = Arc::clone(&free);
        memory.set_max(80 * MB);
        memory.set_gauge(Box::new(move || FreeMemory::exactly(measured.load(Relaxed) * MB)));
        (memory, free)
    }

    #[test]
    fn a_round_gets_the_free_memory_once_although_its_copies_come_later() {
        let ((memory, free), mut round) = (pool(160), RoundReservation::default());
        round.resize(&memory, 100 * MB);
        assert_eq!((round.granted, memory.used()), (160 * MB, 100 * MB));
        free.store(135, Relaxed);
        round.resize(&memory, 170 * MB);
        assert!(round.is_refused() && round.shortage(&memory, 0).is_none());
        // The data has grown meanwhile.
        free.store(5, Relaxed);
        round.resize(&memory, 110 * MB);
        assert_eq!(round.granted, 115 * MB);
    }

    #[test]
    fn a_first_block_that_fits_only_the_budget_is_refused() {
        let ((memory, _), mut round) = (pool(20), RoundReservation::default());
        round.resize(&memory, 0);
        round.resize(&memory, 40 * MB);
        assert!(round.is_refused() && memory.used() == 0);
    }

    #[test]
    fn a_round_waits_for_other_requests_and_not_for_its_own() {
        let ((memory, _), mut round) = (pool(20), RoundReservation::default());
        let _held = memory.force(Consumer::Request, 40 * MB);
        round.resize(&memory, 30 * MB);
        assert!(round.is_refused());
        assert_eq!(round.shortage(&memory, 0), Some(Shortage(60 * MB)));
        round.request_bytes = 40 * MB;
        assert_eq!(round.shortage(&memory, 0), None);
    }
}
