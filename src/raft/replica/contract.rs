//! The contract between the pure replica and the threads that drive it: [`Input`] brings events in,
//! [`Effects`] takes work out.
//!
//! **Where does AppendEntries leave?** Through [`Replica::pull`](super::Replica::pull), like every
//! message that grows with the load: a leader's appends and snapshots, a follower's forwarded
//! proposals, eventual writes on their way to be stamped or spread. A follower's ReadIndex is one
//! number, but it is pulled too: the one request then serves all reads that have gathered by the
//! time the link can write. [`Effects::pull`] only names the peers that have something to fetch.
//!
//! Every other message leaves through [`Effects::send`] or [`Effects::after_persist`]: heartbeats,
//! votes, acknowledgements. One append does too: `probe_after_snapshots` in `raft/snapshot.rs` puts
//! an empty one into `send`, because nothing is pulled for a follower that installs a snapshot.
//!
//! Bulk is pulled and not pushed, because the batch forms at the last moment. A link pulls when it
//! can write; the append then packs all that the log holds after `next`, so batches grow under load
//! by themselves. A slow link keeps no queue of copies: it pulls the log once, later. And the lock
//! around the replica is never held to build appends for a link that cannot send them; under the
//! lock a pull only clones references to entries, which the link encodes after the lock is free.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Founding, Index, Members, NodeId, Proposal, Rejected, RequestId, SnapshotMeta, Term,
    Unserved, Version, Write, Writes,
};

use super::detector::Liveness;
use super::settings::BufferBounds;
use super::{Envelope, Greeting, StoredAppend, StoredEntries, WalRecord};

/// The number of a disk job: one step's records, synced together.
pub type JobNo = u64;

/// The name of one read request of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The deadlines of a replica, each watched by a thread of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// Send heartbeats, and repeat messages that are overdue.
    Heartbeat,
    /// Campaign, or repeat a campaign without a winner.
    Election,
    /// Append the eventual writes that have gathered to the log, and the proposals that have
    /// waited long enough for a script's claim. Broadcast the commit index if the log has paused.
    /// Ask more peers for a read round that is late.
    Drain,
}

/// An event that the replica learns of.
#[derive(Clone, Debug)]
pub enum Input {
    /// A connection proposes commands. `id` comes from
    /// [`Replica::next_request`](super::Replica::next_request).
    Propose {
        /// The request's name.
        id: RequestId,
        /// Encoded commands, see [`Proposal`](nodesync_base::types::Proposal).
        commands: Bytes,
    },
    /// The scripts have run a proposal of [`Effects::delegated`], or return it.
    FinishDelegated(Box<DelegatedResult>),
    /// A connection requests a version for eventual writes. `id` comes from
    /// [`Replica::next_stamp`](super::Replica::next_stamp).
    Stamp {
        /// The request's name.
        id: RequestId,
        /// The writes, not stamped yet.
        writes: Vec<Write>,
    },
    /// A connection requests a linearizable read. The id comes from
    /// [`Replica::next_read`](super::Replica::next_read).
    Read(ReadId),
    /// A read that also needs the present time in the log, as long as the log can advance.
    ReadAfterTick(ReadId),
    /// The connection no longer waits for this read.
    CancelRead(ReadId),
    /// A message from a peer.
    Message(Envelope),
    /// A deadline has passed (see [`Replica::deadline`](super::Replica::deadline)). An early alarm
    /// is harmless.
    Alarm(Alarm),
    /// The detector's verdict on a peer has changed.
    Peer {
        /// The peer.
        peer: NodeId,
        /// The new verdict.
        liveness: Liveness,
    },
    /// Bytes have come from this peer, but not the end of a message yet.
    Heard(NodeId),
    /// The peer's port refuses connections: its process is gone.
    PeerGone(NodeId),
    /// This peer's greeting was accepted (see [`Replica::objection`](super::Replica::objection)).
    Greeted {
        /// The peer.
        peer: NodeId,
        /// Its greeting.
        greeting: Greeting,
    },
    /// This peer belongs to another cluster, and has proved that it knows the password.
    Foreign {
        /// The peer.
        peer: NodeId,
        /// The id of its cluster.
        founding: Founding,
        /// That cluster counts this node among its members.
        counts_on_us: bool,
    },
    /// This peer has turned this node away: this node's directory is an older copy.
    RolledBack(NodeId),
    /// This peer has turned this node away: it is no member any more.
    Removed(NodeId),
    /// A member has answered this node's request to be added with this committed list.
    Added(Box<Members>),
    /// A new link to this peer is up. Messages on the old link may be lost.
    LinkUp(NodeId),
    /// Everything up to and including this job is durable.
    Persisted(JobNo),
    /// The machine's wall clock, in microseconds since 1970. Reported at each heartbeat.
    Clock(u64),
    /// The store has applied a [checkpoint](nodesync_base::types::Payload::Checkpoint).
    CheckpointApplied {
        /// The checkpoint's index in the log.
        index: Index,
        /// The digest of the state there.
        digest: u64,
    },
    /// This snapshot is durable on this node.
    SnapshotTaken {
        /// The snapshot.
        meta: SnapshotMeta,
        /// The snapshot's length in bytes.
        bytes: u64,
    },
    /// The snapshot that [`Apply::Snapshot`] asked for could not be written.
    SnapshotFailed,
    /// The entries of a [`Pull::Stored`], which end at this index, could not be read.
    EntriesUnreadable(Index),
    /// The archive lacks the entries after this index: keep those that are still on the disk. The
    /// hold ends beyond the bound of retention. After a restart, repeat it before the store is
    /// first measured.
    HoldLog(Index),
    /// A peer's snapshot of this many bytes has found no space on the disk.
    NoSpaceForSnapshot(u64),
    /// A restart must know that the log is committed up to here, which it is.
    PersistCommit(Index),
    /// A backup asks for a snapshot of all that is committed here, unless there is one.
    TakeSnapshot,
    /// A snapshot from a peer is complete, verified and durable on this node.
    SnapshotArrived {
        /// The sender.
        from: NodeId,
        /// The snapshot.
        meta: SnapshotMeta,
        /// The cluster id in the snapshot.
        founding: Option<Founding>,
        /// The members in the snapshot; `None` if they have not changed since the founding.
        members: Option<Members>,
    },
    /// The transfer of a snapshot to this peer has ended.
    SnapshotSent {
        /// The peer.
        to: NodeId,
        /// True if all of it was sent.
        sent: bool,
    },
    /// The transfer of a snapshot to this peer has ended at a damaged file.
    SnapshotUnreadable(NodeId),
    /// The apply thread has begun a snapshot at its own index, so that values can leave the memory.
    SnapshotBegun,
    /// The memory of the store and of its latest changes, as measured at this index. Reported at
    /// each heartbeat.
    StoreMeasured {
        /// About the bytes that it takes.
        bytes: u64,
        /// The part of these that is data, as a [`MemoryLimit`](nodesync_base::types::MemoryLimit)
        /// counts.
        data: u64,
        /// The part that is indexes of search. It shrinks with the data.
        indexes: u64,
        /// The bytes of later entries for whose documents the indexes have memory, if that is
        /// limited. Further writes wait for the next measurement.
        index_window: Option<u64>,
        /// The tombstones, which are no part of `bytes`.
        tombstones: TombstoneMemory,
        /// Further bytes that must stay free for a copy of a huge value.
        copy_reserve: u64,
        /// The part of the data that is in memory, if the node has `--maxdisk`.
        tier: Option<nodesync_base::types::TierMemory>,
        /// Whether eviction can free a part of `data`. Each change brings a measurement.
        evictable: nodesync_base::types::Evictable,
        /// The last index that it has applied.
        applied: Index,
    },
    /// The memory that the process has left. Reported at each heartbeat, after the store.
    ProcessMeasured(ProcessHeadroom),
    /// Since the last such report, writes have done this much work beyond their own length: see
    /// `commands::Cost`. Reported at each heartbeat if there was any.
    StoreWorked(u64),
    /// Data may take this many bytes of memory from now on; 0 for no bound.
    MemoryBound(u64),
    /// The bounds that follow from a new `maxmemory` or `maxdisk`.
    BufferBounds(BufferBounds),
    /// `maxdisk` has changed to this. A measurement follows.
    DiskBound(u64),
    /// The disk has no space for further log segments, or has space again.
    DiskFull(bool),
    /// The space of the disk; `None` if its file system reports no size. Reported about once a
    /// second, and after each snapshot.
    DiskMeasured(Option<DiskSpace>),
    /// Whether this node has indexes of search that all answer queries. Heartbeats pass it on.
    ServesQueries(bool),
    /// This node's place among the members with long requests. Heartbeats pass it on.
    RequestTicket(Option<u64>),
    /// A client waits until other members have applied the log up to this committed index.
    AwaitApplied(Index),
    /// The answer to [`Apply::Report`]: the store has applied the log up to here.
    Applied(Index),
    /// A decision of repair.
    Repair(RepairInput),
    /// The node is about to stop: take no new requests, hand the leadership over.
    Stop,
}

/// The memory that a process has left. The default knows nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessHeadroom {
    /// The bytes by which it may grow before it takes no more data; `None` far from that point.
    pub free: Option<u64>,
    /// The size of data that no write may pass, if the system reports the size of the process.
    pub data_max: Option<u64>,
    /// True under `ulimit`, where the addresses may run out before the measured memory.
    pub counts_addresses: bool,
    /// True while it holds values that the store does not: for a snapshot, as garbage, or as a
    /// second state.
    pub holds_old_values: bool,
}

/// A decision of repair that concerns the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairInput {
    /// Only a peer's state can mend this node's, or that is no longer so.
    NeedsState(bool),
    /// A catch-up by digests has failed: the leader should send its snapshot.
    WantsWholeSnapshot,
    /// Take a snapshot soon, even if nothing has been committed since the latest one.
    RenewSnapshot,
    /// A segment of the log is damaged. The next start must need none of the present ones.
    LogDamaged,
    /// Send no follower the entries up to this one, which may be void.
    Withhold(Index),
}

/// The entry that takes the place of a delegated proposal.
#[derive(Clone, Debug)]
pub struct DelegatedResult {
    /// The id of the proposal.
    pub id: RequestId,
    /// The encoded replies and effects.
    pub commands: Bytes,
    /// Granted once the entry is committed, or once this node can no longer commit it.
    pub read: ReadId,
}

/// A measurement of the data directory and its file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free space, as `df` shows it.
    pub free: u64,
    /// The free space, and the space that the node holds for a small snapshot.
    pub for_snapshot: u64,
    /// The free space once temporary and obsolete files are gone, and the log has all its spares.
    pub usable: u64,
    /// The usable space after a snapshot of no data.
    pub without_data: u64,
    /// The log segments that the next snapshot releases.
    pub sealed: u64,
    /// The latest snapshot.
    pub snapshot: u64,
    /// The length of a log segment.
    pub segment: u64,
}

/// Work for the thread that owns the store, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Apply {
    /// Apply these committed entries. The first one follows the last of the previous work.
    Entries(Vec<Entry>),
    /// Read these committed entries from the disk, and apply them.
    Stored(StoredEntries),
    /// Replace the whole state by this snapshot, which is on this node's disk.
    Restore(SnapshotMeta),
    /// Take a snapshot of the state after the last entry.
    Snapshot(SnapshotMeta),
    /// Refuse the reads that wait for later entries: this node does not get any.
    RefuseReads(Rejected),
    /// Report the applied index by [`Input::Applied`], after the work before this one.
    Report,
}

/// An event for the node's own log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This node campaigns.
    Campaign {
        /// The term that it campaigns for (with a pre-vote: the term that would follow).
        term: Term,
        /// The reason.
        cause: Cause,
    },
    /// A leader is known.
    Leader {
        /// The leader.
        leader: NodeId,
        /// Its term.
        term: Term,
    },
    /// This node no longer leads.
    SteppedDown(Cause),
    /// This node hands the leadership over.
    Transfer {
        /// The target.
        to: NodeId,
    },
    /// The target did not take the leadership over in time.
    TransferFailed {
        /// The target.
        to: NodeId,
    },
    /// This node is a founder of the cluster together with all others.
    Founded,
    /// This node has an empty directory, and its peers belong to different clusters: it waits.
    ClustersMixed {
        /// The peers that belong to a cluster, each with the cluster's id.
        peers: Vec<(NodeId, u64)>,
    },
    /// The cluster's founding is committed.
    FoundingCommitted(Founding),
    /// A peer has proved that this node's directory is an older copy; this node has to catch up.
    RolledBack {
        /// The peer.
        by: NodeId,
    },
    /// A follower has committed entries that this leader does not have; this node has to catch up.
    Outrun {
        /// The follower.
        peer: NodeId,
        /// Its commit index.
        commit: Index,
        /// The end of this node's log.
        last: Index,
    },
    /// This node's directory is empty in a cluster that exists; it has to catch up first.
    CatchingUp,
    /// This node has caught up and is a full member.
    CaughtUp,
    /// The members have let this newcomer in.
    LetIn,
    /// The members have changed, and the change is committed.
    Members(Members),
    /// No leader can be elected: these members have lost their directories, and with them votes and
    /// acknowledgements, and the others are no majority.
    DirectoriesLost {
        /// All of them.
        members: Vec<NodeId>,
    },
    /// Fewer nodes than a majority are alive.
    QuorumLost {
        /// The node that stamps eventual writes meanwhile: the highest one alive.
        stamper: NodeId,
    },
    /// A majority is alive again.
    QuorumBack,
    /// This leader has tombstones forgotten for lack of memory, although members are absent.
    TombstonesPurged {
        /// The members whose undrained eventual writes may come too late now.
        absent: Vec<NodeId>,
    },
    /// The memory of this node or of another live one is full, or no longer.
    Memory {
        /// True if writes that add data are refused from now on.
        is_full: bool,
        /// The bytes that count on this node.
        used: u64,
    },
    /// The data has reached the `maxdisk` of a live node. [`Event::Memory`] reports the end.
    MaxdiskReached {
        /// The size of the data.
        data: u64,
    },
    /// This node's disk takes nothing, and its memory no more entries: it serves no strong command.
    CutOff(Rejected),
    /// The wall clock has jumped so far that it is not believed.
    ClockJumped {
        /// Microseconds ahead of the expected time; negative if behind.
        by: i64,
    },
    /// The wall clock has jumped, and the new time is believed: it has lasted, and there is no
    /// other node to ask.
    ClockFollowed {
        /// Microseconds ahead of the former time; negative if behind.
        by: i64,
    },
    /// A peer has sent eventual writes with versions or a clock from too far in the future.
    FutureWrites {
        /// The peer.
        from: NodeId,
        /// Microseconds ahead of this node's clock.
        ahead: u64,
    },
    /// Of the members that are alive, at least as many contradict this node's clock as confirm it:
    /// this node stamps nothing.
    ClockDoubted {
        /// The number of members that contradict.
        members: usize,
    },
    /// This node's versions lie so far ahead of clock and log that its peers do not take them: it
    /// stamps nothing as long as it hears peers.
    VersionsBarred {
        /// Microseconds ahead of the clock.
        ahead: u64,
    },
    /// Versions lie a minute or more ahead of this node's clock: new versions continue from them.
    VersionsAhead {
        /// Microseconds ahead.
        ahead: u64,
    },
    /// All versions are used up: this node can stamp nothing.
    VersionsUsedUp,
}

/// The cause of a campaign, or of a leader's step down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No leader was heard within the election timeout.
    LeaderSilent,
    /// The leader's process is gone.
    LeaderGone,
    /// The leader handed over.
    Transfer,
    /// This node is the only member.
    Alone,
    /// No majority was heard within the election timeout.
    QuorumLost,
    /// The disk has not answered within the disk timeout.
    DiskStalled,
    /// A peer is in a newer term.
    NewerTerm,
    /// A follower has committed more than this leader's log holds.
    Outrun,
}

/// Why a node's directory must not be used as it is: the node stops.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The state at this checkpoint differs from the majority's.
    #[error("the state of this node at index {0} differs from that of the other members")]
    Diverged(Index),
    /// The leader's log contradicts an entry that is committed here.
    #[error(
        "the log of {leader} holds an entry of term {theirs} at index {index}, where term {ours} \
         is committed here"
    )]
    Contradicted {
        /// The leader.
        leader: NodeId,
        /// The index.
        index: Index,
        /// The term here.
        ours: Term,
        /// The term there.
        theirs: Term,
    },
    /// This node is a member of another cluster. It has lost its directory, and has founded a
    /// cluster of its own.
    #[error("node {id} is a member of cluster {theirs}, and has founded another one alone")]
    Stray {
        /// This node.
        id: NodeId,
        /// The id of its cluster.
        theirs: Founding,
    },
    /// The members have removed this node.
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
    /// A majority of the members belongs to another cluster.
    #[error(
        "this data directory belongs to cluster {ours}; the other members' cluster is {theirs}"
    )]
    Foreign {
        /// The cluster id in this directory.
        ours: Founding,
        /// The cluster id of the others.
        theirs: Founding,
    },
}

/// Work that follows from steps. [`Replica::step`](super::Replica::step) fills it; the driver
/// carries it out in this order and empties it.
#[derive(Debug, Default)]
pub struct Effects {
    /// Records to write to the log in this order and to sync together.
    pub persist: Vec<WalRecord>,
    /// Messages to send once `persist` and everything before it is durable.
    pub after_persist: Vec<Envelope>,
    /// The job to report as [`Input::Persisted`] once that is done; 0 if there is nothing to write.
    pub job: JobNo,
    /// Messages to send at once.
    pub send: Vec<Envelope>,
    /// Peers for which [`Replica::pull`](super::Replica::pull) has a message. They may repeat.
    pub pull: Vec<NodeId>,
    /// Work for the store, in order.
    pub apply: Vec<Apply>,
    /// Reads that may be served once the store has applied this index.
    pub reads: Vec<(ReadId, Index)>,
    /// The leader's own claims, which are granted without an entry.
    pub claimed: Vec<Proposal>,
    /// Proposals for this node's scripts to run, each with the time of its arrival.
    pub delegated: Vec<(Now, Proposal)>,
    /// Stamped writes of this node's clients: put them into the store's overlay, then answer.
    pub stamped: Vec<(RequestId, Writes)>,
    /// Stamped writes from peers, for the overlay.
    pub spread: Vec<Writes>,
    /// Proposals that end without outcomes.
    pub refuse: Vec<(RequestId, Unserved)>,
    /// Eventual writes that end without a version.
    pub refuse_stamps: Vec<(RequestId, Unserved)>,
    /// Reads that cannot be served.
    pub refuse_reads: Vec<(ReadId, Rejected)>,
    /// Events for the node's own log.
    pub events: Vec<Event>,
    /// A broken invariant: the node must stop.
    pub fatal: Option<String>,
    /// The node must stop, and its directory must not be used as it is.
    pub unusable: Option<Unusable>,
}

/// The next transmission for a peer, see [`Replica::pull`](super::Replica::pull).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "nearly all are messages, and a box would allocate")]
pub enum Pull {
    /// Send this message.
    Message(Envelope),
    /// Read entries from the disk and send them, or else report [`Input::EntriesUnreadable`].
    Stored(Box<StoredAppend>),
    /// Send this snapshot, then report [`Input::SnapshotSent`].
    Snapshot(SnapshotMeta),
}

/// The tombstones of a store, as far as checkpoints and the reserve of disk space depend on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TombstoneMemory {
    /// About the bytes that they take.
    pub bytes: u64,
    /// The most bytes that they, the history of deletions and the completions take in a snapshot.
    pub snapshot_bytes: u64,
    /// True if the latest checkpoint has forgotten as many as it may.
    pub is_purge_unfinished: bool,
    /// The latest version in the store. No tombstone has a later one.
    pub latest: Version,
}
