//! Records when the latest log entries were appended, became durable and were committed on this
//! node. From these times SLOWLOG shows where a slow write has waited.
//!
//! The table is a lock-free ring, indexed by log index. Each entry costs three stores of a time.
//! The lock of the Raft replica (the *core*) guards two of them, and only the wal thread does the
//! third. A reader may find that a later entry has taken the slot; then it returns nothing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;
use nodesync_service::AwaitedEntry;

/// The number of slots in the ring. Far fewer entries are in progress at a time, because each has a
/// client waiting for it.
const RING_SLOTS: u64 = 1024;

/// The times of the latest entries.
pub struct Timeline {
    slots: Box<[EntryTimes]>,
    /// The last log index and the commit index, as of the latest step of the Raft core.
    last: AtomicU64,
    commit: AtomicU64,
}

/// The times of one entry in microseconds of this node's clock. A time before `appended` belongs to
/// an earlier entry.
#[derive(Default)]
struct EntryTimes {
    index: AtomicU64,
    appended: AtomicU64,
    durable: AtomicU64,
    committed: AtomicU64,
}

/// The time that a client's write has spent in each stage. The rest of its time is `apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageTimes {
    /// Until the entry was in this node's log. On a follower, that includes the round trip to the
    /// leader.
    pub queue: Duration,
    /// Until the entry was on this node's disk, or until it was committed, if that was earlier.
    pub log: Duration,
    /// From the end of `log` until the entry was committed.
    pub quorum: Duration,
}

impl Default for Timeline {
    fn default() -> Timeline {
        let slots = (0..RING_SLOTS).map(|_| EntryTimes::default()).collect();
        Timeline { slots, last: AtomicU64::new(0), commit: AtomicU64::new(0) }
    }
}

impl Timeline {
    /// Records that the log ends at `last` and is committed up to `commit`. Called under the core's
    /// lock. If `commit` has advanced, returns the time from that entry's append to its commit.
    pub fn note_log(&self, now: Now, last: Index, commit: Index) -> Option<Duration> {
        let before = self.last.load(Ordering::Relaxed);
        if last != before {
            self.last.store(last, Ordering::Relaxed);
            for index in newest(before + 1, last) {
                let slot = self.slot(index);
                slot.appended.store(now.0, Ordering::Relaxed);
                slot.index.store(index, Ordering::Release);
            }
        }
        let before = self.commit.load(Ordering::Relaxed);
        if commit <= before {
            return None;
        }
        self.commit.store(commit, Ordering::Relaxed);
        for index in newest(before + 1, commit) {
            self.slot(index).committed.store(now.0, Ordering::Relaxed);
        }
        let slot = self.slot(commit);
        let is_known = slot.index.load(Ordering::Relaxed) == commit;
        is_known.then(|| now.since(Now(slot.appended.load(Ordering::Relaxed))))
    }

    /// Records that the entries from `first` to `last` are on the disk. Called by the wal thread.
    pub fn note_durable(&self, now: Now, first: Index, last: Index) {
        for index in newest(first, last) {
            self.slot(index).durable.store(now.0, Ordering::Relaxed);
        }
    }

    /// The stages of a committed write, by the entry that its client has waited for. `None` if a
    /// later entry has taken its slot.
    pub fn stops(&self, awaited: AwaitedEntry) -> Option<StageTimes> {
        let slot = self.slot(awaited.entry);
        if slot.index.load(Ordering::Acquire) != awaited.entry {
            return None;
        }
        let time = |at: &AtomicU64| at.load(Ordering::Relaxed);
        let (appended, committed) = (time(&slot.appended), time(&slot.committed));
        if committed < appended {
            return None;
        }
        let durable = time(&slot.durable);
        let logged = if durable < appended { committed } else { durable.min(committed) };
        Some(StageTimes {
            queue: Now(appended).since(awaited.since),
            log: Now(logged).since(Now(appended)),
            quorum: Now(committed).since(Now(logged)),
        })
    }

    fn slot(&self, index: Index) -> &EntryTimes {
        &self.slots[(index % RING_SLOTS) as usize]
    }
}

/// The latest entries of `first..=last`, at most as many as the ring has slots.
fn newest(first: Index, last: Index) -> std::ops::RangeInclusive<Index> {
    first.max((last + 1).saturating_sub(RING_SLOTS))..=last
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The microseconds in each of the three stages, for a write in `entry` that began at 100.
    fn stops(timeline: &Timeline, entry: Index) -> Option<[u128; 3]> {
        let stops = timeline.stops(AwaitedEntry { entry, since: Now(100) })?;
        Some([stops.queue, stops.log, stops.quorum].map(|time| time.as_micros()))
    }

    #[test]
    fn a_write_has_waited_for_log_disk_and_majority() {
        let timeline = Timeline::default();
        timeline.note_log(Now(50), 3, 3);
        assert_eq!(timeline.note_log(Now(110), 7, 3), None);
        assert_eq!(stops(&timeline, 7), None, "it is not committed");
        timeline.note_durable(Now(150), 4, 7);
        assert_eq!(timeline.note_log(Now(180), 8, 7), Some(Duration::from_micros(70)));
        assert_eq!(stops(&timeline, 7), Some([10, 40, 30]));
        // The other nodes were faster than this node's disk.
        assert_eq!(timeline.note_log(Now(200), 8, 8), Some(Duration::from_micros(20)));
        assert_eq!(stops(&timeline, 8), Some([80, 20, 0]));
        timeline.note_durable(Now(900), 8, 8);
        assert_eq!(stops(&timeline, 8), Some([80, 20, 0]));
    }

    #[test]
    fn an_entry_loses_its_place_to_a_later_one() {
        let timeline = Timeline::default();
        timeline.note_log(Now(110), 5, 5);
        // A snapshot may move the log far ahead.
        timeline.note_log(Now(120), u64::MAX / 2, 5);
        assert_eq!(stops(&timeline, 5), None);
        assert_eq!(stops(&timeline, u64::MAX / 2), None, "not committed: the time is of another");
        timeline.note_log(Now(130), u64::MAX / 2, u64::MAX / 2);
        assert_eq!(stops(&timeline, u64::MAX / 2), Some([20, 10, 0]));
    }
}
