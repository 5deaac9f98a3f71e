//! Counts the eventual writes in all overlays, so that readers can skip empty overlays.

use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_base::types::Index;

/// The number of records in all overlays.
///
/// Invariant: the count is never below the number of records that a reader can find. A record is
/// added under the lock of its slot, and subtracted after it has gone.
#[derive(Default)]
pub(crate) struct OverlayCount {
    records: AtomicU64,
    /// The sizes that are published with this index include each eventual write that has left the
    /// overlay, or has come too late to enter it.
    drained_by: AtomicU64,
}

impl OverlayCount {
    #[inline]
    pub fn get(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    /// Counts a new record. Its slot must still be locked.
    pub fn add_one(&self) {
        self.records.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes a write that entries up to `index` have superseded before it reached the overlay.
    pub fn note_superseded(&self, index: Index) {
        self.drained_by.fetch_max(index, Ordering::Relaxed);
    }

    /// Subtracts the records that the entry `index` has removed.
    pub fn subtract(&self, count: u64, index: Index) {
        // Only the writer gets here, and no thread knows a higher index.
        self.drained_by.store(index, Ordering::Relaxed);
        // Pairs with the acquire in `drained_by`.
        let before = self.records.fetch_sub(count, Ordering::Release);
        debug_assert!(before >= count, "each record was counted before it could be removed");
    }

    /// The index from which the published sizes include all eventual writes that this node has
    /// answered. `None` while an overlay holds one.
    pub fn drained_by(&self) -> Option<Index> {
        let is_empty = self.records.load(Ordering::Acquire) == 0;
        is_empty.then(|| self.drained_by.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overlay_is_drained_by_the_entry_that_takes_its_last_write() {
        let count = OverlayCount::default();
        count.add_one();
        count.add_one();
        count.subtract(1, 4);
        assert_eq!(count.drained_by(), None);
        count.subtract(1, 6);
        count.note_superseded(5);
        assert_eq!(count.drained_by(), Some(6));
    }
}
