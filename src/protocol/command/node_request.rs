//! The questions of a session that only its node can answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{Database, MemberChange, NodeId, Publication, TopicKind, Value};
use nodesync_commands::rdb::Format;
use nodesync_commands::table::Reply;

use crate::command::blocking_pop::BlockingPop;
use crate::command::client_filter::ClientFilter;
use crate::command::position::{ClusterPosition, Position};
use crate::command::search_call::SearchCall;
use crate::connection::slow_call::LargePart;
use crate::connection::topics::Listening;
use crate::connection::tracking::Tracking;
use crate::psync::Psync;
use crate::server::parameters::{BesidePolicy, Changes};
use crate::server::sentinel::SentinelQuery;
use crate::server::shard::ShardQuery;

/// A subcommand of HOTKEYS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HotKeysRequest {
    /// Begins a new count.
    Start(HotKeysOptions),
    /// Ends the count, and keeps its results.
    Stop,
    /// Asks for the results so far.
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
    /// The time after which the count ends by itself.
    pub duration: Option<Duration>,
    /// One command of this many counts for its keys.
    pub ratio: u32,
}

/// The arguments of MIGRATE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migration {
    /// The name or the address of the target.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The number of the database there.
    pub database: i64,
    /// The longest wait for the target without any progress.
    pub timeout: Duration,
    /// True if the keys stay here.
    pub copies: bool,
    /// True if they replace keys of the target.
    pub replaces: bool,
    /// The arguments of AUTH; none if there is no password.
    pub login: Vec<Vec<u8>>,
    /// The stored names of the keys, which all differ.
    pub keys: Vec<Vec<u8>>,
}

/// How the wait of a client ends before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblocked {
    /// As if its time were over.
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
    /// The full copy for a replica that reads this format. The first answer that is not null is an
    /// `Array` with the index of the snapshot and the length of the file. No `OK` ends the file.
    FullCopy {
        /// The newest format that it reads.
        format: Format,
        /// True if it has Valkey's names in Lua.
        is_valkey: bool,
    },
    /// [`RdbContent::All`] before the stream of SYNC, with the answers of a full copy.
    BeforeStream {
        /// True if the keys of the node's group suffice.
        is_shard: bool,
    },
}

/// A question that only the node can answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// INFO. The answer is `Verbatim`: lines `# Section` and `name:value`.
    Info {
        /// The wanted sections in lower case. An empty list means the default ones.
        sections: Vec<String>,
        /// The selected database, whose eviction policy it shows.
        database: Database,
    },
    /// LEADER. The answer is [`Reply::leader`].
    Leader,
    /// NODES. The answer is an `Array` with a `Map` for each node.
    Nodes,
    /// MEMBER LIST. The answer is an `Array` for each member: its id, its role, its address.
    Members,
    /// MEMBER FOUNDERS. The answer is an `Array`: the cluster's name, then the ids.
    Founders,
    /// MEMBER CONFIRMMOVE. The answer is `OK`.
    ConfirmMove,
    /// MEMBER JOIN, PROMOTE, REMOVE and MOVE. The answer is `OK`, for JOIN the members in their
    /// byte form, or an error.
    ChangeMembers(MemberChange),
    /// ACL SETUSER and DELUSER: encoded [`Command`](nodesync_commands::Command)s for the log. The
    /// answer is `OK`, an error, or the `Integer` sum of their outcomes.
    ChangeUsers(Bytes),
    /// ACL LOAD and ACL SAVE. The node answers with an error, or with the `Bulk` of an encoded
    /// [`LoadUsers`](nodesync_commands::LoadUsers), which the driver proposes.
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
    /// SLOTS MEMORY. The answer is an `Array` with the bytes of the first of these slots.
    SlotMemory(SlotRange),
    /// SLOTS MOVE and CANCEL: an encoded [`GroupStep`](nodesync_base::types::groups::GroupStep) for
    /// the groups that it concerns. The answer is `OK` or an error.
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
    /// SUBSCRIBE and its relatives, and RESET: the client changes its subscriptions. The answer is
    /// the given reply. Earlier messages come before it
    /// ([`Session::push`](crate::Session::push)). After it there is no message for a
    /// topic that has ended.
    Listen(Listening, Reply),
    /// CHANGES. The answer is an `Array`: the index to continue from, and an `Array` of changes.
    Changes {
        /// The database whose changes are wanted.
        database: Database,
        /// The position to continue from. `None` for the present one.
        since: Option<Position>,
        /// With `CLUSTER`: the positions of all groups instead; empty for the present ones.
        cluster: Option<ClusterPosition>,
        /// The glob that keys must match.
        pattern: Option<Value>,
        /// True for commands that repeat the changes, instead of values.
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
        /// The glob that they must match.
        pattern: Option<Value>,
    },
    /// PUBSUB NUMSUB and SHARDNUMSUB. The answer is an `Array`: each name, and its number of
    /// listeners behind it.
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
    /// Like `Track`, but the present options hold too, for the requests in flight.
    TrackAhead(Tracking),
    /// Ends the options that the oldest `TrackAhead` has replaced. The answer is `OK`.
    EndFormerTracking,
    /// The next command may need a higher feature level than the node knows of so far. The answer
    /// is `OK` once the node knows the level of its cluster, or an error if it cannot find out.
    Level,
    /// CLIENT TRACKINGINFO. The answer is that of [`Tracking::describe`].
    TrackingInfo {
        /// True if CLIENT CACHING applies to the next command.
        is_called: bool,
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
    /// BLPOP and its relatives. Finish it with `finish_pop`.
    Pop {
        /// What to pop.
        pop: Arc<BlockingPop>,
        /// The longest wait; `None`: for ever.
        timeout: Option<Duration>,
        /// True if the client must not miss an element that was there before.
        is_strong: bool,
    },
    /// MIGRATE. The answer is `OK`, `NOKEY` or an error.
    Migrate(Arc<Migration>),
    /// CLIENT UNBLOCK. The answer is the `Integer` 1 if the client with this number has waited.
    Unblock(u64, Unblocked),
    /// SCRIPT KILL and FUNCTION KILL. The answer is `OK`, or [`Reply::NOT_BUSY`].
    KillScript {
        /// True if it is for a function. Each of the two ends only its own kind.
        is_function: bool,
    },
    /// FUNCTION STATS. The answer is a `Map`.
    FunctionStats,
    /// SHUTDOWN.
    Stop,
    /// CONFIG SET.
    Configure(Changes),
    /// CONFIG SET with `maxmemory-policy`. The answer is `OK` or an error.
    ChangePolicy {
        /// The encoded [`SetEvictionPolicy`](nodesync_commands::SetEvictionPolicy) for the log.
        command: Bytes,
        /// The other changes, which are the node's own.
        others: Box<BesidePolicy>,
    },
    /// CONFIG RESETSTAT.
    ResetStatistics,
    /// BACKUP. The answer is null until there is a snapshot of everything that this node had
    /// applied when the client first asked; then an `Array`: its index, its term, its length in
    /// bytes.
    Backup,
    /// BACKUP CLUSTER. The answer is null until each group has a snapshot of one instant; then an
    /// `Array` with the length of the file. With one group, or below level 8, it is that of BACKUP.
    BackupCluster,
    /// BACKUP READ. The answer is the next piece of the file, which is empty while another group
    /// has not sent it; null after the last one.
    BackupRead,
    /// SAVE and BGSAVE: begins to write the dump file. The answer is the number of the attempt.
    Save {
        /// True for SAVE.
        waits: bool,
        /// True for SHUTDOWN SAVE: the node stops after the attempt.
        stops: bool,
    },
    /// The reply for that number and `waits`. Null until SAVE has ended, or BGSAVE has its
    /// snapshot: as in Redis, the client's next write must not reach the file.
    SaveResult(i64, bool),
    /// LASTSAVE.
    LastSave,
    /// SYNC. The driver asks again and again. The answer is the next piece of an RDB file with the
    /// line of its length, null while none is ready, and `OK` after the last one.
    Rdb(RdbContent),
    /// PSYNC. The driver answers it, and serves the replica from then on.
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
    /// WAITAOF. The answer is an `Array`: 1 if this node has synced the session's writes, and the
    /// number of other nodes that have.
    WaitAof {
        /// True if the client waits for this node.
        is_local: bool,
        /// The number of other nodes that it waits for.
        replicas: i64,
        /// The longest wait in milliseconds. 0 means no limit.
        timeout_ms: u64,
    },
    /// WAIT. The answer is an `Integer`: the number of other nodes that hold this session's writes.
    Wait {
        /// The number of nodes that the client waits for; any number, as in Redis.
        replicas: i64,
        /// The longest wait in milliseconds. 0 means no limit.
        timeout_ms: u64,
    },
}
