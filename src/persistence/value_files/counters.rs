//! Counts the reads of cold values. All accesses are relaxed: no other memory depends on them.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

/// The buckets of the histogram from one power of two to the next.
const STEPS: usize = 8;

/// The reads from the value files of a node.
#[derive(Debug, Default)]
pub struct ReadCounters {
    /// Their number.
    pub reads: AtomicU64,
    /// Their bytes on disk.
    pub bytes: AtomicU64,
    /// Their total time in microseconds.
    pub micros: AtomicU64,
    /// The reads that held up other clients. Each is a bug.
    pub blocking_reads: AtomicU64,
    /// The memory of the cold pages that commands have loaded, and that are still there.
    pub loaded_page_bytes: AtomicI64,
    /// The length of the latest snapshot's value files.
    pub value_file_bytes: AtomicU64,
    latencies: [[AtomicU64; STEPS]; 32],
}

impl ReadCounters {
    pub(super) fn count(&self, bytes: usize, took: Duration) {
        let micros = took.as_micros().clamp(1, u32::MAX.into()) as u64;
        self.reads.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
        let power = micros.ilog2() as usize;
        let step = ((micros * STEPS as u64) >> power) as usize - STEPS;
        self.latencies[power][step].fetch_add(1, Relaxed);
    }

    /// The time within which this share of the reads has ended, up to an eighth too high.
    pub fn percentile_micros(&self, percent: u64) -> u64 {
        let buckets = self.latencies.as_flattened();
        let all: u64 = buckets.iter().map(|bucket| bucket.load(Relaxed)).sum();
        let mut seen = 0;
        for (at, bucket) in buckets.iter().enumerate() {
            seen += bucket.load(Relaxed);
            if seen > 0 && seen * 100 >= all * percent {
                return (((STEPS + at % STEPS + 1) as u64) << (at / STEPS)) / STEPS as u64;
            }
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_at_most_an_eighth_too_high() {
        let counters = ReadCounters::default();
        assert_eq!(counters.percentile_micros(50), 0);
        (1..=1_000).for_each(|micros| counters.count(1, Duration::from_micros(micros)));
        assert_eq!([1, 50, 99].map(|it| counters.percentile_micros(it)), [11, 512, 1_024]);
    }
}
