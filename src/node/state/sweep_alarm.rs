//! Wakes the sweep thread (`workers/sweep.rs`), which deletes expired keys, ahead of its schedule.
//!
//! That thread sleeps until the earliest expiry that it knows. A write may set an earlier one, so
//! the apply thread compares the two after it has applied entries. A requested change of the
//! members also wakes the thread, which proposes it.

use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam_channel::Sender;
use nodesync_store::Store;

/// Wakes the sweep thread when a key will expire earlier than the thread expects.
pub struct SweepAlarm {
    sooner: Sender<()>,
    /// The earliest expiry of a key when the thread went to sleep, in milliseconds since 1970.
    earliest: AtomicU64,
}

impl SweepAlarm {
    /// Creates the alarm. The thread sleeps on the other end of `sooner`, which holds one wake-up.
    pub fn new(sooner: Sender<()>) -> SweepAlarm {
        SweepAlarm { sooner, earliest: AtomicU64::new(0) }
    }

    /// Wakes the thread if applied entries have set an earlier expiry. Relaxed is enough: a missed
    /// wake-up costs a tenth of a second.
    pub fn applied(&self, store: &Store) {
        let earliest = store.due.earliest().map_or(u64::MAX, |deadline| deadline.0);
        if earliest < self.earliest.load(Ordering::Relaxed) {
            self.earliest.store(earliest, Ordering::Relaxed);
            self.wake();
        }
    }

    /// Wakes the thread.
    pub fn wake(&self) {
        // If the queue is full, a wake-up is pending already.
        let _ = self.sooner.try_send(());
    }

    /// Records the earliest expiry. The thread calls it before it sleeps.
    pub fn rests(&self, store: &Store) {
        let earliest = store.due.earliest().map_or(u64::MAX, |deadline| deadline.0);
        self.earliest.store(earliest, Ordering::Relaxed);
    }
}
