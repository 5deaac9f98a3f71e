//! Measurements of round trips, syncs and pauses, from which [`timeouts`](super::timeouts) follow.
//!
//! | measurement | source | estimate |
//! |---|---|---|
//! | round trip | a heartbeat echoes the time of the peer's latest one | the recent minimum |
//! | sync | the own disk jobs; heartbeats carry those of the peers | the latest, or a fresh peak |
//! | pause | late heartbeats of a peer, and late alarms of this node | a peak that decays |

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

use super::raft::Role;
use super::{Replica, Timing};

/// A longer silence is an outage, and no timeout grows to cover it.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// No timeout grows to cover a longer sync.
const SYNC_MAX: Duration = Duration::from_secs(4);

/// No timeout grows to cover a longer round trip.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// An estimate of the round trip covers the samples of two such windows.
const WINDOW: Duration = Duration::from_millis(500);

/// The longest of some durations. It halves with each half-life.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peak<const HALF_LIFE_SECONDS: u64> {
    value: Duration,
    since: Now,
}

/// Pauses may come many seconds apart, so their peak decays slowly.
type Pauses = Peak<30>;

impl<const HALF_LIFE_SECONDS: u64> Peak<HALF_LIFE_SECONDS> {
    pub fn at(self, now: Now) -> Duration {
        let (age, half_life) = (now.0.saturating_sub(self.since.0), HALF_LIFE_SECONDS * 1_000_000);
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
            (self.least, self.window_ends) = (Some((present, sample)), now + WINDOW);
        }
    }
}

/// The measurements of a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLatency {
    pub round_trip: RoundTrip,
    pub pauses: Pauses,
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

    /// Notes that its process has ended. The silence until the next one is no pause.
    pub fn forget_process(&mut self) {
        (self.timing, self.heard_at) = (None, None);
    }
}

/// The measurements that belong to no single peer.
#[derive(Debug, Default)]
pub(super) struct OwnLatency {
    pub pauses: Pauses,
    /// The pauses that leaders have survived. A successor would get the load that causes them.
    pub leader_pauses: Pauses,
    latest_sync: Duration,
    /// Disks that stall together do not recover at the very same moment.
    syncs: Peak<1>,
    /// The beginning of the sync under way.
    pub syncing_since: Option<Now>,
    /// A running node raises its next alarm by then.
    pub alarm_due: Option<Now>,
}

impl OwnLatency {
    /// Notes the end of the sync under way.
    pub fn note_sync(&mut self, now: Now) {
        let Some(since) = self.syncing_since.take() else { return };
        self.latest_sync = now.since(since).min(SYNC_MAX);
        self.syncs.note(now, self.latest_sync);
    }

    /// The duration of the finished syncs.
    pub fn finished_sync(&self, now: Now) -> Duration {
        self.latest_sync.max(self.syncs.at(now))
    }
}

impl Replica {
    /// The duration of this node's syncs. The one under way counts too, so that the timeouts grow
    /// during the first slow sync already. A wait for disk space is no sync.
    pub(super) fn own_sync(&self, now: Now) -> Duration {
        let since = self.latency.syncing_since.filter(|_| !self.disk_full).unwrap_or(now);
        now.since(since).min(SYNC_MAX).max(self.latency.finished_sync(now))
    }

    /// The timing for a heartbeat to this peer, if its program reads one. The first election needs
    /// it, so it does not wait for the cluster's feature level.
    pub(super) fn timing(&self, now: Now, to: NodeId) -> Option<Timing> {
        if !self.level_of(to).min(self.settings.level_max).rules().has_timings {
            return None;
        }
        // As in NTP, the time for which the echo has waited here is no part of the round trip.
        let theirs = self.peers.get(&to)?.latency.timing.filter(|(_, at)| now.since(*at) < WINDOW);
        Some(Timing {
            sent: now.0,
            echo: theirs.map_or(0, |(timing, at)| (Now(timing.sent) + now.since(at)).0),
            sync_micros: self.own_sync(now).as_micros() as u32,
            quorum_round_trip_micros: self.timeouts.quorum_round_trip.as_micros() as u32,
        })
    }

    /// Measures a peer by a heartbeat that has just arrived.
    pub(super) fn measure_peer(&mut self, now: Now, from: NodeId, timing: Option<Timing>) {
        let is_leader = self.leader() == Some(from);
        let Some(peer) = self.peers.get_mut(&from).map(|peer| &mut peer.latency) else { return };
        let due = peer.heard_at.replace(now).unwrap_or(now) + self.settings.heartbeat_interval;
        if due < now && now.since(due) < PAUSE_MAX {
            peer.pauses.note(now, now.since(due));
            if is_leader {
                self.latency.leader_pauses.note(now, now.since(due));
            }
        }
        let Some(timing) = timing else { return };
        peer.timing = Some((timing, now));
        // An echo from the future is for an earlier process, whose clock began earlier.
        if (1..=now.0).contains(&timing.echo) {
            peer.round_trip.note(now, now.since(Now(timing.echo)));
        }
    }

    /// At an alarm: notices that this node has stood still. Messages and finished syncs may wait
    /// to be read, so that time counts neither as a peer's silence nor as a stall of the disk.
    pub(super) fn measure_own_pause(&mut self, now: Now) {
        let pause = now.since(self.latency.alarm_due.unwrap_or(now));
        if pause <= self.settings.heartbeat_interval {
            return;
        }
        self.latency.alarm_due = Some(now);
        if pause < PAUSE_MAX {
            self.latency.pauses.note(now, pause);
        }
        let skip = |since: &mut Now| *since = now.min(*since + pause);
        self.latency.syncing_since.iter_mut().for_each(skip);
        self.jobs.iter_mut().for_each(|job| skip(&mut job.requested_at));
        match &mut self.role {
            Role::Leader(it) => it.progress.values_mut().for_each(|it| skip(&mut it.heard_at)),
            Role::Follower(follower) => skip(&mut follower.heard_at),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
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
