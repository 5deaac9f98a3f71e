//! Latency histograms for the stages of a strong write (one that goes through the Raft log), so
//! that `/metrics` and the live page can show where writes spend their time.
//!
//! | stage | from | to |
//! |---|---|---|
//! | queue | the replica decides to write a record | the wal thread takes it |
//! | sync | the wal thread begins to write | the disk has synced |
//! | quorum | the leader appends an entry | it is committed |
//! | apply | the apply thread takes committed entries | the store has them |
//!
//! A stage is measured once for each batch, not for each write in it. If several entries are
//! committed together, the last entry is measured.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::distribution::Distribution;

/// The buckets: up to 1 µs, 2 µs, 4 µs … 71 minutes. The last one also takes longer times.
const BUCKETS: usize = 33;

/// The buckets that Prometheus gets: up to 16 s.
const CUMULATED_BUCKETS: usize = 25;

/// One histogram for each stage.
#[derive(Default)]
pub struct Stages {
    pub queue: StageHistogram,
    pub sync: StageHistogram,
    pub quorum: StageHistogram,
    pub apply: StageHistogram,
}

/// A lock-free histogram of a stage's durations, with buckets at powers of two.
pub struct StageHistogram {
    buckets: [AtomicU64; BUCKETS],
    sum_micros: AtomicU64,
}

impl Default for StageHistogram {
    fn default() -> StageHistogram {
        StageHistogram {
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            sum_micros: AtomicU64::new(0),
        }
    }
}

impl Stages {
    /// The four stages with their names.
    pub fn all(&self) -> [(&'static str, &StageHistogram); 4] {
        let Stages { queue, sync, quorum, apply } = self;
        [("queue", queue), ("sync", sync), ("quorum", quorum), ("apply", apply)]
    }
}

impl StageHistogram {
    /// Records one duration.
    pub fn note(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bucket = micros.max(1).next_power_of_two().trailing_zeros() as usize;
        self.buckets[bucket.min(BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// The number of durations, and their sum in microseconds.
    pub fn totals(&self) -> (u64, u64) {
        let count = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum();
        (count, self.sum_micros.load(Ordering::Relaxed))
    }

    /// A copy of the histogram.
    pub fn distribution(&self) -> Distribution {
        let counts = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed));
        let used = counts.enumerate().filter(|(_, count)| *count > 0);
        let buckets: Arc<[_]> = used.map(|(power, count)| (1 << power, count)).collect();
        // Count the copy: other threads may have added times meanwhile.
        let count = buckets.iter().map(|(_, count)| count).sum();
        Distribution { count, micros: self.sum_micros.load(Ordering::Relaxed), buckets }
    }

    /// For each bucket, its upper end in microseconds and the number of durations up to that end.
    pub fn cumulated(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let mut below = 0;
        self.buckets[..CUMULATED_BUCKETS].iter().enumerate().map(move |(power, bucket)| {
            below += bucket.load(Ordering::Relaxed);
            (1 << power, below)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_powers_of_two() {
        let times = StageHistogram::default();
        for micros in [0, 1, 2, 3, 4, 1_000, 100_000_000] {
            times.note(Duration::from_micros(micros));
        }
        assert_eq!(times.totals(), (7, 100_001_010));
        let up_to = |limit: u64| times.cumulated().find(|(end, _)| *end == limit).unwrap().1;
        assert_eq!([1, 2, 4, 512, 1024, 1 << 24].map(up_to), [2, 3, 5, 5, 6, 6]);
        let buckets = [(1, 2), (2, 1), (4, 2), (1024, 1), (1 << 27, 1)].into();
        assert_eq!(times.distribution(), Distribution { count: 7, micros: 100_001_010, buckets });
    }
}
