//! The events that INFO counts, and the work that makes a snapshot due.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Counts events since the process started.
///
/// No counter is in a snapshot, and no result depends on one. So all accesses are relaxed.
#[derive(Debug, Default)]
pub struct Counters {
    changes: AtomicU64,
    expired: AtomicU64,
    expired_fields: AtomicU64,
    evicted: AtomicU64,
    late: AtomicU64,
    work: AtomicU64,
}

impl Counters {
    /// The number of writes to keys. A command that leaves a key as it is does not count.
    pub fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    #[inline]
    pub(crate) fn count_change(&self) {
        // Only the writer counts changes, so it needs no locked instruction.
        self.changes.store(self.changes() + 1, Relaxed);
    }

    /// The number of keys that were removed because they had expired.
    pub fn expired(&self) -> u64 {
        self.expired.load(Relaxed)
    }

    pub(crate) fn count_expired(&self, count: u64) {
        self.expired.fetch_add(count, Relaxed);
    }

    /// The number of hash fields that were removed because they had expired.
    pub fn expired_fields(&self) -> u64 {
        self.expired_fields.load(Relaxed)
    }

    pub(crate) fn count_expired_fields(&self, count: u64) {
        self.expired_fields.fetch_add(count, Relaxed);
    }

    /// The number of evicted keys.
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Relaxed)
    }

    pub(crate) fn count_evicted(&self, count: u64) {
        self.evicted.fetch_add(count, Relaxed);
    }

    /// The number of eventual writes that were refused because their keys had no record and the
    /// floor had passed their versions. A second copy of a write whose tombstone is purged counts.
    pub fn late(&self) -> u64 {
        self.late.load(Relaxed)
    }

    pub(crate) fn count_late(&self, count: u64) {
        self.late.fetch_add(count, Relaxed);
    }

    /// Returns and resets the work of short writes that compute much, such as BITOP or FLUSHALL. A
    /// restart would repeat that work. The unit is that of [`nodesync_commands::Cost::work`].
    pub fn take_work(&self) -> u64 {
        match self.work.load(Relaxed) {
            0 => 0,
            _ => self.work.swap(0, Relaxed),
        }
    }

    pub(crate) fn count_work(&self, work: u64) {
        // Nearly every change of a collection has none, and should not pay for an atomic addition.
        if work > 0 {
            self.work.fetch_add(work, Relaxed);
        }
    }
}

/// The reads of this node's clients since it has had cold values.
#[derive(Debug, Default)]
pub struct ReadCounts {
    /// Those that were served from memory.
    pub hits: AtomicU64,
    /// Those that have waited for the disk.
    pub misses: AtomicU64,
}

impl ReadCounts {
    /// Counts commands.
    pub fn add(&self, hits: usize, misses: usize) {
        for (counter, count) in [(&self.hits, hits), (&self.misses, misses)] {
            if count > 0 {
                counter.fetch_add(count as u64, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_taken_once() {
        let counters = Counters::default();
        counters.count_work(2);
        counters.count_work(3);
        assert_eq!(counters.take_work(), 5);
        assert_eq!(counters.take_work(), 0);
    }
}
