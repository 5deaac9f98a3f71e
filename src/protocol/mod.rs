//! The client protocols: bytes to commands, replies to bytes. Pure: no socket, thread or clock.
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
//! node can answer ([`Question`]), and collects commands that need the store (`command::strings`,
//! `command::keys`, …) into runs: a pipeline of a thousand SETs is one proposal and one round trip.
//!
//! Imports go one way: `args number output` ← `resp` ← `conn_state` ← `command` ← `admission line
//! run transaction` ← `first_lines parts push` ← `session`; `event_classes reply topics tracking
//! work server_info input access` import none of these.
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
//! | any | scripts, and EXEC with one | `Script`, one [`Job`]; `caller` serves their calls |
//!
//! In a strong batch, the reads go through the log with the writes. So they see the writes before
//! them and none after them. Reads that go through the names of the store (KEYS, SCAN, RANDOMKEY)
//! enter the log only in a transaction, and have a run of their own. A command waits for the run
//! before it if it has another route, or if it is not a store command. So within a pipeline, every
//! command takes effect after those before it, in any mix of modes.
//!
//! CONSISTENCY sets the mode of a session's reads and writes. From READONLY to READWRITE, its reads
//! are eventual in any mode. WITH overrides both for one command. RESET restores
//! [`ServerInfo::consistency`].
//!
//! # Messages
//!
//! A client that listens to channels gets messages that no request has asked for. The node makes
//! one [`Push`] for all receivers, and `Session::push` puts it between two replies. `topics` holds
//! the client's own subscriptions. The node knows those of all clients ([`Question::Listen`]).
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
//! (queue full, node stopping, clocks too far apart), `MISCONF` (disk full), `OOM` (memory full)
//! and `LOADING` (node joining) mean that the command is certainly not done. `UNKNOWN` means that
//! it may or may not be done. `ERR`, `NOAUTH`, `WRONGPASS` and `NOPROTO` are Redis's. A protocol
//! error closes the connection, because the bytes after it cannot be understood. Any other error
//! concerns only its own command.

mod access;
mod admission;
mod blocking_pop;
mod caller;
mod calls;
mod command;
mod conn_state;
mod databases;
mod elements;
mod event_classes;
mod first_lines;
mod forward;
mod hot_keys;
mod inline;
mod input;
mod job;
mod line;
mod monitor;
mod number;
mod output;
mod parameters;
mod parts;
mod position;
mod push;
mod resp;
mod run;
mod script_values;
mod server_info;
mod session;
mod shard;
mod topics;
mod tracking;
mod transaction;
mod visit;
mod watched;
mod work;

pub use crate::commands::table::Reply;
pub use access::{Access, Reason};
pub use blocking_pop::BlockingPop;
pub use caller::{Caller, Permits, ScriptConn, Target};
pub use calls::{Answered, CallCount, SlowCall};
pub use command::Reach;
pub use conn_state::{Account, MoveNotice, Profile, Protocol};
pub use event_classes::EventClasses;
pub use forward::ForwardedEnd;
pub use hot_keys::{HotKeysOptions, HotKeysQuestion, KeyUse};
pub use inline::split_words;
pub use job::{Job, JobEnd, LibraryStep, Queued, ScriptCall, Sight, Step};
pub use monitor::MonitorLine;
pub use output::Output;
pub use parameters::{Changes, Parameters};
pub use position::Position;
pub use push::Push;
pub use script_values::result_bytes;
pub use server_info::{Awaited, Limits, Password, REDIS_VERSION, ServerInfo};
pub use session::Session;
pub use shard::{Condition, Shard, ShardNode, ShardQuestion, Topology};
pub use topics::Listening;
pub use tracking::{Choice, RunKeys, Tracking};
pub use visit::Visit;
pub use work::{ClientKind, Question, Unblocked, Victims, Work};
