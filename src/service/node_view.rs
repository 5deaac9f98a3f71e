//! A connection needs the node's clock, store and queues, but must run unchanged in the server, the
//! simulator and the tests. So it sees the node only through [`NodeView`], which consists of one
//! trait for each job. A view belongs to one client: "the client" below is that one.
//!
//! Only the two methods for pushes have a default. So a new method makes the server, the simulator
//! and the tests each say what they do. `sim/node/left_out.rs` lists the simulator's omissions.
//!
//! A *run* is a batch of a client's pipelined commands, and a *job* a batch with scripts. An
//! *eventual* write is acknowledged before it is in the log, and is *undrained* until the log has
//! it.

use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Index, Key, Level, MemberChange, NodeId, Outcome, Rejected, UnixTime, Version,
};
use nodesync_commands::{Command, GroupConsumer};
use nodesync_protocol::{
    BlockingPop, CommandStats, Job, JobEnd, MigrateRequest, NodeRequest, Profile, Push, Reply,
    RunKeys, SubscriptionChange, UnblockMode,
};
use nodesync_raft::replica::Status;
use nodesync_store::{Merges, ReaderJob, Store};

use crate::blocking::pops::{BlockedId, PopState};
use crate::feed::{Compacted, FeedPage, RedisReplicas};
use crate::search::{SearchEnd, SearchJob};
use crate::tracking::ChangeSource;
use crate::wait::ReplicaWait;

/// The entry of the log that a client has waited for.
#[derive(Clone, Copy, Debug)]
pub struct AwaitedEntry {
    /// The index of the entry.
    pub entry: Index,
    /// The time at which the client's request began.
    pub since: Now,
}

/// The number of clients per node whose proposals may read long values at the same time. All
/// clients of all nodes wait while such a proposal is applied.
pub const WORK_PERMITS_MAX: usize = 1;

/// What a launched run (a batch of pipelined commands) needs from the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunKind {
    /// A proposal: the run has a write, or must be ordered by the log.
    #[default]
    Write,
    /// A ReadIndex (thesis §6.4), after which its reads are linearizable.
    Read,
    /// Versions for the run's eventual blind writes: SET without options, MSET, DEL, UNLINK.
    Stamp,
    /// Nothing: the run's eventual reads see the node's own state.
    LocalRead,
    /// A job at the node's thread for scripts.
    Script,
}

/// A permit to propose slow commands, which block the log for a while. Dropping it returns it.
pub type WorkPermit = Arc<dyn fmt::Debug + Send + Sync>;

/// An event of the node that a client waits for.
#[derive(Clone, Copy, Debug)]
pub enum Signal {
    /// A key has changed.
    Change,
    /// Enough other nodes hold the writes of a WAIT.
    Replicas(ReplicaWait),
    /// Another client has given back its [`WorkPermit`].
    Permit,
    /// The node has applied entries, or has learned of a new leader, a new feature level or the
    /// index that it must reach after its start. MEMBER and the clients of a loading node wait for
    /// this.
    Progress,
}

/// The node as a connection sees it. Each type with all of these traits implements `NodeView`.
pub trait NodeView:
    NodeState
    + StoreReads
    + NodeCommands
    + BlockingPops
    + WakeUps
    + Throttling
    + Administration
    + KeyTracking
    + Monitoring
{
}

impl<T> NodeView for T where
    T: NodeState
        + StoreReads
        + NodeCommands
        + BlockingPops
        + WakeUps
        + Throttling
        + Administration
        + KeyTracking
        + Monitoring
{
}

/// The clocks of the node, and its state in the cluster.
pub trait NodeState {
    /// The present time on the monotonic clock.
    fn now(&self) -> Now;

    /// The time on this node's wall clock when the client's turn began.
    fn clock(&self) -> UnixTime;

    /// The time at which the client's turn began. All input that the client executes in this turn
    /// had arrived by then.
    fn turn(&self) -> Now;

    /// The leader, if one is known.
    fn leader(&self) -> Option<NodeId>;

    /// The id of the cluster, once the node knows its founding.
    fn cluster_id(&self) -> Option<u64>;

    /// The present state of the node's Raft replica.
    fn status(&self) -> Status;

    /// The cluster's feature level: the newest format that all members understand.
    fn level(&self) -> Level;

    /// True if the node is a standby. It takes no eventual writes, so they must go through the log.
    fn is_standby(&self) -> bool;

    /// True while a new cluster waits for its first feature level.
    fn awaits_level(&self) -> bool;

    /// The index that the store must reach before this node knows the state of its cluster: see
    /// [`Replica::awaited`](nodesync_raft::replica::Replica::awaited). `None` once the store has
    /// reached it.
    fn awaited(&self) -> Option<Index>;

    /// Checks that undrained eventual writes, which the log lacks so far, may enter the log: see
    /// [`Shell::admit_merges`](super::Shell::admit_merges).
    ///
    /// # Errors
    /// The reason why the writes may not enter the log now.
    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected>;

    /// True once the node is asked to stop, which ends all waits.
    fn is_stopping(&self) -> bool;

    /// True if enough clients share this turn to prefetch their keys together.
    fn is_in_crowd(&self) -> bool;
}

/// Reads of the node's store. The simulator and the tests record the calls of `read` and
/// `undrained`, so a connection must not ask the store for these itself.
pub trait StoreReads {
    /// Executes a read on the store as of the last applied entry, and if it `is_local` with this
    /// node's undrained eventual writes on top. `clock` is this node's wall clock.
    fn read(&self, command: &Command<'_>, is_local: bool, clock: UnixTime) -> Outcome;

    /// The node's store.
    fn store(&self) -> &Store;

    /// Hands a job to a reader thread. The node wakes the client once the job has ended.
    fn submit_read(&self, job: ReaderJob);

    /// The undrained eventual writes to the keys of these encoded commands.
    fn undrained(&self, commands: &[u8]) -> Merges;

    /// The latest changes of keys. `None` if the node does not keep them: see
    /// [`Feed::page`](super::Feed::page).
    fn changes(&self, since: Option<Index>, count: usize) -> Option<Result<FeedPage, Compacted>>;

    /// The latest changes for a Redis replica: see
    /// [`Feed::replica_page`](super::Feed::replica_page).
    fn replica_changes(
        &self,
        since: Option<Index>,
        count: usize,
    ) -> Option<Result<FeedPage, Compacted>>;
}

/// Commands that the node executes for the client: node requests, subscriptions, scripts, queries.
pub trait NodeCommands {
    /// Answers a request to the node. The connection itself answers WAIT, CHANGES and `Listen`.
    fn answer(&self, profile: &Profile, request: &NodeRequest) -> Reply;

    /// Changes the subscriptions of the client. Calls `say` for each message that was published to
    /// the client before the change.
    fn listen(&self, listening: &SubscriptionChange, say: &mut dyn FnMut(&Push));

    /// Calls a function with the node's list of the replicas that have sent PSYNC.
    fn redis_replicas<T>(&self, act: impl FnOnce(&mut RedisReplicas) -> T) -> T;

    /// Hands the client's job to the node's thread for scripts. The node wakes the client once the
    /// job has ended.
    fn submit(&self, job: Box<Job>);

    /// Takes the result of the client's oldest script job, if that job has ended.
    fn job_end(&self) -> Option<JobEnd>;

    /// Hands a job to a search thread. The node wakes the client once the job has ended.
    fn search(&self, job: SearchJob);

    /// Takes the result of the client's search job, if that job has ended.
    fn search_end(&self) -> Option<SearchEnd>;
}

/// The queues of clients that wait for elements: BLPOP and its relatives.
pub trait BlockingPops {
    /// True if clients are blocked on any of these keys.
    fn has_blocked_clients(&self, keys: &[Key]) -> bool;

    /// Adds the client to the queues of its keys. The node wakes the client once it is served. With
    /// `must_ask` the client has not tried to pop from the keys itself.
    fn block_on_keys(&self, pop: &Arc<BlockingPop>, must_ask: bool) -> BlockedId;

    /// The state of the client's pop: see [`WaitingPops::state`](super::WaitingPops::state).
    fn pop_state(&self, id: BlockedId, is_over: bool) -> PopState;

    /// Takes the client out of its queues: see [`WaitingPops::leave`](super::WaitingPops::leave).
    fn leave_queues(&self, id: BlockedId);

    /// Notes that a consumer of the stream at `key` has polled without an entry of the log.
    fn note_empty_poll(&self, key: &[u8], consumer: GroupConsumer<'_>);
}

/// Waits for a [`Signal`], and their end by CLIENT UNBLOCK.
pub trait WakeUps {
    /// Lets the next event of this kind wake the client. Call it before each check of the awaited
    /// state, so that no event after the check is missed.
    fn wake_at(&self, signal: &Signal);

    /// A waker of the client, for its place in the queue for working memory.
    fn waker(&self) -> Waker;

    /// Notes that the client no longer waits for an event.
    fn end_wait(&self);

    /// How CLIENT UNBLOCK has ended the client's wait, if it has.
    fn unblocked(&self) -> Option<UnblockMode>;
}

/// The limits of the node that hold back or refuse a command before it is proposed.
pub trait Throttling {
    /// A permit to propose slow commands. `None` while other clients hold all [`WORK_PERMITS_MAX`]
    /// permits: [`Signal::Permit`] follows when one is returned.
    fn work_permit(&self) -> Option<WorkPermit>;

    /// True if a client that holds this much memory may send further runs before its replies.
    fn may_overlap_more(&self, own_bytes: usize) -> bool;

    /// The refusal of commands that add data, while memory or disk space is missing.
    fn growth_refusal(&self) -> Option<Rejected>;
}

/// MEMBER, MIGRATE, CLIENT PAUSE and CLIENT KILL.
pub trait Administration {
    /// Continues a change of the members. Returns the reply once the change is made or has failed.
    /// Until then, call again after each [`Signal::Progress`].
    fn change_members(&self, change: &MemberChange) -> Option<Reply>;

    /// Begins MIGRATE at the first call, and returns its reply once it has ended. The node wakes
    /// the client then.
    fn migrate(&self, migration: &Arc<MigrateRequest>) -> Option<Reply>;

    /// The time until which CLIENT PAUSE holds back a command, if it does. The node wakes the
    /// client if the pause ends earlier. `is_write` is called only during a pause.
    fn paused_until(&self, is_write: impl Fn() -> bool) -> Option<Now>;

    /// True once the client has closed its own connection with CLIENT KILL.
    fn has_closed_itself(&self) -> bool;

    /// True once a client with `cancel-on-close` has closed its connection, also if some of its
    /// requests are still unread.
    fn has_hung_up(&self) -> bool;

    /// True if the node has just lost its majority and the client may use Sentinel. The client then
    /// gets a closed connection instead of CLUSTERDOWN.
    fn must_rediscover(&self, profile: &Profile) -> bool;
}

/// Client-side caching: CLIENT TRACKING.
pub trait KeyTracking {
    /// Registers the keys of a run that the tracking client is about to execute.
    fn track(&self, run: &RunKeys);

    /// Ends a tracked run with writes, whose outcomes the client has: see
    /// [`TrackedKeys::end_writes`](super::TrackedKeys::end_writes).
    fn end_tracked_writes(&self, run: u64, own: &[ChangeSource]);

    /// Tells the clients that track these keys that they have changed.
    fn invalidate(&self, keys: &[Key]);

    /// The length of the invalidations and other messages that wait for the client.
    fn pushed_bytes(&self) -> usize {
        0
    }

    /// Passes the waiting messages to a function, in order, until the function refuses one.
    fn take_pushes(&self, _: &mut dyn FnMut(&Push) -> bool) {}
}

/// Statistics, MONITOR and HOTKEYS.
pub trait Monitoring {
    /// True while a client uses MONITOR.
    fn is_monitored(&self) -> bool;

    /// True from HOTKEYS START until the counting ends.
    fn counts_keys(&self) -> bool;

    /// Counts a run for INFO. Script jobs are counted where they run.
    fn count(&self, kind: RunKind);

    /// Counts answered commands. `awaited` is the log entry that the latest of them have waited
    /// for.
    fn count_answered(
        &self,
        profile: &Profile,
        answered: &CommandStats,
        awaited: Option<AwaitedEntry>,
    );

    /// Notes that the client has no more requests, and publishes its profile.
    fn rest(&self, profile: &Profile);

    /// Counts commands that were refused because memory was full.
    fn count_refused_for_memory(&self, commands: u64);

    /// Reports a wrong password of the client.
    fn note_wrong_password(&self);
}

/// True if the feature level may rise in a moment. A new or restored cluster is about to raise it,
/// and a node that still loads the log may find a higher level there.
#[inline]
pub(crate) fn is_level_awaited(view: &impl NodeView) -> bool {
    view.level() < Level::NEWEST && (view.awaited().is_some() || view.awaits_level())
}
