//! The part of the node's [`WorkingMemory`] that a round of scripts holds.
//!
//! The need of a script is unknown until it ends, so its reservation grows while it runs. A script
//! that finds no free memory is interrupted, and gives everything back before it waits.
//!
//! The budget is a plan. A round that is not small also measures the [`FreeMemory`] of the process:
//! it may take what is certainly free, and never takes what certainly is not.

use std::sync::Arc;

use nodesync_base::types::{FreeMemory, REQUEST_COPIES, Reserved, WorkingMemory};

/// A round always gets this much, and reserves nothing for it. One round runs at a time.
pub(super) const SMALL_BYTES: usize = 2 << 20;

/// The memory divided by this is left for the allocator's gaps, which Lua does not count.
const GAP_PARTS: usize = 8;

/// The process is measured again when the need has changed by this much.
const MEASURE_STEP_BYTES: usize = 256 << 10;

/// The reservation of a round.
#[derive(Default)]
pub(super) struct RoundMemory {
    /// `None` while the round is small.
    pub reserved: Option<Reserved>,
    /// The bytes that the request of the current job holds. The job must not wait for them.
    pub request_bytes: usize,
    /// The bytes that the round needed at the latest look, …
    needed: usize,
    /// … the most that it could have had, …
    pub granted: usize,
    /// … and the bytes that other requests held.
    held_by_others: usize,
    /// The round's first measurement, …
    first: Option<FreeMemory>,
    /// … its latest one, …
    pub latest: FreeMemory,
    /// … and its need at that time.
    measured_need: usize,
}

impl RoundMemory {
    /// Takes a measurement from the time when the round has `needed` bytes.
    pub fn note(&mut self, free: FreeMemory, needed: usize) {
        // The round may have allocated those bytes already.
        let at_most = free.at_most.saturating_add(needed);
        self.first.get_or_insert(FreeMemory { at_most, ..free });
        (self.latest, self.measured_need) = (free, needed);
    }

    /// Sets the reservation to `needed` bytes. If they do not fit, it keeps its size.
    pub fn resize(&mut self, memory: &Arc<WorkingMemory>, needed: usize) {
        if needed.max(self.measured_need) > SMALL_BYTES
            && needed.abs_diff(self.measured_need) >= MEASURE_STEP_BYTES
        {
            self.note(memory.measure(), needed);
        }
        let own = self.reserved.as_ref().map_or(0, Reserved::bytes);
        self.held_by_others = memory.used().saturating_sub(own + self.request_bytes);
        // The round counts the request's copy in the log itself.
        let taken = self.held_by_others + self.request_bytes - self.request_bytes / REQUEST_COPIES;
        let budget = without_gaps(memory.max()).saturating_add(memory.spare());
        let mut free = budget.saturating_sub(taken);
        if let Some(first) = self.first {
            let certain = without_gaps(first.at_least).saturating_sub(self.held_by_others);
            // Other threads may have taken memory since the first measurement.
            let left = match self.latest.at_most {
                0 => 0,
                bytes => self.measured_need.saturating_add(bytes),
            };
            free = free.max(certain).min(without_gaps(first.at_most)).min(left);
        }
        (self.needed, self.granted) = (needed, free.max(own).max(SMALL_BYTES));
        if needed <= SMALL_BYTES {
            self.reserved = None;
        } else if needed <= self.granted {
            self.reserved.get_or_insert_with(|| memory.count(0)).resize(needed);
        }
    }

    /// True if the latest size did not fit.
    pub fn is_refused(&self) -> bool {
        self.needed > self.granted
    }

    /// The further bytes that fitted at the latest look.
    pub fn headroom(&self) -> usize {
        self.granted.saturating_sub(self.needed)
    }

    /// After a shortage: another run makes sense once other requests hold at most this many bytes.
    /// `None` if the round was alone. Halving keeps the runs of a script few.
    pub fn retry_at(&self, memory: &WorkingMemory) -> Option<usize> {
        let negligible = memory.negligible_bytes();
        (self.held_by_others > negligible).then_some(negligible.max(self.held_by_others / 2))
    }
}

fn without_gaps(bytes: usize) -> usize {
    bytes - bytes / GAP_PARTS
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn the_measured_memory_overrules_the_budget_where_it_is_certain() {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(80 * MB);
        let exactly = |mb| FreeMemory::exactly(mb * MB);
        let at_least = |mb| FreeMemory { at_least: mb * MB, ..FreeMemory::default() };
        let granted = |first, latest| {
            let mut round = RoundMemory::default();
            round.note(first, 0);
            round.note(latest, 10 * MB);
            round.resize(&memory, 10 * MB);
            round.granted / MB
        };
        assert_eq!(granted(at_least(16), at_least(0)), 70);
        assert_eq!(granted(at_least(160), at_least(150)), 140);
        assert_eq!(granted(exactly(16), exactly(6)), 14);
        assert_eq!(granted(exactly(160), exactly(5)), 15);
        assert_eq!(granted(exactly(160), exactly(0)), SMALL_BYTES / MB);
        let mut measured_late = RoundMemory::default();
        measured_late.note(exactly(24), 40 * MB);
        measured_late.resize(&memory, 40 * MB);
        assert!(!measured_late.is_refused());
        drop(measured_late);
        let _other = memory.count(40 * MB);
        assert_eq!(granted(exactly(160), exactly(150)), 100);
    }
}
