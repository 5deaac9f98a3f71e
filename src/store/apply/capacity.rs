//! The arithmetic of an entry's memory limit. `admission.rs` applies it to commands.

use nodesync_base::types::{MemoryLimit, Outcome, Rejected};

/// The copies that a transaction may hold however full the store is: workers must drain their
/// queues.
pub(crate) const COPIES_MIN: u64 = 16 << 20;

/// A leader may refuse the part of a long value already at the soft limit less this share, …
const FULL_MARGIN_PARTS: u64 = 16;

/// … or less this many bytes.
const FULL_MARGIN_MIN: u64 = 1 << 20;

/// A cache at the limit of a process evicts until a write of this many bytes fits.
const PROCESS_RESERVE: u64 = 1 << 20;

/// A memory limit, and the size of the data that counts against it.
///
/// Invariant: both come from the log and the replicated state, never from the process. So each
/// method has the same result on all replicas, and a change of one needs a new feature level.
#[derive(Clone, Copy)]
pub(crate) struct Capacity {
    limit: MemoryLimit,
    used: u64,
}

impl Capacity {
    #[inline]
    pub fn new(limit: MemoryLimit, used: u64) -> Capacity {
        Capacity { limit, used }
    }

    /// True if the data has reached the soft limit, so that commands which add data are refused.
    #[inline]
    pub fn is_full(self) -> bool {
        self.used >= self.limit.soft
    }

    fn below_hard_limit(self) -> u64 {
        self.limit.hard.saturating_sub(self.used)
    }

    fn below_process_limit(self) -> u64 {
        self.limit.process.saturating_sub(self.used)
    }

    /// A leader that can evict logs no soft limit.
    fn can_evict(self) -> bool {
        self.limit.soft == u64::MAX
    }

    /// The bytes that one write may add.
    pub fn free(self) -> u64 {
        self.limit.size_max().saturating_sub(self.used).min(self.limit.load_max())
    }

    /// The bytes that one write may take while it runs, including those that it adds.
    pub fn peak_max(self) -> u64 {
        if !self.limit.has_process() {
            return self.free();
        }
        // Only half, because other work may have taken memory since the measurement.
        self.free().max((self.below_process_limit() / 2).min(self.limit.load_max()))
    }

    /// True if one write may add this many bytes. Zero bytes fit even above the hard limit.
    pub fn fits(self, bytes: u64) -> bool {
        bytes <= self.free()
    }

    /// True if the process of each member has this many bytes free, or none was measured.
    pub fn fits_process(self, bytes: u64) -> bool {
        self.limit.process == self.limit.hard || bytes <= self.below_process_limit()
    }

    /// The bytes of stored values that one write or transaction may copy.
    pub fn copies_max(self) -> u64 {
        self.peak_max().max(self.copies_min())
    }

    /// The temporary memory that a write may take however full the store is.
    pub fn copies_min(self) -> u64 {
        // The hard limit stands in for a member whose measurement does not count.
        if self.limit.process == self.limit.hard {
            return COPIES_MIN;
        }
        // The margin of a small process holds only a part.
        self.below_process_limit().clamp(COPIES_MIN / 4, COPIES_MIN)
    }

    /// True if the leader has yet to evict keys, so that more memory will be free soon.
    pub fn is_eviction_behind(self) -> bool {
        // Eviction frees only the reserve. A write that needs more would wait in vain.
        self.can_evict()
            && (self.below_hard_limit() < self.limit.least_reserve()
                || self.below_process_limit() < PROCESS_RESERVE)
    }

    /// The outcome of a refused write, which names the limit that it has met.
    pub fn oom_outcome(self) -> Outcome {
        // If the largest permitted load would fit, only the limit on loads can have refused it.
        let any_load_fits = !self.is_full() && self.fits(self.limit.load_max());
        if self.limit.is_tiered() && any_load_fits {
            Rejected::TooMuchToLoad.into()
        } else if self.limit.process < self.limit.hard && !self.is_full() {
            Rejected::OutOfMemory.into()
        } else {
            self.limit.refusal().into()
        }
    }

    /// Judges a long value from another group before its first part is staged. Returns the free
    /// bytes below the soft limit, unless the value is refused.
    ///
    /// Transactions have `reserved` bytes, and other transfers have yet to bring `awaited` bytes.
    /// Those count too: values that cannot all fit would only starve each other.
    pub fn admit_staging(
        self,
        weight: u64,
        awaited: u64,
        reserved: u64,
        allows_oom: bool,
    ) -> Option<u64> {
        let incoming = awaited.saturating_add(weight);
        let free = self.limit.soft.saturating_sub(self.used.saturating_add(awaited));
        let is_admitted = if self.can_evict() {
            // The leader evicts while the parts come, so the present data does not count.
            incoming.saturating_add(reserved) <= self.limit.size_max()
        } else {
            // Like any write, the awaited bytes need their length again in the log. Otherwise all
            // transfers would wait for snapshots halfway, and might all time out.
            (allows_oom || free > awaited) && self.fits(incoming.saturating_add(awaited))
        };
        let margin = (self.limit.soft / FULL_MARGIN_PARTS).max(FULL_MARGIN_MIN);
        is_admitted.then_some(free.saturating_sub(margin))
    }

    /// The limit for the writes of a transaction that has staged this many bytes. They were
    /// admitted and are reserved, so they must not count again.
    pub fn limit_beside(self, staged: u64) -> MemoryLimit {
        let beside = |size: u64| size.max(self.used).saturating_add(staged);
        MemoryLimit {
            soft: self.limit.soft.saturating_add(staged),
            hard: beside(self.limit.hard),
            process: beside(self.limit.process),
            ..self.limit
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: MemoryLimit = MemoryLimit { soft: 100, hard: 150, ..MemoryLimit::NONE };

    #[test]
    fn a_write_may_pass_the_soft_limit_but_not_the_hard_one() {
        let capacity = Capacity::new(LIMIT, 99);
        assert!(!capacity.is_full() && capacity.fits(51) && !capacity.fits(52));
        assert!(Capacity::new(LIMIT, 100).is_full());
    }

    #[test]
    fn the_process_bounds_growth_and_permits_copies_above_the_hard_limit() {
        let capacity = |process| Capacity::new(MemoryLimit { process, ..LIMIT }, 90);
        assert_eq!((capacity(110).free(), capacity(110).peak_max()), (20, 20));
        assert_eq!((capacity(1_090).free(), capacity(1_090).peak_max()), (60, 500));
        assert_eq!(capacity(u64::MAX).peak_max(), 60);
    }

    #[test]
    fn a_full_process_permits_only_the_copies_that_its_margin_holds() {
        let copies_max = |process| Capacity::new(MemoryLimit { process, ..LIMIT }, 90).copies_max();
        assert_eq!([copies_max(90), copies_max(90 + (9 << 20))], [4 << 20, 9 << 20]);
        assert_eq!([copies_max(LIMIT.hard), copies_max(u64::MAX)], [COPIES_MIN; 2]);
    }

    #[test]
    fn a_cache_at_the_limit_of_a_process_retries_only_while_no_small_write_fits() {
        let limit = MemoryLimit { process: 8 << 20, ..MemoryLimit::new(u64::MAX, 1 << 30) };
        assert!(!Capacity::new(limit, 6 << 20).is_eviction_behind());
        assert!(Capacity::new(limit, (8 << 20) - 100).is_eviction_behind());
    }

    #[test]
    fn above_the_hard_limit_queues_drain_and_staged_values_are_published() {
        let capacity = Capacity::new(LIMIT, 200);
        assert!(capacity.fits(0) && !capacity.fits(1));
        assert_eq!(capacity.copies_max(), COPIES_MIN);
        assert_eq!(Capacity::new(capacity.limit_beside(30), 200).free(), 30);
    }
}
