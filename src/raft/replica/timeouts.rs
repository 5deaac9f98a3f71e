//! The timeouts on which progress depends, derived from the [measurements](super::latency).
//!
//! Raft needs timeouts well above the time of a vote (§5.6), and that time differs a thousandfold
//! between clusters. So the settings are lower bounds, which hold on fast disks and a calm network.
//! Safety depends on none of these values.
//!
//! Most timeouts follow the *fastest majority* of the live voters. If one node is slow, the others
//! can do without it, and should replace it soon. If each majority is slow, no election would help.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

use super::latency::{PAUSE_MAX, PeerLatency};
use super::{Replica, quorum};

/// The election timeout covers a pause of this many times the longest recent one.
const PAUSE_FACTOR: u32 = 4;

/// The round trips of a new link: TCP, TLS, and the two of the handshake.
const HANDSHAKE_ROUND_TRIPS: u32 = 4;

/// A replica's timeouts at one moment, and the expected durations that other timeouts build on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timeouts {
    /// The round trip to the fastest majority.
    pub quorum_round_trip: Duration,
    /// The expected time from an append to its commit.
    pub commit: Duration,
    /// The silence after which a peer is suspected, a leader is replaced, and a leader without a
    /// majority steps down.
    pub election: Duration,
    /// The time after which the leader's answer to a request is overdue.
    pub reply: Duration,
    /// The time from the beginning of a term until its candidate has won.
    pub vote: Duration,
    /// The time after which a disk that does not answer counts as stalled.
    pub disk: Duration,
    /// The time for which requests wait for a silent majority.
    pub outage: Duration,
}

impl Timeouts {
    /// The silence after which a link with this round trip is replaced. Both ends may have to
    /// connect, one after the other, before the peer is heard again.
    pub fn link(&self, round_trip: Duration) -> Duration {
        2 * (self.election + HANDSHAKE_ROUND_TRIPS * round_trip)
    }
}

/// The timeout for a step that waits for a commit: `least`, unless commits take too long for it.
pub fn commit_timeout(least: Duration, commit: Duration) -> Duration {
    least.max(3 * commit)
}

/// The time until a peer acknowledges a record. Its sync may have to wait for an earlier one.
fn acknowledgement_time(round_trip: Duration, sync: Duration) -> Duration {
    round_trip + 2 * sync
}

impl Replica {
    /// The timeouts as of the latest alarm.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    /// The measured round trip to a peer; zero if there is none.
    pub fn round_trip(&self, peer: NodeId) -> Duration {
        self.peers.get(&peer).map_or(Duration::ZERO, |peer| peer.latency.round_trip.get())
    }

    /// Derives the timeouts anew.
    pub(super) fn adapt_timeouts(&mut self, now: Now) {
        self.measure_own_pause(now);
        let quorum_round_trip = self.of_fastest_majority(Duration::ZERO, |it| it.round_trip.get());
        let to_leader = self.leader().map_or(Duration::ZERO, |leader| self.round_trip(leader));
        let round_trip = quorum_round_trip.max(to_leader);
        let sync = self.of_fastest_majority(self.own_sync(now), |peer| self.sync_of(now, peer));
        let commit = acknowledgement_time(round_trip, sync);
        self.timeouts = Timeouts {
            quorum_round_trip,
            commit,
            election: self.election_timeout(now, round_trip),
            reply: self.settings.election_timeout + commit,
            // The candidate's own vote is durable first, and then those of a majority.
            vote: self.slowest_candidate(now).max(commit) + commit,
            disk: self.settings.disk_timeout + 3 * sync,
            outage: PAUSE_MAX + HANDSHAKE_ROUND_TRIPS * round_trip,
        };
    }

    fn election_timeout(&self, now: Now, round_trip: Duration) -> Duration {
        let least = self.settings.election_timeout;
        if self.settings.is_election_timeout_fixed {
            return least;
        }
        let pause = self.of_fastest_majority(self.latency.pauses.at(now), |it| it.pauses.at(now));
        let pause = pause.max(self.latency.leader_pauses.at(now));
        let silence = self.settings.heartbeat_interval + PAUSE_FACTOR * pause;
        // A lost packet holds up the heartbeats behind it for a round trip.
        least.max(silence.min(PAUSE_MAX)) + round_trip
    }

    /// The expected time from an append to this peer's acknowledgement.
    pub(super) fn acknowledgement_time_of(&self, now: Now, id: NodeId) -> Duration {
        let Some(peer) = self.peers.get(&id) else { return Duration::ZERO };
        acknowledgement_time(peer.latency.round_trip.get(), self.sync_of(now, &peer.latency))
    }

    /// The longest time that a fit voter needs to vote for itself, and to be heard here.
    fn slowest_candidate(&self, now: Now) -> Duration {
        let own =
            self.is_fit(now).then(|| acknowledgement_time(Duration::ZERO, self.own_sync(now)));
        let fit = self.members().voter_ids().filter(|id| self.peer_is_fit(*id));
        fit.map(|id| self.acknowledgement_time_of(now, id)).chain(own).max().unwrap_or_default()
    }

    /// The duration of a peer's syncs. If it reports none, its disk is taken to be like ours.
    fn sync_of(&self, now: Now, peer: &PeerLatency) -> Duration {
        peer.sync().unwrap_or_else(|| self.latency.finished_sync(now))
    }

    /// The longest measurement in the fastest majority. Suspected voters count only if the others
    /// are no majority, and then the slowest one may be the one that returns.
    fn of_fastest_majority(
        &self,
        own: Duration,
        of_peer: impl Fn(&PeerLatency) -> Duration,
    ) -> Duration {
        let measure = |id| self.peers.get(&id).map_or(own, |peer| of_peer(&peer.latency));
        let voters = || self.members().voter_ids();
        let alive = voters().filter(|id| *id == self.settings.id || self.peer_is_alive(*id));
        let mut times: Vec<Duration> = alive.map(measure).collect();
        times.sort_unstable();
        let needed = times.get(quorum::majority(self.members().voters()) - 1).copied();
        needed.or_else(|| voters().map(measure).max()).unwrap_or(own)
    }
}
