//! Reservations for work that learns its size only by an attempt: computations and their replies.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::WorkingMemory;
use super::accounts::Holding;
use super::consumer::Consumer;
use super::queue::Shortage;
use super::reserved::Reserved;

/// A computation that is not small first tries the budget divided by this.
const SHARE_PARTS: usize = 8;

impl WorkingMemory {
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
        reserved.hold(old.with_unallocated(self.capacity(&accounts, old, free).now.min(bytes_max)));
        self.replace(accounts, &[old], reserved.holding);
        is_alone
    }

    /// Reserves bytes that stay until a client has read them. A request that `may_wait` leaves over
    /// half of the budget free, unless it is alone. By default the unread replies then stay below
    /// `--max-client-memory`, so no client is closed for them.
    pub fn admit(
        self: &Arc<Self>,
        consumer: Consumer,
        bytes: usize,
        may_wait: bool,
    ) -> Result<Reserved, Shortage> {
        if bytes <= self.small_bytes() {
            return Ok(Reserved::default());
        }
        let left_free = if may_wait { self.max() / 16 * 9 } else { 0 };
        let wanted = bytes.saturating_add(left_free).min(self.nearly_all());
        let mut reserved = self.empty(consumer);
        let accounts = self.accounts.lock();
        if wanted > self.max().saturating_sub(accounts.used) {
            return Err(self.shortage(wanted));
        }
        reserved.hold(Holding { bytes, ..reserved.holding });
        self.replace(accounts, &[], reserved.holding);
        Ok(reserved)
    }

    /// [Admits](WorkingMemory::admit) the bytes of a request that `may_wait`. Those of any other
    /// request are forced, for work that must not be refused in the end.
    pub fn admit_or_force(
        self: &Arc<Self>,
        consumer: Consumer,
        bytes: usize,
        may_wait: bool,
    ) -> Result<Reserved, Shortage> {
        if may_wait { self.admit(consumer, bytes, true) } else { Ok(self.force(consumer, bytes)) }
    }

    fn shortage(&self, wanted: usize) -> Shortage {
        self.shortages.fetch_add(1, Relaxed);
        Shortage(wanted)
    }
}
