//! Measurements of round trips, syncs and pauses, from which [`timeouts`](super::timeouts) follow.
//!
//! | measurement | source | estimate |
//! |---|---|---|
//! | round trip | a heartbeat echoes the time of the peer's latest one | the recent minimum |
//! | sync | the own disk jobs; heartbeats carry those of the peers | the latest, or a fresh peak |
//! | pause | late heartbeats of a peer, and late alarms of this node | a peak that decays |

use std::time::Duration;

use nodesync_base::clock::Now;

use crate::replica::Timing;

/// A longer silence is an outage, and no timeout grows to cover it.
pub(in crate::replica) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// No timeout grows to cover a longer sync.
const SYNC_MAX: Duration = Duration::from_secs(4);

/// No timeout grows to cover a longer round trip.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// An estimate of the round trip covers the samples of two such windows.
const WINDOW: Duration = Duration::from_millis(500);

/// The longest of some durations. It halves with each half-life.
#[derive(Clone, Copy, Debug, Default)]
struct Peak<const HALF_LIFE_SECONDS: u64> {
    value: Duration,
    since: Now,
}

/// Pauses may come many seconds apart, so their peak decays slowly.
type Pauses = Peak<30>;

impl<const HALF_LIFE_SECONDS: u64> Peak<HALF_LIFE_SECONDS> {
    pub fn at(self, now: Now) -> Duration {
        let age = now.0.saturating_sub(self.since.0);
        let half_life = HALF_LIFE_SECONDS * 1_000_000;
        let micros = self.value.as_micros() as u64 >> (age / half_life).min(63);
        // Linear within a half-life: floats could give another simulation on another machine.
        Duration::from_micros(micros - micros * (age % half_life) / (2 * half_life))
    }

    fn note(&mut self, now: Now, value: Duration) {
        if value > self.at(now) {
            *self = Peak { value, since: now };
        }
    }
}

/// The round trip of a link. It is a minimum, so a pause at either end does not count as distance.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundTrip {
    /// The least samples of the former and the present window.
    least: Option<(Duration, Duration)>,
    window_ends: Now,
}

impl RoundTrip {
    /// The estimate; zero before the first sample.
    pub fn get(self) -> Duration {
        self.least.map_or(Duration::ZERO, |(former, present)| former.min(present))
    }

    /// Takes in a sample.
    pub fn note(&mut self, now: Now, sample: Duration) {
        let sample = sample.min(ROUND_TRIP_MAX);
        let (former, present) = self.least.unwrap_or((sample, sample));
        if now < self.window_ends {
            self.least = Some((former, present.min(sample)));
        } else {
            self.least = Some((present, sample));
            self.window_ends = now + WINDOW;
        }
    }
}

/// The measurements of a peer.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct PeerLatency {
    round_trip: RoundTrip,
    pauses: Pauses,
    /// Its latest timing, and the arrival. An older program sends none.
    timing: Option<(Timing, Now)>,
    /// The arrival of the latest heartbeat of its present process.
    heard_at: Option<Now>,
}

impl PeerLatency {
    /// The duration of its syncs.
    pub fn sync(&self) -> Option<Duration> {
        self.timing.map(|(it, _)| Duration::from_micros(it.sync_micros.into()).min(SYNC_MAX))
    }

    /// Its round trip to a majority.
    pub fn quorum_round_trip(&self) -> Option<Duration> {
        self.timing.map(|(it, _)| Duration::from_micros(it.quorum_round_trip_micros.into()))
    }

    pub fn round_trip(&self) -> Duration {
        self.round_trip.get()
    }

    /// Its longest recent pause.
    pub fn pause(&self, now: Now) -> Duration {
        self.pauses.at(now)
    }

    /// The [`Timing::echo`] for a heartbeat to this peer.
    pub fn echo(&self, now: Now) -> u64 {
        // As in NTP, the time for which the echo has waited here is no part of the round trip.
        let recent = self.timing.filter(|(_, at)| now.since(*at) < WINDOW);
        recent.map_or(0, |(timing, at)| (Now(timing.sent) + now.since(at)).0)
    }

    /// Takes in a heartbeat that was due `interval` after the former one. Returns its delay, unless
    /// that is too long for a pause.
    pub fn measure(
        &mut self,
        now: Now,
        timing: Option<Timing>,
        interval: Duration,
    ) -> Option<Duration> {
        if let Some(timing) = timing {
            self.timing = Some((timing, now));
            // An echo from the future is for an earlier process, whose clock began earlier.
            if (1..=now.0).contains(&timing.echo) {
                self.round_trip.note(now, now.since(Now(timing.echo)));
            }
        }
        let due = self.heard_at.replace(now).unwrap_or(now) + interval;
        if now <= due || now.since(due) >= PAUSE_MAX {
            return None;
        }
        self.pauses.note(now, now.since(due));
        Some(now.since(due))
    }

    /// Notes that its process has ended. The silence until the next one is no pause.
    pub fn forget_process(&mut self) {
        self.timing = None;
        self.heard_at = None;
    }
}

/// The measurements that belong to no single peer.
///
/// Invariant: no sync counts as longer than `SYNC_MAX`, and no pause as longer than `PAUSE_MAX`.
#[derive(Debug, Default)]
pub(in crate::replica) struct OwnLatency {
    pauses: Pauses,
    leader_pauses: Pauses,
    latest_sync: Duration,
    /// Disks that stall together do not recover at the very same moment.
    syncs: Peak<1>,
    /// The beginning of the sync under way.
    syncing_since: Option<Now>,
    /// A running node raises its next alarm by then.
    alarm_due: Option<Now>,
}

impl OwnLatency {
    /// Notes the beginning of a sync, unless one is under way.
    pub fn begin_sync(&mut self, now: Now) {
        self.syncing_since.get_or_insert(now);
    }

    /// Notes the end of the sync under way.
    pub fn end_sync(&mut self, now: Now) {
        let Some(since) = self.syncing_since.take() else { return };
        self.latest_sync = now.since(since).min(SYNC_MAX);
        self.syncs.note(now, self.latest_sync);
    }

    /// The duration of the finished syncs.
    fn finished_sync(&self, now: Now) -> Duration {
        self.latest_sync.max(self.syncs.at(now))
    }

    /// The duration of this node's syncs. The one under way counts too, so that the timeouts grow
    /// during the first slow sync already. A wait for disk space is no sync.
    pub fn sync(&self, now: Now, disk_is_full: bool) -> Duration {
        let since = self.syncing_since.filter(|_| !disk_is_full).unwrap_or(now);
        now.since(since).min(SYNC_MAX).max(self.finished_sync(now))
    }

    /// The duration of a peer's syncs. If it reports none, its disk is taken to be like ours.
    pub fn sync_of(&self, now: Now, peer: &PeerLatency) -> Duration {
        peer.sync().unwrap_or_else(|| self.finished_sync(now))
    }

    /// This node's longest recent pause.
    pub fn pause(&self, now: Now) -> Duration {
        self.pauses.at(now)
    }

    /// The longest recent pause that a leader has survived. A successor would get the load that has
    /// caused it.
    pub fn leader_pause(&self, now: Now) -> Duration {
        self.leader_pauses.at(now)
    }

    pub fn note_leader_pause(&mut self, now: Now, pause: Duration) {
        debug_assert!(pause < PAUSE_MAX);
        self.leader_pauses.note(now, pause);
    }

    /// Notes the moment by which a running node raises its next alarm.
    pub fn expect_alarm(&mut self, at: Now) {
        self.alarm_due = Some(at);
    }

    /// At an alarm: the time for which this node has stood still, if that exceeds `tolerance`.
    pub fn measure_pause(&mut self, now: Now, tolerance: Duration) -> Option<Duration> {
        let pause = now.since(self.alarm_due?);
        if pause <= tolerance {
            return None;
        }
        self.alarm_due = Some(now);
        if pause < PAUSE_MAX {
            self.pauses.note(now, pause);
        }
        // The sync may have ended long ago, while its report waited to be read.
        self.syncing_since = self.syncing_since.map(|since| now.min(since + pause));
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_peak_halves_with_each_half_life_and_ignores_shorter_samples() {
        let mut peak = Peak::<1>::default();
        peak.note(Now(0), 800 * MS);
        peak.note(Now(1), 700 * MS);
        let seen = [0, 500, 1_000, 3_000, u32::MAX].map(|ms| peak.at(Now(0) + ms * MS).as_millis());
        assert_eq!(seen, [800, 600, 400, 100, 0]);
    }

    #[test]
    fn a_round_trip_rises_only_if_the_longer_samples_last() {
        let mut round_trip = RoundTrip::default();
        let samples = [(0, 10), (2_000, 900), (2_001, 10), (2_500, 80), (3_000, 90), (3_001, 5)];
        let seen = samples.map(|(at, sample)| {
            round_trip.note(Now(0) + at * MS, sample * MS);
            round_trip.get().as_millis()
        });
        assert_eq!(seen, [10, 10, 10, 10, 80, 5]);
    }
}
