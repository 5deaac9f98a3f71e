//! The figures of INFO and of the live page that cannot be computed on demand, because they need
//! regular samples: the memory peak, the replication lag, the size of the data directory, and an
//! hour of history for charts.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Index, NodeId, Term};
use parking_lot::Mutex;

use super::distribution::Distribution;

/// The number of recent samples that a node keeps, one a second: five minutes.
const RECENT_MAX: usize = 300;

/// The time between two older samples. A chart of an hour cannot show more.
const OLDER_STEP: Duration = Duration::from_secs(10);

/// The number of older samples. With the recent samples they cover an hour.
const OLDER_MAX: usize = 330;

/// The sampled figures.
#[derive(Debug)]
pub struct Samples {
    /// The highest use of memory so far.
    pub memory_peak: MemoryPeak,
    /// How far the store is behind the leader's log, as a time.
    pub lag: LagWatch,
    /// The size of the data directory, measured every second.
    pub dir_bytes: AtomicU64,
    /// The size of the data directory's volume; 0 if the system does not report it.
    pub volume_bytes: AtomicU64,
    /// The time of the latest snapshot in seconds since 1970. As in Redis, it begins as the start
    /// time.
    pub saved_at: AtomicU64,
    /// The samples of the last hour, for a newly opened live page.
    pub history: History,
}

impl Samples {
    /// The figures of a node that starts now.
    pub fn new(now: Instant) -> Samples {
        Samples {
            memory_peak: MemoryPeak::default(),
            lag: LagWatch::new(now),
            dir_bytes: AtomicU64::default(),
            volume_bytes: AtomicU64::default(),
            saved_at: AtomicU64::new(wall_micros() / 1_000_000),
            history: History::default(),
        }
    }

    /// Notes that a snapshot has just become durable.
    pub fn note_snapshot(&self) {
        self.saved_at.store(wall_micros() / 1_000_000, Ordering::Relaxed);
    }
}

/// The samples of a node's last hour.
#[derive(Debug, Default)]
pub struct History(Mutex<SampleRings>);

#[derive(Debug, Default)]
struct SampleRings {
    older: VecDeque<ChartSample>,
    recent: VecDeque<ChartSample>,
}

/// One sample of the figures for the charts. `sync` has the durations of the log's disk syncs, and
/// `quorum` the times from an entry's append to its commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChartSample {
    pub at: Instant,
    pub commands: Distribution,
    pub sync: Distribution,
    pub quorum: Distribution,
    pub keys: u64,
    pub memory_bytes: u64,
    /// The number of groups in the cluster. With it, the page notices that a sum lacks a group.
    pub groups_known: usize,
    pub last: Index,
    pub applied: Index,
    pub term: Term,
    pub leader: Option<NodeId>,
}

impl History {
    /// Adds a sample, if the last sample is at least a second old.
    pub fn note(&self, now: Instant, moment: impl FnOnce() -> ChartSample) {
        let SampleRings { older, recent } = &mut *self.0.lock();
        let second = Duration::from_secs(1);
        if recent.back().is_some_and(|last| now.saturating_duration_since(last.at) < second) {
            return;
        }
        // Samples hold totals since the start, so thinning them out loses no counted work.
        if recent.len() == RECENT_MAX
            && let Some(aged) = recent.pop_front()
            && older.back().is_none_or(|last| last.at + OLDER_STEP <= aged.at)
        {
            if older.len() == OLDER_MAX {
                older.pop_front();
            }
            older.push_back(aged);
        }
        recent.push_back(moment());
    }

    /// The samples of this age or younger, the oldest first.
    pub fn latest(&self, now: Instant, age: Duration) -> Vec<ChartSample> {
        let is_wanted = |moment: &&ChartSample| now.saturating_duration_since(moment.at) <= age;
        let SampleRings { older, recent } = &*self.0.lock();
        older.iter().chain(recent).filter(is_wanted).cloned().collect()
    }
}

/// The highest memory use so far.
#[derive(Debug, Default)]
pub struct MemoryPeak(AtomicU64);

impl MemoryPeak {
    /// Records the current memory use. Returns the peak.
    pub fn note(&self, bytes: u64) -> u64 {
        self.0.fetch_max(bytes, Ordering::Relaxed).max(bytes)
    }
}

/// Measures the replication lag as a time. A mark is the end of the leader's log at one moment. The
/// lag is the time until this node has applied the mark; then the next mark is set.
#[derive(Debug)]
pub struct LagWatch(Mutex<LagMark>);

#[derive(Clone, Copy, Debug)]
struct LagMark {
    index: Index,
    set: Instant,
    /// The time that the previous mark took.
    took: Duration,
}

impl LagWatch {
    /// Begins to measure at `now`.
    pub fn new(now: Instant) -> LagWatch {
        LagWatch(Mutex::new(LagMark { index: 0, set: now, took: Duration::ZERO }))
    }

    /// Takes a sample: the node has applied entries up to `applied`, and the leader's log ends at
    /// `last`. Returns the lag, exact to the time between two samples.
    pub fn note(&self, now: Instant, applied: Index, last: Index) -> Duration {
        let mut mark = self.0.lock();
        let age = now.saturating_duration_since(mark.set);
        if applied >= mark.index {
            *mark = LagMark { index: last, set: now, took: age };
        }
        // If the node falls further behind, show that before it reaches the mark.
        if applied >= last { Duration::ZERO } else { age.max(mark.took) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_has_an_hour_whose_last_minutes_have_a_moment_a_second() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let history = History::default();
        for tenth in 0..40_000 {
            let at = at(tenth * 100);
            let (last, term, leader) = (tenth, 1, None);
            history.note(at, || ChartSample {
                at,
                commands: Distribution::default(),
                sync: Distribution::default(),
                quorum: Distribution::default(),
                keys: 0,
                memory_bytes: 0,
                groups_known: 1,
                last,
                applied: last,
                term,
                leader,
            });
        }
        let latest = |seconds| -> Vec<Index> {
            let moments = history.latest(at(4_000_000), Duration::from_secs(seconds));
            moments.iter().map(|moment| moment.last).collect()
        };
        let seconds = (400..3700).step_by(10).chain(3700..4000);
        assert_eq!(latest(u64::MAX), seconds.map(|second| second * 10).collect::<Vec<_>>());
        assert_eq!(latest(2), [39_980, 39_990]);
    }

    #[test]
    fn the_lag_is_the_time_until_an_entry_is_applied() {
        let begin = Instant::now();
        let watch = LagWatch::new(begin);
        let at = |ms| begin + Duration::from_millis(ms);
        // The time, the entries that are applied and in the leader's log, and the lag.
        for (ms, applied, last, lag) in [
            (50, 0, 10, 50),
            (100, 10, 10, 0),
            // Nothing is applied for a while.
            (150, 10, 20, 50),
            (200, 10, 30, 50),
            (400, 10, 40, 250),
            // Steadily 250 ms behind.
            (450, 20, 50, 300),
            (500, 40, 60, 300),
        ] {
            let found = watch.note(at(ms), applied, last);
            assert_eq!(found, Duration::from_millis(lag), "at {ms} ms");
        }
    }
}
