//! The requests that a connection cannot answer by itself, such as INFO, CLIENT LIST or PUBLISH.
//!
//! This crate has no access to the node. So a handler parses its command into a [`NodeRequest`],
//! and the connection submits that to the node. The node's *answer* is a [`Reply`], which usually
//! goes to the client as it is. Each variant says which answer the node must give.
//!
//! A *group* is a Raft group, which owns some of the hash slots. The *feature level* is the newest
//! set of commands and formats that all members understand.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{Database, MemberChange, NodeId, Publication, TopicKind, Value};
use nodesync_commands::rdb::Format;
use nodesync_commands::table::Reply;

use crate::command::blocking_pop::BlockingPop;
use crate::command::client_filter::ClientFilter;
use crate::command::position::{ClusterPosition, FeedPosition};
use crate::command::search_call::SearchCall;
use crate::connection::slow_call::LargePart;
use crate::connection::topics::SubscriptionChange;
use crate::connection::tracking::Tracking;
use crate::psync::Psync;
use crate::server::parameters::{Changes, ChangesAroundPolicy};
use crate::server::sentinel::SentinelQuery;
use crate::server::shard::ShardQuery;

/// A subcommand of HOTKEYS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HotKeysRequest {
    /// Begins to track hot keys.
    Start(HotKeysOptions),
    /// Stops tracking, and keeps the results.
    Stop,
    /// Returns the results so far.
    Get,
    /// Drops the results.
    Reset,
}

/// The options of HOTKEYS START.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HotKeysOptions {
    /// True to rank keys by the time of their commands.
    pub by_time: bool,
    /// True to rank keys by the bytes of their requests and replies.
    pub by_bytes: bool,
    /// The number of keys in each ranking.
    pub count: usize,
    /// The time after which tracking stops by itself.
    pub duration: Option<Duration>,
    /// SAMPLE: only one in this many commands is counted.
    pub ratio: u32,
}

/// The arguments of MIGRATE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigrateRequest {
    /// The name or the address of the target.
    pub host: String,
    /// The port of the target.
    pub port: u16,
    /// The database at the target.
    pub database: i64,
    /// The longest wait for the target without any progress.
    pub timeout: Duration,
    /// COPY: the keys also stay here.
    pub copies: bool,
    /// REPLACE: the keys overwrite existing keys at the target.
    pub replaces: bool,
    /// The arguments of AUTH; none if there is no password.
    pub login: Vec<Vec<u8>>,
    /// The stored names (with the database prefix) of the keys, without duplicates.
    pub keys: Vec<Vec<u8>>,
}

/// How CLIENT UNBLOCK ends the wait of a blocked client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockMode {
    /// As if the client's time-out had passed.
    AsTimedOut,
    /// With an error.
    WithError,
}

/// What an RDB file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RdbContent {
    /// All data, in the oldest format that holds it.
    All,
    /// The libraries of functions, and no keys.
    Functions,
    /// The full copy for a replica.
    ///
    /// The first answer that is not null is an `Array` with the index of the snapshot and the
    /// length of the file. No `OK` ends the file.
    FullCopy {
        /// The newest RDB format that the replica reads.
        format: Format,
        /// True if the replica has Valkey's names in Lua.
        is_valkey: bool,
    },
    /// [`RdbContent::All`] for a tool that follows the stream of writes after SYNC. The answers are
    /// those of `FullCopy`.
    BeforeStream {
        /// True if the keys of the node's group suffice.
        is_shard: bool,
    },
}

/// A request of a connection that only the node can answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// INFO. The answer is `Verbatim`: lines `# Section` and `name:value`.
    Info {
        /// The wanted sections in lower case. An empty list means the default ones.
        sections: Vec<String>,
        /// The selected database, whose eviction policy INFO shows.
        database: Database,
    },
    /// LEADER. The answer is [`Reply::leader`].
    Leader,
    /// NODES. The answer is an `Array` with a `Map` for each node.
    Nodes,
    /// MEMBER LIST. The answer is an `Array` for each member: its id, its role, its address.
    Members,
    /// MEMBER FOUNDERS. The answer is an `Array`: the cluster's name, then the ids of its first
    /// members.
    Founders,
    /// MEMBER CONFIRMMOVE: the cluster has new addresses, and may continue its archive and backups.
    /// The answer is `OK`.
    ConfirmMove,
    /// MEMBER JOIN, PROMOTE, DEMOTE, MAINTENANCE, REMOVE and MOVE. The answer is `OK`, for JOIN the
    /// encoded members, or an error.
    ChangeMembers(MemberChange),
    /// ACL SETUSER and DELUSER: encoded [`Command`](nodesync_commands::Command)s for the log. The
    /// answer is `OK`, an error, or the `Integer` sum of their outcomes.
    ChangeUsers(Bytes),
    /// ACL LOAD and ACL SAVE. The node answers with an error, or with the `Bulk` of an encoded
    /// [`LoadUsers`](nodesync_commands::LoadUsers), which the connection proposes.
    AclFile {
        /// True for ACL SAVE.
        saves: bool,
    },
    /// REPLICAOF: an encoded [`Follow`](nodesync_commands::Follow) for the log. The answer is `OK`
    /// or an error.
    Follow(Bytes),
    /// FT.SEARCH and the other commands that read indexes. The answer is their reply.
    Search(Arc<SearchCall>),
    /// SLOTS LIST. The answer is an `Array` with a `Map` for each group.
    Groups,
    /// SLOTS MEMORY. The answer is an `Array` with the bytes of each slot. It may cover only the
    /// start of the range.
    SlotMemory(SlotRange),
    /// SLOTS MOVE, CANCEL, ACCEPT and REMOVE: an encoded
    /// [`GroupStep`](nodesync_base::types::groups::GroupStep) for the affected groups. The answer
    /// is `OK` or an error.
    MoveSlots(Bytes),
    /// ACL GENPASS. The answer is a random text.
    NewPassword {
        /// The number of its hexadecimal digits.
        digits: usize,
    },
    /// DEBUG LINK. The answer is `OK` or an error.
    Links {
        /// The peer at the other end. `None` for all peers.
        peer: Option<NodeId>,
        /// True to cut the links, false to heal them.
        are_cut: bool,
    },
    /// ROLE. The answer is Redis's `Array`.
    Role,
    /// CLUSTER SLOTS and its relatives. The answer is that of
    /// [`Topology::answer`](crate::Topology::answer).
    Shard(ShardQuery),
    /// SENTINEL. The answer is that of
    /// [`SentinelView::answer`](crate::SentinelView::answer).
    Sentinel(SentinelQuery),
    /// CLIENT LIST. The answer is `Verbatim`, a line for each connection.
    ClientList(ClientFilter),
    /// CLIENT INFO. The answer is `Verbatim`, this connection's line of CLIENT LIST.
    ClientInfo,
    /// SUBSCRIBE, UNSUBSCRIBE, their variants and RESET: changes the client's subscriptions.
    ///
    /// The answer is the given reply. Earlier messages reach the client before that reply. After
    /// the reply, no message follows for an unsubscribed topic.
    Listen(SubscriptionChange, Reply),
    /// CHANGES, the feed of changed keys in log order. The answer is an `Array`: the index to
    /// continue from, and an `Array` of changes.
    Changes {
        /// The database whose changes are wanted.
        database: Database,
        /// The position to continue from. `None` for the present one.
        since: Option<FeedPosition>,
        /// With `CLUSTER`: a position in each group, instead of `since`. Empty for the present
        /// positions.
        cluster: Option<ClusterPosition>,
        /// The glob that keys must match.
        pattern: Option<Value>,
        /// True to return commands that replay the changes, instead of values.
        in_commands: bool,
        /// The number of changes to look through.
        count: usize,
        /// The longest wait for a change, in milliseconds.
        block_ms: u64,
    },
    /// PUBLISH and SPUBLISH. The answer is an `Integer`: the number of receivers.
    Publish(Publication),
    /// PUBSUB CHANNELS and SHARDCHANNELS. The answer is an `Array` of names.
    ActiveChannels {
        /// Channels or shard channels.
        kind: TopicKind,
        /// The glob that the channels must match.
        pattern: Option<Value>,
    },
    /// PUBSUB NUMSUB and SHARDNUMSUB. The answer is an `Array` in which each name is followed by
    /// its number of subscribers.
    Listeners {
        /// Channels or shard channels.
        kind: TopicKind,
        /// The channels.
        names: Vec<Value>,
    },
    /// PUBSUB NUMPAT. The answer is an `Integer`: the number of distinct patterns.
    Patterns,
    /// CLIENT TRACKING: the new tracking options, if any. The answer is `OK`, or an error if the
    /// client to redirect to does not exist.
    Track(Option<Tracking>),
    /// A pipelined CLIENT TRACKING: like `Track`, but the present options also stay in force for
    /// the requests in flight.
    TrackAhead(Tracking),
    /// Ends the options that the oldest `TrackAhead` has replaced. The answer is `OK`.
    EndFormerTracking,
    /// Waits until the node knows its cluster's feature level, which the next command may need.
    ///
    /// The answer is `OK`, or an error if the node cannot find out the level.
    Level,
    /// CLIENT TRACKINGINFO. The answer is that of [`Tracking::describe`].
    TrackingInfo {
        /// True if CLIENT CACHING applies to the next command.
        has_caching_call: bool,
    },
    /// CLIENT KILL. The answer is the `Integer` number of closed connections, or with `is_one` an
    /// error if there is none.
    Kill {
        /// The connections to be closed.
        victims: ClientFilter,
        /// True if the client has named one connection by its address.
        is_one: bool,
    },
    /// CLIENT PAUSE.
    Pause {
        /// The time in milliseconds.
        timeout_ms: u64,
        /// True if only writes are paused.
        only_writes: bool,
    },
    /// CLIENT UNPAUSE.
    Unpause,
    /// BLPOP and the other blocking commands. The connection makes the reply from the pop's
    /// outcome.
    Pop {
        /// What to pop.
        pop: Arc<BlockingPop>,
        /// The longest wait; `None`: for ever.
        timeout: Option<Duration>,
        /// True if the client must not miss an element that was there before.
        is_strong: bool,
    },
    /// MIGRATE. The answer is `OK`, `NOKEY` or an error.
    Migrate(Arc<MigrateRequest>),
    /// CLIENT UNBLOCK. The answer is the `Integer` 1 if the client with this id was blocked.
    Unblock(u64, UnblockMode),
    /// SCRIPT KILL and FUNCTION KILL. The answer is `OK`, or [`Reply::NOT_BUSY`].
    KillScript {
        /// True for FUNCTION KILL. It ends only a function, and SCRIPT KILL only a script.
        is_function: bool,
    },
    /// FUNCTION STATS. The answer is a `Map`.
    FunctionStats,
    /// SHUTDOWN.
    Stop,
    /// CONFIG SET.
    Configure(Changes),
    /// CONFIG SET with `maxmemory-policy` or `maxmemory-quota`. The answer is `OK` or an error.
    ChangePolicy {
        /// The encoded commands that set them, for the log.
        command: Bytes,
        /// The other changes of the same CONFIG SET, which concern only this node.
        others: Box<ChangesAroundPolicy>,
    },
    /// CONFIG RESETSTAT.
    ResetStatistics,
    /// BACKUP. The answer is an `Array` with the index, the term and the byte length of a snapshot.
    ///
    /// The answer is null until a snapshot has everything that this node had applied at the
    /// client's first request.
    Backup,
    /// BACKUP CLUSTER. The answer is an `Array` with the length of the file.
    ///
    /// The answer is null until each group has a snapshot of the same point in time. With one
    /// group, or below feature level 8, the answer is that of BACKUP.
    BackupCluster,
    /// BACKUP READ. The answer is the next piece of the file, or null after the last piece. A piece
    /// is empty while another group has not sent it.
    BackupRead,
    /// SAVE and BGSAVE: begins to write the dump file. The answer is the number of the attempt.
    Save {
        /// True for SAVE.
        waits: bool,
        /// True for SHUTDOWN SAVE: the node stops after the attempt.
        stops: bool,
    },
    /// Polls a `Save`, given the number of its attempt and its `waits`.
    ///
    /// The answer is null until SAVE has ended, or until BGSAVE has its snapshot: as in Redis, the
    /// client's next write must not reach the file.
    SaveResult(i64, bool),
    /// LASTSAVE.
    LastSave,
    /// SYNC. The connection submits this request repeatedly, for one piece of an RDB file each
    /// time.
    ///
    /// The answer is the next piece, null while no piece is ready, and `OK` after the last piece.
    /// The pieces include the line with the file's length.
    Rdb(RdbContent),
    /// PSYNC. The connection answers this request itself, and serves the replica from then on.
    Psync(Box<Psync>),
    /// SLOWLOG GET or STAGES. The answer is an `Array`, the latest command first.
    SlowLog {
        /// The most entries.
        count: usize,
        /// True for the time of each stage instead of the client.
        stages: bool,
    },
    /// SLOWLOG EXECUTION. The answer is an `Array` of at most this many maps, the causes first.
    SlowExecutions(usize),
    /// SLOWLOG TRANSACTIONS. The answer is an `Array` of at most this many maps, the latest first.
    SlowTransactions(usize),
    /// SLOWLOG LEN.
    SlowLogLen,
    /// SLOWLOG RESET.
    ResetSlowLog,
    /// COMMANDLOG GET. The answer is an `Array` of at most this many entries, the latest first.
    LargeLog(LargePart, usize),
    /// COMMANDLOG LEN.
    LargeLogLen(LargePart),
    /// COMMANDLOG RESET.
    ResetLargeLog(LargePart),
    /// BGREWRITEAOF.
    TakeSnapshot,
    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT. The answer is an `Integer`, or an `Array`.
    KeysInSlot {
        /// The selected database.
        database: Database,
        /// The slot.
        slot: u16,
        /// The most names to list. `None` for the number of keys.
        listed: Option<usize>,
    },
    /// LATENCY HISTOGRAM. The answer is a `Map` by command.
    LatencyHistogram {
        /// The wanted commands in lower case; none stands for all.
        names: Vec<String>,
    },
    /// HOTKEYS. The answer is that of Redis 8.8.
    HotKeys(HotKeysRequest),
    /// LATENCY LATEST. The answer is an `Array` of events.
    LatencyLatest,
    /// LATENCY HISTORY. The answer is an `Array` of times and latencies.
    LatencyHistory {
        /// The event, such as `command`.
        event: String,
    },
    /// LATENCY RESET. The answer is the `Integer` number of events that were reset.
    ResetLatency {
        /// The events; none stands for all.
        events: Vec<String>,
    },
    /// LATENCY DOCTOR. The answer is `Verbatim`.
    LatencyDoctor,
    /// MEMORY STATS. The answer is a `Map`.
    MemoryStats,
    /// MEMORY DOCTOR. The answer is `Verbatim`.
    MemoryDoctor,
    /// TIME. The answer is [`Reply::time`].
    Time,
    /// WAITAOF. The answer is an `Array`: 1 if this node has synced the connection's writes, and
    /// the number of other nodes that have synced them.
    WaitAof {
        /// True if the client waits for this node.
        is_local: bool,
        /// The number of other nodes that the client waits for.
        replicas: i64,
        /// The longest wait in milliseconds. 0 means no limit.
        timeout_ms: u64,
    },
    /// WAIT. The answer is an `Integer`: the number of other nodes that hold this connection's
    /// writes.
    Wait {
        /// The number of nodes that the client waits for; any number, as in Redis.
        replicas: i64,
        /// The longest wait in milliseconds. 0 means no limit.
        timeout_ms: u64,
    },
}
