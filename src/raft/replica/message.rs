//! Messages between replicas, and the persistent state of a replica. `wire` and `wal` define their
//! byte forms.

use std::collections::BTreeMap;

use nodesync_base::types::{
    Entry, Founding, Index, Level, Members, MemoryLimit, NodeId, Proposal, Rejected, RequestId,
    SnapshotMeta, Stamp, Term, Version, Write, Writes,
};

use super::evicted::StoredLog;

/// A message with its addresses and the sender's term.
///
/// A receiver with an older term adopts that term first (Raft §5.1), with three exceptions. The
/// term of an eventual message is ignored, because versions order eventual writes. A candidate is
/// ignored while the receiver hears a leader (thesis §4.2.3). A blank node adopts nothing
/// (joining.rs). The receiver decides this in `raft/mod.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's current term.
    pub term: Term,
    /// The message.
    pub message: Message,
}

/// A message from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// "I am alive", from every node to every other at each heartbeat interval and for each read
    /// round.
    Heartbeat(Heartbeat),
    /// The leader's entries (AppendEntries, Raft §5.3).
    Append(Append),
    /// The answer to an `Append`; `Matched` leaves after the entries are durable.
    AppendAck(AppendAck),
    /// A candidate requests a vote (RequestVote, Raft §5.2; pre-vote, thesis §9.6).
    Vote(VoteRequest),
    /// The answer to a `Vote`; a granted vote leaves after it is durable.
    VoteReply(VoteReply),
    /// A follower forwards its clients' proposals to the leader, in their order.
    Forward(Vec<Proposal>),
    /// The leader did not append these forwarded proposals.
    Refuse {
        /// The proposals.
        ids: Vec<RequestId>,
        /// The reason.
        reason: Rejected,
    },
    /// A follower requests the index that it must have applied to serve reads (ReadIndex, thesis
    /// §6.4).
    ReadIndex {
        /// The follower's number for this request; grows.
        position: u64,
    },
    /// The leader's answer: it led after the request was sent, and had committed `index`.
    ReadIndexReply {
        /// The request's number.
        position: u64,
        /// Every write that was acknowledged before the request lies at or before this index.
        index: Index,
    },
    /// A node forwards its clients' unstamped eventual writes to the node that stamps them.
    Stamp {
        /// The sender's wall clock, in microseconds since 1970: a request that is old when its turn
        /// comes is not stamped.
        sent: u64,
        /// The highest version that the sender has seen: the new versions must be higher.
        seen: Version,
        /// The sender's process has the answers to all its requests below this number.
        floor: u64,
        /// The requests.
        requests: Vec<(RequestId, Writes)>,
    },
    /// The answer to a `Stamp`: for each request the version of its first write, or the reason for
    /// refusing it. The request's other writes have the versions that follow
    /// ([`Version::plus`]).
    Stamped(Vec<(RequestId, Result<Version, Rejected>)>),
    /// Stamped eventual writes that the sender holds and that are not known to be in the log. They
    /// go to the leader, which appends them; without a leader, to every peer.
    Spread(Writes),
    /// The leader hands over: the receiver campaigns at once (TimeoutNow, thesis §3.10).
    Campaign,
    /// The leader's log does not reach back to the receiver's, which should fetch the state by
    /// digests. From level 9 on.
    FetchState {
        /// The state must have at least this index.
        index: Index,
    },
    /// The answer of a follower that wants the whole snapshot instead.
    FetchRefused,
    /// The leader asks for a heartbeat once the receiver has applied the log up to `index`, because
    /// a client waits for that. From level 11 on.
    ReportApplied {
        /// A committed index that the receiver has acknowledged.
        index: Index,
    },
    /// The leader announces that its log is durable up to `index`, and that the receiver's copy
    /// makes a majority (`raft/follower_commit.rs`). From level 11 on.
    Durable {
        /// An index that the leader has not committed.
        index: Index,
    },
    /// The answer to a `ReadIndex` while a follower may have committed more than the leader. It is
    /// also a `Durable` for `index`. From level 11 on.
    ReadIndexAhead {
        /// The request's number.
        position: u64,
        /// Every write that was acknowledged before the request lies at or before this index.
        index: Index,
    },
}

/// A sign of life, with the positions that repair a lost message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The node that the sender follows (itself, if it leads).
    pub leader: Option<NodeId>,
    /// The sender's commit index.
    pub commit: Index,
    /// The last index of the sender's log.
    pub last: Index,
    /// From a follower: its durable log is known to equal the leader's of this term up to here.
    pub matched: Index,
    /// From a follower: its store has applied the log up to here. 0 in the echo of a read round,
    /// and below level 11.
    pub applied: Index,
    /// From a voter to its leader: it has committed no later entry by an announcement. 0 from any
    /// other node, and below level 11.
    pub durable: Index,
    /// From a leader: its current read round. A follower that sees a new one answers at once.
    pub read_round: u64,
    /// From a follower: the echo, the latest read round that it has seen in this term.
    pub read_round_seen: u64,
    /// The random number that the sender's data directory was created with.
    pub incarnation: u64,
    /// False while the sender's directory is new and the sender does not know yet whether it has
    /// forgotten promises.
    pub admitted: bool,
    /// True if the sender may vote and lead.
    pub voter: bool,
    /// False if the sender declines the leadership now (for example because its disk stalls).
    pub fit: bool,
    /// True if the sender has no memory for more data.
    pub memory_full: bool,
    /// The size of data that the sender has memory for.
    pub memory_limit: MemoryLimit,
    /// True while the sender's disk has no space for the log, or for the leader's snapshot.
    pub disk_full: bool,
    /// The *receiver's* incarnation when the sender founded the cluster with it.
    pub founder: Option<u64>,
    /// The receiver's incarnation, if the latest heartbeat from it said that it may not vote yet.
    /// Proves that this heartbeat was sent after that one.
    pub answers: Option<u64>,
    /// The sender's wall clock, in microseconds since 1970.
    pub clock: u64,
    /// The sender holds no undrained write up to this version and will make none.
    pub drained: Version,
    /// The latest checkpoint that the sender has applied, and the digest of its state there.
    pub checkpoint: Option<(Index, u64)>,
    /// The bytes by which log and data may still grow on the sender's disk, if it knows them. From
    /// level 9 on.
    pub disk_headroom: Option<u64>,
    /// True if the sender has indexes of search, and all answer queries. From level 9 on.
    pub serves_queries: bool,
    /// The sender's place among the members with long requests. From [`Level::BUDGETS`] on.
    pub request_ticket: Option<u64>,
    /// True if the data exceed the memory of a standby: of the sender, or of a leader's recipient.
    pub standby_is_outgrown: bool,
    /// The `maxmemory` of a standby with tiering, whose `memory_limit` is its `maxdisk`.
    pub standby_memory_max: Option<u64>,
    /// Only in the regular heartbeats, between programs that agree to level 10.
    /// It is boxed, because each message is as large as a heartbeat, and is moved several times.
    pub timing: Option<Box<Timing>>,
}

/// The part of a heartbeat from which the receiver derives its timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The sender's monotonic clock, in microseconds.
    pub sent: u64,
    /// The receiver's latest `sent`, plus the time since its arrival; 0 for none.
    pub echo: u64,
    /// The duration of the sender's syncs.
    pub sync_micros: u32,
    /// The sender's round trip to a majority.
    pub quorum_round_trip_micros: u32,
}

impl Heartbeat {
    /// True if the sender cannot take a snapshot now. A blank node does not know yet whether it has
    /// lost promises; a full disk has no space for one.
    pub fn drops_snapshots(&self) -> bool {
        !self.admitted || self.disk_full
    }
}

/// Entries for a follower, with the position that they follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The index before the first entry …
    pub prev_index: Index,
    /// … and the term there: the receiver's log must match (Log Matching, Raft §5.3).
    pub prev_term: Term,
    /// The leader's commit index.
    pub commit: Index,
    /// Entries from `prev_index + 1` on, without a gap; none in a probe.
    pub entries: Vec<Entry>,
}

/// A follower's answer to an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendAck {
    /// The follower's durable log equals the leader's up to here.
    Matched(Index),
    /// The follower's log equals the leader's up to here in memory, while its disk takes nothing.
    /// It promises nothing; the leader sends on, so that the follower can apply what is committed.
    Received(Index),
    /// The follower's log has no entry with this `prev_index` and `prev_term`.
    Missing {
        /// The `prev_index` that was refused.
        prev_index: Index,
        /// The logs can agree only at or before this index …
        hint_index: Index,
        /// … in an entry whose term is at most this one (the faster backtracking of Raft §5.3).
        hint_term: Term,
    },
}

/// A candidate's request for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// A pre-vote: "would you vote for me in the next term?" The answer promises nothing.
    pub pre: bool,
    /// The leader itself started this election, so a live leader is no reason to refuse.
    pub transfer: bool,
    /// The last index of the candidate's log …
    pub last_index: Index,
    /// … and its term (Raft §5.4.1).
    pub last_term: Term,
}

/// A member's answer to a request for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteReply {
    /// True in answer to a pre-vote.
    pub pre: bool,
    /// True if the vote is granted.
    pub granted: bool,
}

/// A part of a snapshot on its way to a peer. Chunks of one snapshot arrive in order on one link;
/// the receiver accepts the snapshot when it is whole and its checksum holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The sender's term.
    pub term: Term,
    /// The snapshot.
    pub meta: SnapshotMeta,
    /// The offset of these bytes in the snapshot file.
    pub offset: u64,
    /// The length of the image. From feature level 9 on, only the last chunk need have it exactly.
    /// The others may have an estimate that lies beyond their end.
    pub total: u64,
    /// The bytes.
    pub data: bytes::Bytes,
}

/// What a node says of its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The id of its cluster, if it has learnt of it.
    pub founding: Option<Founding>,
    /// The random number that the directory was created with.
    pub directory: u64,
    /// The numbers of the latest starts from this directory, ascending; the last one is this
    /// process. None is earlier than the start in which the directory last had to catch up.
    pub boots: Vec<u64>,
    /// Its log is durable up to here.
    pub last: Index,
    /// What it claims to remember.
    pub claim: Claim,
    /// The newest list of members that it knows to be committed.
    pub members: Members,
    /// The newest feature level that its program knows.
    pub level_known: Level,
    /// The highest one that it agrees to.
    pub level_max: Level,
}

/// What a node claims to remember of its promises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Claim {
    /// Nothing: it knows that it has forgotten promises.
    #[default]
    Nothing,
    /// That this directory has made none: it is new.
    New,
    /// All of them.
    All,
}

/// A decision that must be durable before a replica may act on it, in the order of decisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalRecord {
    /// The hard state. Replaces the previous one.
    Hard(HardState),
    /// An entry to append. One at or below the last index first removes all entries from there on.
    Entry(Entry),
    /// A snapshot that is durable: entries up to it are no longer needed. If the log has no entry
    /// with that index and term, the snapshot replaces the whole log (Raft §7).
    Snapshot(SnapshotMeta),
    /// Eventual writes that this node holds and that are not in the log yet.
    Stamped(Writes),
    /// All eventual writes that this node holds. Replaces every `Stamped` and `Held` before it.
    Held(Writes),
    /// The highest version that this node may have stamped. Replaces the previous one.
    Clock(Version),
    /// The log is committed up to here, at least; never beyond its last entry. A later record never
    /// falls below an earlier one.
    Commit(Index),
    /// Keep the entries after this index although a snapshot covers them. It replaces the previous
    /// request, and is not stored.
    Retain(Option<Index>),
}

/// Raft's persistent state beside the log (Raft figure 2), the node's standing, and what it knows
/// of its cluster and its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// The vote in this term.
    pub vote: Option<NodeId>,
    /// The node's rights.
    pub standing: Standing,
    /// The id of its cluster, once the founding is committed.
    pub founding: Option<Founding>,
    /// Its memory of its peers' directories, and of its own (greeting.rs).
    pub met: BTreeMap<NodeId, Met>,
}

/// What a node remembers of a peer's directory; of its own, the start in which it last had to catch
/// up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Met {
    /// The directory's number.
    pub directory: u64,
    /// The latest start that this node has met.
    pub boot: u64,
    /// The directory holds the committed log up to here, or further.
    pub held: Index,
}

/// A node's rights. They depend on the votes and acknowledgements that it may have forgotten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// Its directory is new. The node may be a founder or may have lost its data; it takes part in
    /// nothing until every other member has told it which.
    #[default]
    Blank,
    /// It may have voted and acknowledged before its directory was lost. It stores the leader's
    /// entries, but neither votes nor campaigns until it has caught up.
    CatchingUp,
    /// Its directory is an older copy, so that it has forgotten promises. Like a blank node it
    /// takes part in nothing until every other member has answered; it is never a founder.
    RolledBack,
    /// A full member.
    Voter {
        /// The incarnations of the other members when this node founded the cluster; empty if the
        /// node came back later with an empty directory.
        founders: BTreeMap<NodeId, u64>,
    },
}

/// The state that a restarted node found on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The latest hard state; the default if there was none.
    pub hard: HardState,
    /// The latest snapshot; the default (index 0) if there was none.
    pub snapshot: SnapshotMeta,
    /// The older entries, if the start has left them on the disk.
    pub stored: Option<StoredLog>,
    /// The log after the stored entries, or else after the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// The eventual writes that the node held, in the order of their arrival; some may be in the
    /// log by now.
    pub held: Vec<Write>,
    /// No version that this node has stamped lies above this one.
    pub clock: Version,
    /// The log is committed up to here, at least.
    pub commit: Index,
    /// The highest version and the latest time in the snapshot.
    pub logged: Stamp,
}

impl Recovered {
    /// The last index of the log. A start never leaves the last entry after the snapshot on disk.
    pub fn last_index(&self) -> Index {
        self.entries.last().map_or(self.snapshot.index, |entry| entry.index)
    }
}
