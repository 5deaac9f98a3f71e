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

use super::latency::{OwnLatency, PAUSE_MAX, PeerLatency};
use super::{Peer, Peers};
use crate::replica::raft::Raft;
use crate::replica::{Settings, quorum};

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

    /// The timeouts that follow from these measurements.
    pub(in crate::replica) fn derive(settings: &Settings, measured: Measurements) -> Timeouts {
        let Measurements { quorum_round_trip, sync, .. } = measured;
        let round_trip = quorum_round_trip.max(measured.leader_round_trip);
        let commit = acknowledgement_time(round_trip, sync);
        Timeouts {
            quorum_round_trip,
            commit,
            election: election_timeout(settings, measured.pause, round_trip),
            reply: settings.election_timeout + commit,
            // The candidate's own vote is durable first, and then those of a majority.
            vote: measured.slowest_candidate.max(commit) + commit,
            disk: settings.disk_timeout + 3 * sync,
            outage: PAUSE_MAX + HANDSHAKE_ROUND_TRIPS * round_trip,
        }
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

/// The expected time from an append to this peer's acknowledgement.
pub(in crate::replica) fn acknowledgement_time_of(
    now: Now,
    id: NodeId,
    peers: &Peers,
    own: &OwnLatency,
) -> Duration {
    let Some(peer) = peers.get(id).map(Peer::latency) else { return Duration::ZERO };
    acknowledgement_time(peer.round_trip(), own.sync_of(now, peer))
}

fn election_timeout(settings: &Settings, pause: Duration, round_trip: Duration) -> Duration {
    let least = settings.election_timeout;
    if settings.is_election_timeout_fixed {
        return least;
    }
    let silence = settings.heartbeat_interval + PAUSE_FACTOR * pause;
    // A lost packet holds up the heartbeats after it for a round trip.
    least.max(silence.min(PAUSE_MAX)) + round_trip
}

/// The measurements of a whole group at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::replica) struct Measurements {
    quorum_round_trip: Duration,
    leader_round_trip: Duration,
    /// The duration of a sync in the fastest majority.
    sync: Duration,
    /// The longest recent pause of the fastest majority, or of a leader.
    pause: Duration,
    /// The longest time that a fit voter needs to vote for itself, and to be heard here.
    slowest_candidate: Duration,
}

impl Measurements {
    /// Sums up the measurements of the peers and of this node, whose syncs take `own_sync`.
    pub fn take(
        now: Now,
        raft: &Raft,
        peers: &Peers,
        own: &OwnLatency,
        own_sync: Duration,
        is_fit: bool,
    ) -> Measurements {
        let own_vote = is_fit.then(|| acknowledgement_time(Duration::ZERO, own_sync));
        let fit_voters = raft.members().voter_ids().filter(|id| peers.is_fit(*id));
        let votes = fit_voters.map(|id| acknowledgement_time_of(now, id, peers, own));
        let pause = of_fastest_majority(raft, peers, own.pause(now), |peer| peer.pause(now));
        Measurements {
            quorum_round_trip: of_fastest_majority(
                raft,
                peers,
                Duration::ZERO,
                PeerLatency::round_trip,
            ),
            leader_round_trip: raft.leader().map_or(Duration::ZERO, |id| peers.round_trip(id)),
            sync: of_fastest_majority(raft, peers, own_sync, |peer| own.sync_of(now, peer)),
            pause: pause.max(own.leader_pause(now)),
            slowest_candidate: votes.chain(own_vote).max().unwrap_or_default(),
        }
    }
}

/// The longest measurement in the fastest majority. Suspected voters count only if the others
/// are no majority, and then the slowest one may be the one that returns.
fn of_fastest_majority(
    raft: &Raft,
    peers: &Peers,
    own: Duration,
    of_peer: impl Fn(&PeerLatency) -> Duration,
) -> Duration {
    let measure = |id| peers.get(id).map_or(own, |peer| of_peer(peer.latency()));
    let voters = || raft.members().voter_ids();
    let alive = voters().filter(|id| *id == raft.id() || peers.is_alive(*id));
    let mut times: Vec<Duration> = alive.map(measure).collect();
    times.sort_unstable();
    let needed = times.get(quorum::majority(raft.members().voters()) - 1).copied();
    needed.or_else(|| voters().map(measure).max()).unwrap_or(own)
}
