//! A replica's report on itself, for INFO, ROLE, NODES and the node's own log.

use std::time::Duration;

use nodesync_base::types::{Index, Level, NodeId, Rejected, Term, Version};

use super::detector::Liveness;
use super::raft::Role;
use super::timeouts::Timeouts;
use super::{Cause, Replica};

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
    /// See [`Replica::live_leader`].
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
    /// cluster: see [`Replica::awaited`].
    pub awaited: Index,
    /// The cluster is about to get its first feature level: see [`Replica::awaits_level`].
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
    /// True while the disk has no room for further log segments.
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
    /// True while full disks keep the group from a leader that knows its commit index.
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
    /// [`ELECTIONS_WINDOW`](super::raft::flapping::ELECTIONS_WINDOW).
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
    /// True if its disk has no room for the log, as that heartbeat says.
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
}

impl PeerStatus {
    /// True if it has caught up, and is neither a standby nor in maintenance.
    pub fn should_lead(&self) -> bool {
        self.voter && !self.is_standby && !self.is_in_maintenance
    }
}

impl RoleName {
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

impl Replica {
    fn lag_target(&self) -> Index {
        let own = (self.log.last_index(), self.commit);
        let (last, commit) = self.leader_heartbeat().map_or(own, |beat| (beat.last, beat.commit));
        if self.disk_watch.majority_is_full { commit } else { last }
    }

    /// The sizes of its queues at this moment.
    pub fn queue_sizes(&self) -> QueueSizes {
        // A tick is no request of a client.
        let requests = self.pending.len().saturating_sub(self.tick.iter().len());
        QueueSizes {
            pending: (requests, self.pending.bytes()),
            backlog: self.eventual.backlog(),
            unwritten: self.disk_watch.unwritten_bytes,
        }
    }

    /// This replica at this moment.
    pub fn status(&self) -> Status {
        let role = match &self.role {
            _ if !self.is_voter() => RoleName::Joining,
            Role::Leader(_) => RoleName::Leader,
            _ if self.members().is_demoted(self.settings.id) => RoleName::Standby,
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate(_) | Role::Candidate(_) => RoleName::Candidate,
        };
        let QueueSizes { pending, backlog, unwritten } = self.queue_sizes();
        Status {
            id: self.settings.id,
            role,
            is_in_maintenance: self.members().is_in_maintenance(self.settings.id),
            is_outgrown: self.is_outgrown(),
            leader: self.leader(),
            live_leader: self.live_leader(),
            term: self.hard.term,
            commit: self.commit,
            last: self.log.last_index(),
            durable: self.durable,
            leader_last: self.leader_heartbeat().map_or(self.log.last_index(), |beat| beat.last),
            lag_target: self.lag_target(),
            awaited: self.awaited(),
            awaits_level: self.awaits_level(),
            level: self.committed_members().level(),
            snapshot: self.log.snapshot().index,
            pending,
            log_bytes: self.log.bytes(),
            quorum: self.may_be_led(),
            stamper: self.stamper(),
            backlog,
            unsynced: self.eventual.unsynced(),
            undrained: self.eventual.undrained(),
            clock_trusted: !self.eventual.doubts_clock(),
            version_lead: self.eventual.version_lead(),
            checkpoint: self.checkpoint(),
            disk_full: self.disk_full,
            disk_free: self.disk_meter.free(),
            disk_data_max: self.disk_data_max(),
            disk_headroom: self.disk_headroom(),
            disk_reserve: self.disk_reserve(),
            disks_refuse_data: self.disks_refuse_data()
                || self.disk_watch.majority_is_full && self.quorum_is_alive(),
            disks_stop_reads: self.disks_stop_reads() && self.quorum_is_alive(),
            is_taking_snapshot: self.is_taking_snapshot(),
            snapshot_failed: self.snapshot_backoff.has_failed(),
            own_memory_full: self.own_memory_is_full(),
            maxdisk_reached: self.memory_is_full() && self.oom_reason() == Rejected::OutOfDisk,
            has_tiered_peer: self.has_tiered_peer(),
            tiering_write_waits: self.tier.write_waits,
            memory_full: self.memory_is_full(),
            unwritten,
            last_election_cause: self.last_cause,
            recent_elections: self.history.elections.len(),
            timeouts: self.timeouts,
            holders_min: self.members().voters() / 2,
            peers: self.peer_statuses().collect(),
        }
    }

    fn peer_statuses(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.peers.iter().map(|(id, peer)| PeerStatus {
            id: *id,
            alive: peer.liveness == Liveness::Alive,
            voter: peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.voter),
            is_standby: peer.is_standby || self.members().is_demoted(*id),
            is_outgrown: self.reports_outgrown(*id),
            is_in_maintenance: self.members().is_in_maintenance(*id),
            disk_full: peer.heartbeat.as_ref().is_some_and(|it| it.disk_full),
            memory_full: peer.heartbeat.as_ref().is_some_and(|it| it.memory_full),
            serves_queries: peer.heartbeat.as_ref().is_some_and(|it| it.serves_queries),
            request_ticket: peer.heartbeat.as_ref().and_then(|it| it.request_ticket),
            quorum_round_trip: peer.latency.quorum_round_trip(),
            takeover_penalty: self.takeover_penalty(*id),
            last: peer.heartbeat.as_ref().map(|heartbeat| heartbeat.last),
            matched: self.known_match(*id),
            progress: match &self.role {
                Role::Leader(leader) => {
                    leader.progress.get(id).map(|p| (p.matched, p.state_name()))
                }
                _ => None,
            },
        })
    }

    /// The nodes for whose claims this leader holds back writes.
    pub fn claim_holders(&self) -> Vec<NodeId> {
        if let Role::Leader(leader) = &self.role { leader.claims.holders() } else { Vec::new() }
    }

    /// The most bytes by which the pending requests may exceed their bound, and the number of the
    /// requests that begin or end a claim.
    pub fn exempt_pending(&self) -> (usize, usize) {
        self.pending.exempt()
    }

    /// Its leader, while it hears both the leader and a majority. Sentinel names it as the master.
    pub fn live_leader(&self) -> Option<NodeId> {
        let hears = |id| self.peers.get(id).is_some_and(|peer| peer.liveness == Liveness::Alive);
        let leader = self.leader().filter(|_| self.may_be_led())?;
        (leader == self.settings.id || hears(&leader)).then_some(leader)
    }

    /// The index up to which the durable log of `peer` is known to equal the leader's.
    fn known_match(&self, peer: NodeId) -> Option<Index> {
        if let Role::Leader(leader) = &self.role {
            return leader.progress.get(&peer).map(|progress| progress.matched);
        }
        let heartbeat = self.peers.get(&peer)?.heartbeat.as_ref()?;
        // The leader's log is the one that the others are compared with.
        if self.leader() == Some(peer) {
            return Some(heartbeat.last);
        }
        // It spoke of another leader's log, which equals this one's only where it is committed.
        let same = heartbeat.leader == self.leader();
        Some(if same { heartbeat.matched } else { heartbeat.matched.min(self.commit) })
    }
}
