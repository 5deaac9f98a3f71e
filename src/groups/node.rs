//! [`GroupNode`]: the node as [`Groups`](crate::Groups) uses it. A server implements it with its
//! core and with sockets, the simulator with events.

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
    Answer, Counts, Feed, Request, RequestHandle, SIBLINGS_MIN, SearchJob, SubscribersQuery, Ticket,
};
use nodesync_store::{ReaderJob, Resolution, Snapshot, Store};

use crate::wire::message::{BackupId, Roster};

/// The default of [`GroupSettings::piece_bytes`].
const PIECE_BYTES: usize = 16 << 20;

/// A longer reply is streamed on any node, because it would hold up its link.
const UNSTREAMED_BYTES_MAX: usize = 4 << 20;

/// Names the link by which a call has come.
pub type Way = u64;

/// Where the response to a call goes, and the caller's number for it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Own(u64),
    Link(Way, u64),
}

/// What stays the same while a node runs.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// The node.
    pub id: NodeId,
    /// Its boot number.
    pub boot: u64,
    /// The longest time that a command waits without progress.
    pub request_timeout: Duration,
    /// The greatest difference of clocks across which slots move.
    pub clock_offset_max: Duration,
    /// The longest response, in bytes.
    pub response_bytes_max: usize,
    /// A longer response travels in pieces of at least this many bytes.
    pub piece_bytes: usize,
    /// How long replies are streamed.
    pub streaming: Streaming,
    /// The address of a node of the cluster that this group extends, unless it has entered it.
    pub extends: Option<String>,
    /// The most records of a portion, unless one slot has more. It bounds the time in which no
    /// group serves them.
    pub portion_records: u64,
    /// The same for its bytes.
    pub portion_bytes: u64,
    /// The most bytes of a copy in one entry.
    pub chunk_bytes: usize,
    /// A transaction brings a heavier value to another group in parts of `chunk_bytes`.
    pub short_value_bytes: usize,
    /// The longest time for which a backup holds back the writes of a group, if commits are fast.
    pub hold_lease: Duration,
    /// Blind writes across groups wait for company while at least this many are undecided.
    pub siblings_min: usize,
}

/// The sizes of streamed replies.
#[derive(Clone, Copy, Debug)]
pub struct Streaming {
    /// An outcome of more weight stays at its owner. It is at least the size of an `Outcome`.
    pub bytes_min: usize,
    /// The longest window.
    pub window_bytes_max: usize,
}

impl Streaming {
    /// The sizes at a node whose responses travel in pieces of this length.
    pub fn for_pieces_of(piece_bytes: usize) -> Streaming {
        let bytes_min = piece_bytes.min(UNSTREAMED_BYTES_MAX);
        Streaming { bytes_min, window_bytes_max: bytes_min / 2 }
    }
}

impl GroupSettings {
    /// The settings of a node in its start `boot`, with defaults for the rest.
    pub fn new(id: NodeId, boot: u64) -> GroupSettings {
        GroupSettings {
            id,
            boot,
            request_timeout: Duration::from_secs(5),
            clock_offset_max: Duration::from_millis(500),
            response_bytes_max: 1 << 30,
            piece_bytes: PIECE_BYTES,
            streaming: Streaming::for_pieces_of(PIECE_BYTES),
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

/// A node's own group at one moment.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The group, once it is founded.
    pub group: Option<Group>,
    /// Its leader.
    pub leader: Option<NodeId>,
    /// The members that this node does not hear.
    pub away: Vec<NodeId>,
    /// Its standbys and zones.
    pub roster: Roster,
    /// Its feature level.
    pub level: Level,
    /// The bytes of memory that it has left for data.
    pub free_memory: u64,
    /// The longest write that adds data and fits at this node.
    pub write_bytes_max: u64,
    /// The refusal of new data once memory is full.
    pub oom_reason: Rejected,
    /// See [`Replica::awaited`].
    pub awaited: Index,
    /// The last index that this node knows to be committed.
    pub commit: Index,
    /// The expected time from an append to its commit.
    pub commit_time: Duration,
}

impl Facts {
    /// What a replica knows. The caller fills in the zones, and the addresses of founders.
    pub fn of(replica: &Replica) -> Facts {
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
        Facts {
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
    /// The stored names of its keys.
    pub keys: &'a BTreeSet<Key>,
    /// The number of groups that own them. 1 for commands that have met a lock, or a frozen slot.
    pub groups: usize,
    /// The number of requests that have shared it.
    pub requests: usize,
    /// The time since the first of them came.
    pub took: Duration,
    /// The number of its attempts.
    pub attempts: u32,
    /// True if its last attempt has locked the keys before it ran.
    pub has_locked: bool,
    /// How it has ended.
    pub end: TransactionEnd,
}

/// The end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEnd {
    /// It has written.
    Committed,
    /// It has only read.
    Validated,
    /// It is not done.
    Aborted,
    /// The decider has not answered.
    Unknown,
}

/// The node, and its links to the nodes of all groups. No method waits for another node.
pub trait GroupNode {
    /// The present moment.
    fn now(&self) -> Now;

    /// The time on the node's wall clock.
    fn clock(&self) -> UnixTime;

    /// The store.
    fn store(&self) -> &Arc<Store>;

    /// Causes a call of [`Groups::work`](crate::Groups::work).
    fn waker(&self) -> Waker;

    /// True if this node leads its group.
    fn is_leader(&self) -> bool;

    /// True if slots may have left the group without this node's consent.
    fn is_standby(&self) -> bool;

    /// The node's group. It may cost a lock.
    fn facts(&self) -> Facts;

    /// What the sessions of this node share.
    fn server_info(&self) -> Arc<ServerInfo>;

    /// Makes a request of the shell. Its answer comes as an input with this ticket.
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle;

    /// See [`Shell::cancel`](nodesync_service::Shell::cancel).
    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer>;

    /// See [`Shell::admit_merges`](nodesync_service::Shell::admit_merges).
    ///
    /// # Errors
    /// The reason why the writes may not travel into the log now.
    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected>;

    /// See [`Shell::drain`](nodesync_service::Shell::drain).
    fn drain(&mut self, freeze: Index, slots: SlotRange) -> bool;

    /// Hands a job to the node's [`Scripts`](nodesync_service::Scripts). Its end comes as an input.
    fn submit(&mut self, ticket: Ticket, job: Job);

    /// Hands a transaction to the node's [`Scripts`](nodesync_service::Scripts) for one run. It
    /// comes back as an input.
    fn speculate(&mut self, ticket: Ticket, speculation: Box<Speculation>);

    /// Drops the suspended script of a transaction whose attempt is aborted.
    fn abandon_speculation(&mut self, ticket: Ticket);

    /// Hands a job to a thread of search. Its end comes as an input.
    fn search(&mut self, ticket: Ticket, job: SearchJob);

    /// Hands a job to a reader thread. Its end comes as an input.
    fn load(&mut self, job: ReaderJob);

    /// Takes the report on a transaction that this node has coordinated.
    fn note_transaction(&mut self, _report: &TransactionReport<'_>) {}

    /// From now on, and while [`Groups::has_watchers`](crate::Groups::has_watchers), the keys of
    /// [`Writer::filled`](nodesync_store::Writer::filled) come as inputs. The node also follows the
    /// turns of those who pop.
    fn watch_filled(&mut self);

    /// See [`WaitingPops::rivals_of_callers`](nodesync_service::WaitingPops::rivals_of_callers).
    fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64>;

    /// See [`WaitingPops::overlooks_callers`](nodesync_service::WaitingPops::overlooks_callers).
    fn overlooks_callers(&self, queue: u32) -> bool;

    /// See [`WaitingPops::report_elements`](nodesync_service::WaitingPops::report_elements).
    fn report_elements(&mut self, reports: Vec<(Key, Counts)>);

    /// Sends a client's message to all groups, as PUBLISH does. Returns this node's listeners.
    fn publish_for_client(&mut self, publication: &Publication) -> usize;

    /// A function that counts this node's listeners of a message.
    fn listener_count(&self) -> Box<dyn Fn(&Publication) -> usize + Send + Sync>;

    /// Tells the listeners of all members of this group.
    fn publish(&mut self, publication: &Publication);

    /// Tells the listeners of this node.
    fn deliver(&mut self, publication: &Publication);

    /// The classes of keyspace notifications that this node's clients want of other groups; none
    /// while no client listens.
    fn wanted_events(&self) -> EventClasses;

    /// Gives another group's keyspace notification to those clients.
    fn notify(&mut self, publication: &Publication);

    /// From now on, and while [`Groups::wants_changes`](crate::Groups::wants_changes), the changes
    /// of each entry come as an input, after the feed has them.
    fn watch_changes(&mut self);

    /// Calls `read` with the node's feed.
    fn read_feed(&self, read: &mut dyn FnMut(&Feed));

    /// See [`Subscriptions::count`](nodesync_service::Subscriptions::count).
    fn subscribers(&self, query: &SubscribersQuery) -> Vec<(Value, u64)>;

    /// Takes a snapshot before any later request is applied. It comes as an input.
    fn take_snapshot(&mut self, id: BackupId);

    /// Writes the [resolved](Snapshot::resolved) snapshot. The result comes as an input.
    fn write_snapshot(&mut self, id: BackupId, snapshot: Box<Snapshot>, resolution: Resolution);

    /// Sends a call to the node at this address, at most once.
    fn call(&mut self, address: &str, number: u64, bytes: Bytes);

    /// Sends the response to a call. It may get lost with its link.
    fn respond(&mut self, way: Way, number: u64, bytes: Bytes);

    /// Takes a line for the node's log.
    fn log(&mut self, _line: String) {}

    /// Stops the node, because its group can never enter the cluster that it is to extend.
    fn fail(&mut self, reason: String);
}
