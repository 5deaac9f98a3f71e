//! The client protocols: bytes to commands, replies to bytes. Pure: no socket, thread or clock.
//!
//! Begin with [`Session::next`], which turns a connection's input into [`Work`]. The module
//! [`psync`] stands apart: it is a replica's side of Redis's replication.
//!
//! # One port
//!
//! The first byte of a connection decides its protocol for its whole life:
//!
//! - `*`: **RESP**, what every Redis client speaks, version 2 until HELLO asks for 3 (`resp`).
//!   Behind the first request a line is one of Redis's inline commands (`inline`);
//! - anything else: the **line protocol**, for people with telnet or netcat and for scripts
//!   (`line`), unless the first lines show that `redis-cli --pipe` has sent them (`first_lines`).
//!
//! Peers dial the same port. The node recognises them by their magic bytes before it makes a
//! session. Line breaks before the first byte are skipped.
//!
//! # The path of a request
//!
//! ```text
//! space() ─ bytes ─▶ input ─ resp | line ─▶ words ─ admission ─┬▶ reply ─────────────┐
//!                                                              ├▶ question ─ driver ─┤
//!                                                              └▶ run ─ driver ──────┤
//! output() ◀─ bytes ──────────────────────── resp | line ◀─────────────────── reply ─┘
//! ```
//!
//! Words are spans of the receive buffer; nothing is copied before a command is encoded into its
//! run. One table of commands, in `command`, serves both protocols; `admission` decides whether the
//! client may call the command that the words name. The session answers commands about itself
//! (`command::connection`) and about the table (`command::catalog`). It asks the node what only a
//! node can answer ([`NodeRequest`]), and collects commands that need the store
//! ([`commands`](nodesync_commands)) into runs: a pipeline of a thousand SETs is one proposal and
//! one round trip.
//!
//! Each folder imports only those above it:
//!
//! | folder | idea |
//! |---|---|
//! | `framing` | bytes to words, and replies to bytes |
//! | `server` | what all sessions of a node share: limits, users, settings |
//! | `connection` | what commands see and change of one connection |
//! | `command` | the table, and the commands that need no store |
//! | `admission` | whether a client may call a command now |
//! | `replicated` | the commands of a source's replication stream as operations |
//! | `script_calls` | what a session hands to the interpreter of scripts |
//! | `session` | the pipeline of one client: its runs and its transaction |
//!
//! # Runs and order
//!
//! All commands of a run take one route. The consistency of the session (CONSISTENCY, READONLY) or
//! of the command (WITH) and the kind of the command decide it:
//!
//! | consistency | command | [`Work`] |
//! |---|---|---|
//! | strong | a run with a write in it | `Write`, one batch |
//! | strong | a run of reads | `Read`, from the store after a ReadIndex |
//! | eventual | SET without options, MSET, DEL, UNLINK | `Stamp`, by one node |
//! | eventual | every other write, FLUSHALL included | `Write` with `eventual`, one batch |
//! | eventual | reads | `ReadLocal`, from the state of this node |
//! | any | a run with a script, an EXEC with one | `Script`, one [`Job`] |
//!
//! In a strong batch, the reads go through the log with the writes. So they see the writes before
//! them and none after them. Reads that go through the names of the store (KEYS, SCAN, RANDOMKEY)
//! enter the log only in a transaction, and have a run of their own. Eventual reads and blind
//! writes go through the log too, while a logged write before them has no answer.
//!
//! A request that needs no store (PING, PUBLISH, MULTI) waits within the run for its turn. Several
//! runs that need a majority may be in flight together ([`Session::next_ahead`]). Any other run
//! waits for those before it. So within a pipeline, every command takes effect after those before
//! it, in any mix of modes.
//!
//! CONSISTENCY sets the mode of a session's reads and writes. From READONLY to READWRITE, its reads
//! are eventual in any mode. WITH overrides both for one command. RESET restores
//! [`ServerInfo::consistency`].
//!
//! # Messages
//!
//! A client that listens to channels gets messages that no request has asked for. The node makes
//! one [`Push`] for all receivers, and `Session::push` puts it between two replies. `topics` holds
//! the client's own subscriptions. The node knows those of all clients ([`NodeRequest::Listen`]).
//! MONITOR subscribes to the requests of all clients: while any client uses it, each session gives
//! the node its answered requests as text (`monitor`).
//!
//! A client that caches values (CLIENT TRACKING) gets such a message when a key has changed.
//! `tracking` collects the keys of each run, and the driver passes them to the node before it
//! executes the run.
//!
//! # Errors
//!
//! The first word of a RESP error is a contract. `CLUSTERDOWN` (no leader or no quorum), `TRYAGAIN`
//! (queue full, node stopping, clocks too far apart), `MISCONF` (disk full), `OOM` (memory full),
//! `LOADING` (node joining) and `READONLY` (REPLICAOF) mean that the command is certainly not done.
//! `UNKNOWN` means that it may or may not be done. `ERR`, `NOAUTH`, `WRONGPASS` and `NOPROTO` are
//! Redis's. A protocol error closes the connection, because the bytes after it cannot be
//! understood. Any other error concerns only its own command.

#![warn(clippy::unwrap_used)]

pub mod admission;
pub mod command;
pub mod connection;
pub mod framing;
pub mod psync;
mod replicated;
pub mod script_calls;
pub mod server;

pub use admission::http::HttpAccess;
pub use command::MigrateRequest;
pub use command::{
    ACL_FILE_BYTES_MAX, BlockingPop, ClientCondition, ClientFilter, ClientKind, ClusterPosition,
    CrashSuspicion, FeedPosition, HotKeysOptions, HotKeysRequest, JobStep, LibraryStep, MODULES,
    NodeRequest, QueuedCommand, RdbContent, RequestKeys, ScriptCall, SearchCall, SearchQuery,
    UnblockMode, check_acl_line, parse_acl_file, parse_renames,
};
pub use connection::calls::{CallCount, CommandStats, KeyUse, MonitorLine};
pub use connection::node_state::NodeState;
pub use connection::slow_call::{InMulti, LargePart, SlowCall};
pub use connection::state::{AclUser, ConnState, MoveNotice, Profile};
pub use connection::topics::SubscriptionChange;
pub use connection::tracking::{RunKeys, Tracking, TrackingMode};
pub use framing::Protocol;
pub use framing::inline::split_words;
pub use framing::input::READ_BYTES;
pub use framing::output::Output;
pub use framing::parts::ColdReply;
pub use framing::push::Push;
pub use framing::windows::WindowWriter;
pub use nodesync_commands::table::{PortableShape, Reply};
pub use replicated::{ReplicationTranslator, TranslatedCommand};
pub use script_calls::caller::{CallTarget, Caller, Permits, ScriptConn};
pub use script_calls::forward::{DelegatedJob, ForwardedEnd, ReplyShapes};
pub use script_calls::items::call_reply;
pub use script_calls::job::{Job, JobEnd, JobHandle, JobPredecessor, ReadConsistency};
pub use script_calls::values::{result_bytes, script_reply};
pub use server::access::{AccessControl, DenialReason};
pub use server::audit::{AuditEvent, AuditKind, AuditLog, AuditedClient};
pub use server::event_classes::EventClasses;
pub use server::info::{
    AwaitedFounders, Limits, Password, PurgeRequest, REDIS_VERSION, ServerInfo,
};
pub use server::parameters::{Changes, ChangesAroundPolicy, DirectiveParser, Parameters};
pub use server::renames::{Renames, original_name};
pub use server::sentinel::{SentinelQuery, SentinelSettings, SentinelView};
pub use server::setting;
pub use server::setting_kind::{parse_bytes, zone_name};
pub use server::shard::{NodeHealth, Shard, ShardNode, ShardQuery, Topology};
