//! This crate connects a node to the other Raft groups of its cluster. It does no I/O and reads no
//! clock, so that the simulator can run it. [`GroupNode`] is the trait through which it reaches
//! everything else: the store, the node's threads, and the links to other nodes. A server
//! implements the trait with sockets, the simulator with events.
//!
//! The file also has the settings and reports that cross this boundary. A *call* is a request to
//! another node, or to this node itself. A *ticket* is an id that pairs a request with its result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Group, SlotRange};
use nodesync_base::types::{
    Index, Key, Level, MemberRole, NodeId, Publication, Rejected, UnixTime, Value, Version,
};
use nodesync_protocol::{EventClasses, Job, ServerInfo};
use nodesync_raft::replica::Replica;
use nodesync_script_runs::speculation::Speculation;
use nodesync_service::{
    Answer, ElementCounts, Feed, InvalidatedKeys, Request, RequestHandle, SIBLINGS_MIN, SearchJob,
    SubscribersQuery, Ticket,
};
use nodesync_store::{ReaderJob, Resolution, Snapshot, Store};

use crate::wire::message::{BackupId, Roster};

/// The default of [`GroupSettings::piece_bytes`].
const PIECE_BYTES: usize = 16 << 20;

/// Every node streams a longer reply, because one response of that length would block its link.
const UNSTREAMED_BYTES_MAX: usize = 4 << 20;

/// Identifies the link on which a call has arrived.
pub type LinkId = u64;

/// Where the response to a call goes, and the caller's number for it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Own(u64),
    Link(LinkId, u64),
}

/// The settings of [`Groups`](crate::Groups). They do not change while the node runs.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// This node's id.
    pub id: NodeId,
    /// This node's boot number, which keeps request ids unique across restarts.
    pub boot: u64,
    /// The longest time that a command waits without progress.
    pub request_timeout: Duration,
    /// The greatest clock difference between two groups at which slots still move.
    pub clock_offset_max: Duration,
    /// The longest response, in bytes.
    pub response_bytes_max: usize,
    /// A longer response travels in pieces of at least this many bytes.
    pub piece_bytes: usize,
    /// The sizes of streamed replies.
    pub streaming: StreamingSizes,
    /// The address of a node of the cluster that this group is to enter. Unused once it has
    /// entered.
    pub extends: Option<String>,
    /// The most records in one batch of a slot move, unless a single slot has more. This bounds the
    /// time in which no group serves them.
    pub portion_records: u64,
    /// The most bytes in one batch of a move, unless a single slot has more.
    pub portion_bytes: u64,
    /// The most bytes of copied records in one log entry.
    pub chunk_bytes: usize,
    /// A transaction sends a larger value to another group in parts of `chunk_bytes`.
    pub short_value_bytes: usize,
    /// The longest time for which a backup holds back the writes of a group, if commits are fast.
    pub hold_lease: Duration,
    /// From this many undecided blind writes (such as MSET, which read nothing) across groups on,
    /// further ones wait to share a transaction.
    pub siblings_min: usize,
}

/// The sizes of streamed replies.
#[derive(Clone, Copy, Debug)]
pub struct StreamingSizes {
    /// A larger command result stays at the node that has computed it, and is streamed. At least
    /// the size of an `Outcome`.
    pub bytes_min: usize,
    /// The most bytes of a reply that one call fetches.
    pub window_bytes_max: usize,
}

impl StreamingSizes {
    /// The sizes at a node whose responses travel in pieces of this length.
    pub fn for_pieces_of(piece_bytes: usize) -> StreamingSizes {
        let bytes_min = piece_bytes.min(UNSTREAMED_BYTES_MAX);
        StreamingSizes { bytes_min, window_bytes_max: bytes_min / 2 }
    }
}

impl GroupSettings {
    /// The default settings for the node `id` with this boot number.
    pub fn new(id: NodeId, boot: u64) -> GroupSettings {
        GroupSettings {
            id,
            boot,
            request_timeout: Duration::from_secs(5),
            clock_offset_max: Duration::from_millis(500),
            response_bytes_max: 1 << 30,
            piece_bytes: PIECE_BYTES,
            streaming: StreamingSizes::for_pieces_of(PIECE_BYTES),
            extends: None,
            portion_records: 10_000,
            portion_bytes: 4 << 20,
            // With its headers an entry must fit a block of 256 kB: the next size is 320 kB.
            chunk_bytes: 240 << 10,
            short_value_bytes: 1 << 20,
            hold_lease: Duration::from_millis(80),
            siblings_min: SIBLINGS_MIN,
        }
    }
}

/// The current state of a node's own group, as that node knows it.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    /// The group, once it is founded.
    pub group: Option<Group>,
    /// The group's leader.
    pub leader: Option<NodeId>,
    /// The members that this node does not hear.
    pub away: Vec<NodeId>,
    /// The group's standbys (members that never vote) and availability zones.
    pub roster: Roster,
    /// The group's feature level: the newest format that all its members understand.
    pub level: Level,
    /// The bytes of memory that the group has left for data.
    pub free_memory: u64,
    /// The length of the longest write that adds data and still fits at this node.
    pub write_bytes_max: u64,
    /// The error for new data once memory is full.
    pub oom_reason: Rejected,
    /// The index that the store must apply before this node knows its state: [`Replica::awaited`].
    pub awaited: Index,
    /// The last index that this node knows to be committed.
    pub commit: Index,
    /// The expected time from an append to its commit.
    pub commit_time: Duration,
}

impl GroupStatus {
    /// Reads the status from a replica. The caller fills in the zones and the founders' addresses.
    pub fn of(replica: &Replica) -> GroupStatus {
        let (members, status) = (replica.members(), replica.status());
        let group = replica.greeting().founding.map(|founding| Group {
            founding,
            members_epoch: replica.committed_members().epoch(),
            members: members.iter().map(|member| (member.id, member.address.clone())).collect(),
        });
        let away = status.peers.iter().filter(|peer| !peer.alive).map(|peer| peer.id).collect();
        let (level, free_memory) = (replica.committed_members().level(), replica.memory_left());
        let standbys = members.iter().filter(|member| member.role == MemberRole::Standby);
        let standbys = standbys.map(|member| member.id).collect();
        GroupStatus {
            group,
            leader: status.leader,
            away,
            roster: Roster { standbys, ..Roster::default() },
            level,
            free_memory,
            write_bytes_max: replica.write_bytes_max(),
            oom_reason: replica.oom_reason(),
            awaited: status.awaited,
            commit: status.commit,
            commit_time: status.timeouts.commit,
        }
    }
}

/// A transaction that this node has coordinated, for its statistics.
#[derive(Debug)]
pub struct TransactionReport<'a> {
    /// The stored names of the transaction's keys.
    pub keys: &'a BTreeSet<Key>,
    /// The number of groups that own the keys. It is 1 for commands that became a transaction
    /// because of a lock, or a slot that a move has frozen.
    pub groups: usize,
    /// The number of client requests that have shared the transaction.
    pub requests: usize,
    /// The time since the first of those requests arrived.
    pub took: Duration,
    /// The number of attempts.
    pub attempts: u32,
    /// True if the last attempt locked the keys before it executed.
    pub has_locked: bool,
    /// How the transaction has ended.
    pub end: TransactionEnd,
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEnd {
    /// The transaction has committed its writes.
    Committed,
    /// The transaction has only read, and its reads are validated.
    Validated,
    /// The transaction is certainly not done.
    Aborted,
    /// The group that decides the commit has not answered.
    Unknown,
}

/// The node, and its links to the nodes of all groups. No method waits for another node.
///
/// A result that "comes as an input" is a [`GroupInput`](crate::GroupInput) of a later turn.
pub trait GroupNode {
    /// The time on the node's monotonic clock.
    fn now(&self) -> Now;

    /// The time on the node's wall clock.
    fn clock(&self) -> UnixTime;

    /// The store.
    fn store(&self) -> &Arc<Store>;

    /// A waker that causes a call of [`Groups::work`](crate::Groups::work).
    fn waker(&self) -> Waker;

    /// True if this node leads its group.
    fn is_leader(&self) -> bool;

    /// True if this node is a standby: slots can leave the group without its consent.
    fn is_standby(&self) -> bool;

    /// The status of the node's group. It may cost a lock.
    fn facts(&self) -> GroupStatus;

    /// The settings and limits that the connections of this node share.
    fn server_info(&self) -> Arc<ServerInfo>;

    /// Submits a request to the node's own replica. The answer comes as an input with this ticket.
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle;

    /// Cancels a submitted request. The answer says whether it may still be done; `None` if another
    /// answer is already on its way.
    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer>;

    /// Checks that `len` bytes of eventual writes, up to the version `newest`, may enter the log
    /// together with a command that depends on them. An eventual write is acknowledged by one node,
    /// and *drained* into the log later.
    ///
    /// # Errors
    /// The reason why the writes may not enter the log now.
    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected>;

    /// True once this node holds no eventual write and no lock for these slots, and will take none.
    /// Until then, ask again. A move has frozen the slots at the log index `freeze`.
    fn drain(&mut self, freeze: Index, slots: SlotRange) -> bool;

    /// Hands a job (a connection's script commands) to the node's script runner. Its end comes as
    /// an input.
    fn submit(&mut self, ticket: Ticket, job: Box<Job>);

    /// Hands a transaction to the node's script runner, which runs its scripts once without
    /// applying their writes. It comes back as an input.
    fn speculate(&mut self, ticket: Ticket, speculation: Box<Speculation>);

    /// Drops the suspended script of a transaction whose attempt is aborted.
    fn abandon_speculation(&mut self, ticket: Ticket);

    /// Tells the clients that cache these keys of other groups to drop them.
    fn invalidate(&mut self, _keys: &[Key]) {}

    /// Hands a job to a search thread. Its end comes as an input.
    fn search(&mut self, ticket: Ticket, job: SearchJob);

    /// Hands a job to a reader thread, which may read the disk or compute for long. Its end comes
    /// as an input.
    fn load(&mut self, job: ReaderJob);

    /// Takes the report on a transaction that this node has coordinated.
    fn note_transaction(&mut self, _report: &TransactionReport<'_>) {}

    /// Starts reporting the keys that get elements, as inputs, for as long as
    /// [`Groups::has_watchers`](crate::Groups::has_watchers) holds. The node also tracks whose turn
    /// it is to pop.
    fn watch_filled(&mut self);

    /// For each node of another group that waits in this key's queue of blocked pops: how many
    /// blocked clients of this group are ahead of it.
    fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64>;

    /// True if this group's own nodes pop from the queue, and leave no turn to another group.
    fn overlooks_callers(&self, queue: u32) -> bool;

    /// Tells this node's blocked clients which keys of other groups have elements.
    fn report_elements(&mut self, reports: Vec<(Key, ElementCounts)>);

    /// Sends a client's message to all groups, as PUBLISH does. Returns the number of receivers at
    /// this node.
    fn publish_for_client(&mut self, publication: &Publication) -> usize;

    /// A function that counts this node's subscribers to a message.
    fn listener_count(&self) -> Box<dyn Fn(&Publication) -> usize + Send + Sync>;

    /// Sends a message to the subscribers of all members of this group.
    fn publish(&mut self, publication: &Publication);

    /// Sends a message to the subscribers of this node.
    fn deliver(&mut self, publication: &Publication);

    /// The classes of keyspace notifications that this node's clients want from other groups. Empty
    /// while no client listens.
    fn wanted_events(&self) -> EventClasses;

    /// Gives another group's keyspace notification to this node's clients.
    fn notify(&mut self, publication: &Publication);

    /// True while a client of this node tracks prefixes (`CLIENT TRACKING ON BCAST`).
    fn tracks_prefixes(&self) -> bool;

    /// Gives another group's changes to the clients that track prefixes.
    fn invalidate_prefixes(&mut self, stale: InvalidatedKeys);

    /// Starts reporting the changes of each entry, as inputs, for as long as
    /// [`Groups::wants_changes`](crate::Groups::wants_changes) holds. The feed gets the changes
    /// first.
    fn watch_changes(&mut self);

    /// Calls `read` with the node's feed: the recent changes of keys, which `CHANGES` serves.
    fn read_feed(&self, read: &mut dyn FnMut(&Feed));

    /// The channels or patterns of a query that have subscribers at this node, each with their
    /// number.
    fn subscribers(&self, query: &SubscribersQuery) -> Vec<(Value, u64)>;

    /// Takes a snapshot before any later request is applied. It comes as an input.
    fn take_snapshot(&mut self, id: BackupId);

    /// Writes the [resolved](Snapshot::resolved) snapshot. The result comes as an input.
    fn write_snapshot(&mut self, id: BackupId, snapshot: Box<Snapshot>, resolution: Resolution);

    /// Sends a call to the node at this address, at most once.
    fn call(&mut self, address: &str, number: u64, bytes: Bytes);

    /// Sends the response to a call. It may get lost with its link.
    fn respond(&mut self, link_id: LinkId, number: u64, bytes: Bytes);

    /// Writes a line to the node's log file.
    fn log(&mut self, _line: String) {}

    /// Stops the node, because its group can never enter the cluster that it is to extend.
    fn fail(&mut self, reason: String);
}
