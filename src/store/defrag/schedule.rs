//! Decides when a cycle of defragmentation begins.
//!
//! Resident memory above the counted memory is only a hint: buffers, stacks and the allocator's
//! rounding add to it too. A cycle finds out. After one without a gain the node rests, so that such
//! looks take a bounded share of its time.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;

/// A difference matters from the data divided by this on, …
const NOTABLE_PART: u64 = 16;

/// … and from this many bytes on.
const NOTABLE_BYTES_MIN: u64 = 4 << 20;

/// The rest after a cycle without a gain is this many times its work: after many deletions, …
const REST_FACTOR_SHRUNK: u32 = 5;

/// … near the limit, …
const REST_FACTOR_NEAR_LIMIT: u32 = 20;

/// … and otherwise.
const REST_FACTOR: u32 = 100;

/// The shortest rest. Without a reason to hurry, each cycle without a gain doubles it, …
const REST_MIN: Duration = Duration::from_millis(250);

/// … up to this many times.
const DOUBLINGS_MAX: u32 = 8;

/// The memory of a node at one time, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct HeapUse {
    /// The resident memory of the process.
    pub resident: u64,
    /// The memory that the process may use.
    pub limit: u64,
    /// All memory that the node counts.
    pub used: u64,
    /// The part of it that is the store.
    pub data: u64,
}

impl HeapUse {
    /// True above three quarters of the limit, where cycles come sooner and work harder.
    pub fn is_near_limit(&self) -> bool {
        self.resident > self.limit / 4 * 3
    }

    fn notable_bytes(&self) -> u64 {
        (self.data / NOTABLE_PART).max(NOTABLE_BYTES_MIN)
    }
}

/// What the latest cycle has found. The default lets the first one begin at once.
#[derive(Debug, Default)]
pub struct DefragSchedule {
    /// The most data since that cycle began.
    data_peak: u64,
    /// The applied index when it began.
    applied: Index,
    ended_at: Now,
    /// The time that its steps took.
    work: Duration,
    /// The number of cycles since the latest one with a gain.
    fruitless_cycles: u32,
}

impl DefragSchedule {
    /// True if a cycle begins now. Call it regularly while none runs.
    pub fn begin_if_due(&mut self, now: Now, heap: HeapUse, applied: Index) -> bool {
        self.data_peak = self.data_peak.max(heap.data);
        let may_be_fragmented = heap.resident >= heap.used + heap.notable_bytes();
        // Tiering frees values without an entry.
        let has_shrunk = self.data_peak - heap.data >= heap.notable_bytes();
        let rest = if has_shrunk {
            self.work * REST_FACTOR_SHRUNK
        } else if heap.is_near_limit() {
            REST_MIN.max(self.work * REST_FACTOR_NEAR_LIMIT)
        } else {
            let doubled = REST_MIN * (1 << self.fruitless_cycles.min(DOUBLINGS_MAX));
            doubled.max(self.work * REST_FACTOR)
        };
        let has_changed = has_shrunk || applied != self.applied;
        let is_promising = self.fruitless_cycles == 0 || has_changed && now >= self.ended_at + rest;
        let is_due = may_be_fragmented && is_promising;
        if is_due {
            (self.data_peak, self.applied) = (heap.data, applied);
        }
        is_due
    }

    /// Notes the end of a cycle whose steps have taken the time `work`.
    pub fn end_cycle(&mut self, now: Now, work: Duration, has_gained: bool) {
        (self.ended_at, self.work) = (now, work);
        self.fruitless_cycles = if has_gained { 0 } else { self.fruitless_cycles + 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const WORK: Duration = Duration::from_millis(10);

    fn heap(data_mb: u64, resident_mb: u64) -> HeapUse {
        let data = data_mb * MIB;
        HeapUse { resident: resident_mb * MIB, limit: 256 * MIB, used: data, data }
    }

    /// The number of cycles without a gain in ten minutes. `applied` gives the index of each tick.
    fn cycles(heap: HeapUse, applied: impl Fn(u64) -> Index) -> usize {
        let mut schedule = DefragSchedule::default();
        let runs_cycle = |tick: &u64| {
            let now = Now::default() + Duration::from_millis(100 * tick);
            let is_due = schedule.begin_if_due(now, heap, applied(*tick));
            if is_due {
                schedule.end_cycle(now, WORK, false);
            }
            is_due
        };
        (0..6_000).filter(runs_cycle).count()
    }

    #[test]
    fn cycles_without_a_gain_become_rare_unless_the_limit_is_near() {
        assert_eq!(cycles(heap(100, 104), |tick| tick), 0, "nothing is wasted");
        assert_eq!(cycles(heap(100, 150), |_| 7), 1, "nothing is written");
        assert_eq!(cycles(heap(100, 150), |tick| tick), 16);
        assert_eq!(cycles(heap(100, 200), |tick| tick), 2_000);
    }

    #[test]
    fn deletions_and_gains_end_a_long_rest() {
        let (mut schedule, start) = (DefragSchedule::default(), Now::default());
        (0..20).for_each(|_| schedule.end_cycle(start, WORK, false));
        let later = start + Duration::from_millis(100);
        assert!(!schedule.begin_if_due(later, heap(100, 150), 1));
        assert!(schedule.begin_if_due(later, heap(90, 150), 2));
        schedule.end_cycle(later, WORK, true);
        assert!(schedule.begin_if_due(later, heap(90, 120), 2));
    }
}
