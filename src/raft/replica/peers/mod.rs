//! The nodes that this node talks to, and the latest news of each: liveness, heartbeat, latency and
//! feature level. The news may be stale or wrong, so no vote and no commit counts by it.

pub mod latency;
pub mod timeouts;

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Level, MemberRole, Members, NodeId};

use super::Heartbeat;
use super::detector::Liveness;
use super::raft::Raft;
use latency::PeerLatency;

/// The latest news of a peer, from its heartbeats and from the detector.
#[derive(Debug)]
pub(super) struct Peer {
    liveness: Liveness,
    /// True if its port has refused a connection since it was last heard.
    is_gone: bool,
    latency: PeerLatency,
    /// The latest heartbeat, whatever its term, …
    heartbeat: Option<Heartbeat>,
    /// … and its arrival.
    heard_at: Now,
    log_limit: u64,
    is_standby: bool,
    /// The last index of its log at some moment, and the earliest time on this node's clock that
    /// this moment can have had. Only a voter's log counts.
    log_end: Option<(Index, Now)>,
    /// The highest index that it has reported as applied.
    applied: Index,
}

impl Peer {
    /// A peer that has not been heard yet. It counts as alive until the detector suspects it.
    fn new(now: Now) -> Peer {
        Peer {
            liveness: Liveness::Alive,
            is_gone: false,
            latency: PeerLatency::default(),
            heartbeat: None,
            heard_at: now,
            log_limit: u64::MAX,
            is_standby: false,
            log_end: None,
            applied: 0,
        }
    }

    pub fn is_alive(&self) -> bool {
        self.liveness == Liveness::Alive
    }

    /// True if it is a standby by the latest list that has it.
    pub fn is_standby(&self) -> bool {
        self.is_standby
    }

    pub fn heartbeat(&self) -> Option<&Heartbeat> {
        self.heartbeat.as_ref()
    }

    pub fn latency(&self) -> &PeerLatency {
        &self.latency
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The value of `Log::bytes_taken` at which its disk has no headroom.
    pub fn log_limit(&self) -> u64 {
        self.log_limit
    }

    /// The time that its wall clock should show now, in microseconds since 1970.
    pub fn wall_clock(&self, now: Now) -> Option<u64> {
        let sent = self.heartbeat()?.clock;
        let passed = self.latency.round_trip() / 2 + now.since(self.heard_at);
        Some(sent.saturating_add(passed.as_micros() as u64))
    }

    /// Takes in a heartbeat, and the limit that follows from its headroom. Returns the time by
    /// which it was later than `interval`, if that counts as a pause.
    pub fn hear(
        &mut self,
        now: Now,
        heartbeat: &Heartbeat,
        log_limit: u64,
        interval: Duration,
    ) -> Option<Duration> {
        self.heartbeat = Some(heartbeat.clone());
        self.heard_at = now;
        self.log_limit = log_limit;
        self.applied = self.applied.max(heartbeat.applied);
        // The arrival proves nothing: the heartbeat may have waited while this node was frozen.
        // But it has left no earlier than the time that it echoes.
        if let Some(timing) = &heartbeat.timing
            && heartbeat.voter
            && (1..=now.0).contains(&timing.echo)
        {
            self.log_end = Some((heartbeat.last, Now(timing.echo)));
        }
        self.latency.measure(now, heartbeat.timing.as_deref().copied(), interval)
    }
}

/// No entry after `index` was committed before `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitBound {
    /// A time on this node's clock.
    pub time: Now,
    /// An index that need not be committed.
    pub index: Index,
}

/// All peers.
///
/// Invariants: this node is not among them, and a peer that is gone is suspected.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Ascending by id. Each step walks these few peers, which is slower in a map.
    peers: Vec<(NodeId, Peer)>,
    /// The highest feature level that each node agrees to. A node may greet before it is a peer.
    levels: BTreeMap<NodeId, Level>,
    revision: u64,
}

impl Peers {
    /// Makes the members of all lists that may count the peers.
    pub fn follow(&mut self, now: Now, raft: &Raft) {
        // Members of the committed list stay peers too. One that a later list removes must hear of
        // the commit, and is a member again if the next leader lacks that list.
        let lists = || raft.membership().lists();
        let role_of = |id| lists().find_map(|list| list.role(id));
        self.peers.retain(|(id, _)| role_of(*id).is_some());
        for id in lists().flat_map(Members::ids).filter(|id| *id != raft.id()) {
            let at = self.peers.partition_point(|(other, _)| *other < id);
            if !self.contains(id) {
                self.peers.insert(at, (id, Peer::new(now)));
            }
            self.peers[at].1.is_standby = role_of(id) == Some(MemberRole::Standby);
        }
        self.revision += 1;
    }

    /// Grows with each change of a list of members.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Takes in the detector's verdict.
    pub fn set_liveness(&mut self, id: NodeId, liveness: Liveness) {
        if let Some(peer) = self.get_mut(id) {
            peer.liveness = liveness;
            peer.is_gone &= liveness == Liveness::Suspected;
        }
    }

    /// Takes in that a peer's port refuses connections.
    pub fn note_gone(&mut self, id: NodeId) {
        if let Some(peer) = self.get_mut(id) {
            peer.liveness = Liveness::Suspected;
            peer.is_gone = true;
            peer.latency.forget_process();
        }
    }

    /// Takes in that a node agrees to feature levels up to this one.
    pub fn note_level(&mut self, id: NodeId, level: Level) {
        self.levels.insert(id, level);
    }

    /// The highest feature level that a node agrees to, if it has greeted.
    pub fn known_level(&self, id: NodeId) -> Option<Level> {
        self.levels.get(&id).copied()
    }

    /// The highest feature level that a node is known to agree to.
    pub fn level_of(&self, id: NodeId) -> Level {
        self.known_level(id).unwrap_or_default()
    }

    pub fn get(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|(other, _)| *other == id).map(|(_, peer)| peer)
    }

    pub fn get_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|(other, _)| *other == id).map(|(_, peer)| peer)
    }

    pub fn contains(&self, id: NodeId) -> bool {
        self.get(id).is_some()
    }

    pub fn count(&self) -> usize {
        self.peers.len()
    }

    /// The ids, ascending.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().map(|(id, _)| *id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.peers.iter().map(|(id, peer)| (id, peer))
    }

    /// The peers without the standbys.
    pub fn counted(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.iter().filter(|(_, peer)| !peer.is_standby)
    }

    /// True if the peer is not suspected.
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Peer::is_alive)
    }

    /// True if the peer's process has ended for certain.
    pub fn is_gone(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|peer| peer.is_gone)
    }

    /// True if the peer is alive and does not decline the leadership.
    pub fn is_fit(&self, id: NodeId) -> bool {
        self.is_alive(id) && self.heartbeat(id).is_some_and(|heartbeat| heartbeat.fit)
    }

    /// True if the peer is alive and has a vote.
    pub fn is_live_voter(&self, id: NodeId, raft: &Raft) -> bool {
        raft.members().is_voter(id) && self.is_alive(id)
    }

    /// True if a majority of the voters is alive, this node included.
    pub fn quorum_is_alive(&self, raft: &Raft) -> bool {
        raft.is_majority(|id| id == raft.id() || self.is_alive(id))
    }

    /// True if this member, which may be this node, is a standby.
    pub fn is_standby(&self, id: NodeId, raft: &Raft) -> bool {
        match self.get(id) {
            Some(peer) => peer.is_standby,
            None => raft.members().role(id) == Some(MemberRole::Standby),
        }
    }

    /// The measured round trip to a peer; zero if there is none.
    pub fn round_trip(&self, id: NodeId) -> Duration {
        self.get(id).map_or(Duration::ZERO, |peer| peer.latency.round_trip())
    }

    /// A peer's latest heartbeat, whatever its term.
    pub fn heartbeat(&self, id: NodeId) -> Option<&Heartbeat> {
        self.get(id)?.heartbeat()
    }

    /// The latest heartbeat of the leader that this node follows.
    pub fn leader_heartbeat(&self, raft: &Raft) -> Option<&Heartbeat> {
        self.heartbeat(raft.leader()?)
    }

    /// A peer's latest heartbeat, if that peer is a standby.
    pub fn standby_heartbeat(&self, id: NodeId) -> Option<&Heartbeat> {
        self.get(id).filter(|peer| peer.is_standby)?.heartbeat()
    }

    /// The latest heartbeat of each live peer whose limits count: those of a standby do not.
    pub fn live_heartbeats(&self) -> impl Iterator<Item = &Heartbeat> {
        let live = self.counted().filter(|(_, peer)| peer.is_alive());
        live.filter_map(|(_, peer)| peer.heartbeat.as_ref())
    }

    /// The latest bound that the heartbeats of a majority give. `None` until they have been heard.
    pub fn commit_bound(&self, now: Now, raft: &Raft) -> Option<CommitBound> {
        let log_end = |id| match self.get(id) {
            Some(peer) => peer.log_end,
            None => raft.is_voter().then(|| (raft.log().last_index(), now)),
        };
        let time = Now(raft.reached_by_majority(|id| log_end(id).map_or(0, |(_, time)| time.0)));
        // A committed entry is in the log of some member of each majority (Raft §5.4.1).
        let ends = raft.members().iter().filter(|it| it.is_voter()).filter_map(|it| log_end(it.id));
        let index = ends.filter(|(_, at)| *at >= time).map(|(last, _)| last).max()?;
        (time > Now(0)).then_some(CommitBound { time, index })
    }

    /// True if the leader has committed entries that this node lacks.
    pub fn is_leader_ahead(&self, raft: &Raft) -> bool {
        self.leader_heartbeat(raft).is_some_and(|it| it.commit > raft.log().last_index())
    }
}
