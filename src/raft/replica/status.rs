//! A replica's report on itself, for INFO, ROLE, NODES and the node's own log.

use std::time::Duration;

use nodesync_base::types::{Index, Level, NodeId, Term, Version};

use super::Cause;
use super::peers::Peer;
use super::peers::timeouts::Timeouts;
use super::raft::Raft;

/// A node's role, as INFO shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// The node leads.
    Leader,
    /// It follows a leader, or waits for one.
    Follower,
    /// It campaigns, with votes or with pre-votes.
    Candidate,
    /// Its directory was empty, and it is not a full member yet.
    Joining,
    /// It is a standby, or is becoming one.
    Standby,
}

/// A replica at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// Its role.
    pub role: RoleName,
    /// True while it is in maintenance.
    pub is_in_maintenance: bool,
    /// True if it is a standby that takes no more entries, because it has too little memory.
    pub is_outgrown: bool,
    /// The node that it follows (itself, if it leads).
    pub leader: Option<NodeId>,
    /// Its leader, while it hears both the leader and a majority.
    pub live_leader: Option<NodeId>,
    /// Its term.
    pub term: Term,
    /// Its commit index.
    pub commit: Index,
    /// The last index of its log.
    pub last: Index,
    /// The last durable index of its log.
    pub durable: Index,
    /// The last index of the leader's log, as far as this node knows.
    pub leader_last: Index,
    /// The index from which the lag counts. It leaves out entries that full disks cannot commit.
    pub lag_target: Index,
    /// The index that the store must have applied before this node knows the state of its
    /// cluster; `Index::MAX` while that is not known.
    pub awaited: Index,
    /// True if the cluster is about to get its first feature level.
    pub awaits_level: bool,
    /// The committed feature level.
    pub level: Level,
    /// The latest snapshot's last index.
    pub snapshot: Index,
    /// The pending proposals of its own clients, and their bytes.
    pub pending: (usize, usize),
    /// The length of the log's entries in memory.
    pub log_bytes: usize,
    /// True if a majority of members is alive and has its directories.
    pub quorum: bool,
    /// The node that stamps eventual writes, as far as this node knows.
    pub stamper: Option<NodeId>,
    /// The eventual writes that are not known to be in the log, and their size in bytes.
    pub backlog: (usize, usize),
    /// The number of those that are not durable on this node's own disk.
    pub unsynced: usize,
    /// Two versions between which those of the backlog lie; `None` without one.
    pub undrained: Option<(Version, Version)>,
    /// False while at least as many live members contradict this node's clock as confirm it.
    pub clock_trusted: bool,
    /// How far versions are ahead of the wall clock.
    pub version_lead: Duration,
    /// The latest checkpoint applied here, and the digest of the state there.
    pub checkpoint: Option<(Index, u64)>,
    /// True while the disk has no space for further log segments.
    pub disk_full: bool,
    /// The free bytes of its disk, if the file system reports them.
    pub disk_free: Option<u64>,
    /// The part of them beyond the reserve for deletions and a snapshot.
    pub disk_headroom: Option<u64>,
    /// The free space that backups, kept flushes and garbage must leave.
    pub disk_reserve: u64,
    /// About the most data with which its disk has headroom.
    pub disk_data_max: Option<u64>,
    /// True while writes that add data are refused, because too few disks have space.
    pub disks_refuse_data: bool,
    /// True while full disks keep the group from a leader that knows which entries are committed.
    pub disks_stop_reads: bool,
    /// True if its latest snapshot has found no space.
    pub snapshot_failed: bool,
    /// True while it writes a snapshot.
    pub is_taking_snapshot: bool,
    /// True if this node itself has no memory for more data.
    pub own_memory_full: bool,
    /// True if the data has reached the `maxdisk` of this node, or of another live one.
    pub maxdisk_reached: bool,
    /// True if another live member has `--maxdisk`.
    pub has_tiered_peer: bool,
    /// The proposals that it has held back until values had left its memory.
    pub tiering_write_waits: u64,
    /// True while this node, or another live one, takes no more data into memory.
    pub memory_full: bool,
    /// The bytes of entries that arrived while the disk took nothing.
    pub unwritten: usize,
    /// The cause of its last campaign.
    pub last_election_cause: Option<Cause>,
    /// The number of terms that it has entered within
    /// [`ELECTIONS_WINDOW`](super::ELECTIONS_WINDOW).
    pub recent_elections: usize,
    /// Its present timeouts.
    pub timeouts: Timeouts,
    /// The other nodes that hold whatever is committed, at least.
    pub holders_min: usize,
    /// Its peers, ascending.
    pub peers: Vec<PeerStatus>,
}

impl Status {
    /// True if a snapshot is about to free a log of over a quarter of this working memory.
    pub fn is_freeing_log(&self, working_bytes: usize) -> bool {
        self.is_taking_snapshot && self.log_bytes > working_bytes / 4
    }
}

/// The sizes of a replica's bounded queues. They cost far less than a whole [`Status`].
#[derive(Clone, Copy, Debug)]
pub struct QueueSizes {
    /// The pending proposals of its own clients, and their bytes.
    pub pending: (usize, usize),
    /// The eventual writes that are not known to be in the log, and their size in bytes.
    pub backlog: (usize, usize),
    /// The bytes of entries that arrived while the disk took nothing.
    pub unwritten: usize,
}

/// A peer at one moment.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// The peer.
    pub id: NodeId,
    /// True if it was heard within the timeout.
    pub alive: bool,
    /// True if it may vote, as its latest heartbeat says.
    pub voter: bool,
    /// True if it is a standby, or is becoming one. Then `voter` says that it has caught up.
    pub is_standby: bool,
    /// True if it is a standby that takes no more entries, because it has too little memory.
    pub is_outgrown: bool,
    /// True while it is in maintenance.
    pub is_in_maintenance: bool,
    /// True if its disk has no space for the log, as that heartbeat says.
    pub disk_full: bool,
    /// True if it has no memory for more data, as that heartbeat says.
    pub memory_full: bool,
    /// True if its indexes answer queries, as that heartbeat says.
    pub serves_queries: bool,
    /// Its place among the members with long requests, as that heartbeat says.
    pub request_ticket: Option<u64>,
    /// Its own round trip to a majority.
    pub quorum_round_trip: Option<Duration>,
    /// The further time for which it must stay sound before a takeover, because it keeps losing
    /// the lead.
    pub takeover_penalty: Duration,
    /// The last index of its log, from its latest heartbeat.
    pub last: Option<Index>,
    /// The peer's durable log equals the leader's up to here, as far as this node knows. Only a
    /// leader's knowledge decides anything: see `progress`.
    pub matched: Option<Index>,
    /// At a leader: the peer's durable log equals the leader's up to here, and the replication
    /// state.
    pub progress: Option<(Index, &'static str)>,
    /// At a leader: the peer has synced and applied the log up to here. Below level 11 no peer
    /// reports what it has applied, so its sync must do.
    pub applied: Option<Index>,
    /// At any node: the highest applied index in the peer's heartbeats. 0 below level 11.
    pub reported_applied: Index,
}

impl PeerStatus {
    pub(super) fn of(
        id: NodeId,
        peer: &Peer,
        is_outgrown: bool,
        takeover_penalty: Duration,
        raft: &Raft,
    ) -> PeerStatus {
        let heartbeat = peer.heartbeat();
        PeerStatus {
            id,
            alive: peer.is_alive(),
            voter: heartbeat.is_some_and(|it| it.voter),
            is_standby: peer.is_standby() || raft.members().is_demoted(id),
            is_outgrown,
            is_in_maintenance: raft.members().is_in_maintenance(id),
            disk_full: heartbeat.is_some_and(|it| it.disk_full),
            memory_full: heartbeat.is_some_and(|it| it.memory_full),
            serves_queries: heartbeat.is_some_and(|it| it.serves_queries),
            request_ticket: heartbeat.and_then(|it| it.request_ticket),
            quorum_round_trip: peer.latency().quorum_round_trip(),
            takeover_penalty,
            last: heartbeat.map(|it| it.last),
            matched: known_match(id, peer, raft),
            progress: raft.progress(id).map(|it| (it.matched, it.state_name())),
            applied: raft.applied_by(id),
            reported_applied: peer.applied(),
        }
    }

    /// True if it has caught up, and is neither a standby nor in maintenance.
    pub fn should_lead(&self) -> bool {
        self.voter && !self.is_standby && !self.is_in_maintenance
    }
}

/// The index up to which the durable log of a peer is known to equal the leader's.
fn known_match(id: NodeId, peer: &Peer, raft: &Raft) -> Option<Index> {
    if raft.is_leader() {
        return raft.progress(id).map(|progress| progress.matched);
    }
    let heartbeat = peer.heartbeat()?;
    // The leader's log is the one that the others are compared with.
    if raft.leader() == Some(id) {
        return Some(heartbeat.last);
    }
    // It spoke of another leader's log, which equals this one's only where it is committed.
    let has_same_leader = heartbeat.leader == raft.leader();
    Some(if has_same_leader { heartbeat.matched } else { heartbeat.matched.min(raft.commit()) })
}

impl RoleName {
    pub(super) fn of(raft: &Raft) -> RoleName {
        if !raft.is_voter() {
            RoleName::Joining
        } else if raft.is_leader() {
            RoleName::Leader
        } else if raft.members().is_demoted(raft.id()) {
            RoleName::Standby
        } else if raft.is_follower() {
            RoleName::Follower
        } else {
            RoleName::Candidate
        }
    }

    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            RoleName::Leader => "leader",
            RoleName::Follower => "follower",
            RoleName::Candidate => "candidate",
            RoleName::Joining => "joining",
            RoleName::Standby => "standby",
        }
    }
}

impl Cause {
    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::LeaderSilent => "leader-silent",
            Cause::LeaderGone => "leader-gone",
            Cause::Transfer => "transfer",
            Cause::Alone => "only-member",
            Cause::QuorumLost => "quorum-lost",
            Cause::DiskStalled => "disk-stalled",
            Cause::NewerTerm => "newer-term",
            Cause::Outrun => "outrun",
        }
    }
}
