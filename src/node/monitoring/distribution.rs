//! A copy of a latency histogram, for the charts of the live status page.
//!
//! Percentiles cannot be added or subtracted, but the counts of buckets can. So a node reports its
//! buckets, and the page finds the percentile of any interval and of all nodes together.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The durations of one kind of work since the start of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    /// The number of durations. With `latency-tracking no`, the buckets of commands hold fewer.
    pub count: u64,
    /// The sum of the durations in microseconds.
    pub micros: u64,
    /// The upper end in microseconds and the count of each bucket that is not empty, ascending.
    pub buckets: Arc<[(u64, u64)]>,
}

impl Distribution {
    /// The buckets whose counts differ from `earlier`, each with the difference. After CONFIG
    /// RESETSTAT, differences are negative.
    pub fn changes_since(&self, earlier: &Distribution) -> Vec<(u64, i64)> {
        let counts = self.buckets.iter().map(|&(end, count)| (end, count as i64));
        let mut changes: BTreeMap<u64, i64> = counts.collect();
        for &(end, count) in earlier.buckets.iter() {
            *changes.entry(end).or_default() -= count as i64;
        }
        changes.into_iter().filter(|(_, change)| *change != 0).collect()
    }
}
