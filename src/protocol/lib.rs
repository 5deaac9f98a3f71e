//! The client protocols: this crate splits a client's bytes into requests, finds the command that
//! each request names, checks that the client may call it, and encodes the replies. It is pure: no
//! socket, thread or clock.
//!
//! The crate has the steps for one request. The loop that calls them, and keeps the requests of a
//! pipeline in order, is `Connection` in the crate `service`. Begin with [`command`], the table of
//! commands, and [`ConnState`], the state of a connection that commands read and change.
//!
//! # The path of a request
//!
//! ```text
//! bytes ─ framing ─▶ words ─ admission ─▶ row of the table ─┬▶ reply
//!                                                           ├▶ `Command`, for the store
//!                                                           ├▶ `NodeRequest`, for the node
//!                                                           └▶ `JobStep`, for the Lua interpreter
//! ```
//!
//! The *words* of a request are its command name and its arguments. They are spans of the receive
//! buffer, so nothing is copied before the command is encoded. The command's row has a handler,
//! which answers at once (PING, SELECT, COMMAND) or says what must be done: a command on data
//! ([`commands`](nodesync_commands)), a [`NodeRequest`] such as INFO, or a step of a script
//! [`Job`].
//!
//! Each folder imports only those above it:
//!
//! | folder | idea |
//! |---|---|
//! | `framing` | bytes to words, and replies to bytes |
//! | `server` | what all connections of a node share: limits, users, settings |
//! | `connection` | what commands see and change of one connection |
//! | `command` | the table, and the commands that need no store |
//! | `admission` | whether a client may call a command now |
//! | `replicated` | a Redis master's replication stream as operations for the log |
//! | `script_calls` | the jobs for the Lua interpreter, and the commands that scripts call |
//!
//! The module [`psync`] stands apart: it is a replica's side of Redis's replication.
//!
//! # Two protocols on one port
//!
//! One table of commands serves both protocols. The first byte of a connection, after any line
//! breaks, decides its protocol for its whole life:
//!
//! - `*`: **RESP**, which every Redis client speaks, in version 2 until HELLO asks for 3. After the
//!   first request, a plain line is one of Redis's inline commands.
//! - Anything else: the **line protocol**, for people with telnet or netcat and for scripts, unless
//!   the first lines show that `redis-cli --pipe` has sent them.
//!
//! Peers dial the same port. The node recognises them by their magic bytes, so this crate never
//! sees them.
//!
//! # Messages
//!
//! A subscriber gets messages that no request has asked for. The node makes one [`Push`] for all
//! receivers, and each connection writes it between two replies. [`connection::topics`] holds the
//! client's own subscriptions, and the node knows those of all clients ([`NodeRequest::Listen`]).
//! MONITOR subscribes to the requests of all clients: while any client uses it, each connection
//! gives the node its answered requests as text.
//!
//! A client that caches values (CLIENT TRACKING) gets a message when a key has changed.
//! [`connection::tracking`] collects the keys of its commands, and the connection passes them to
//! the node before it executes those commands.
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
pub use script_calls::forward::{DelegatedJob, ForwardedEnd, KeyVersions, ReplyShapes};
pub use script_calls::items::call_reply;
pub use script_calls::job::{Job, JobEnd, JobHandle, JobPredecessor, ReadConsistency};
pub use script_calls::values::{result_bytes, script_reply};
pub use server::access::{AccessControl, DenialReason};
pub use server::audit::{AuditEvent, AuditKind, AuditLog, AuditedClient};
pub use server::client_slots::{ClientSlot, ClientSlots, MAX_CLIENTS_REACHED, SlotRefusal};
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
