//! The command table, and the handlers of all commands that do not read or write keys.
//!
//! One table serves RESP and the line protocol, and answers COMMAND. It joins the rows of the crate
//! `commands` with the rows in `table/`. The handlers are sorted by subject:
//!
//! - `connection` and `client`: the connection itself, and simple requests to the node
//! - `pubsub` and `tracking`: channels and client-side caching
//! - `scripting` and `functions`: Lua
//! - `admin`: commands for operators and tools
//! - `catalog`: COMMAND
//! - `acl`: users; `rights` decides which user may call which command
//! - `slot_rules`: who gets in at `maxclients`
//! - `member`, `slots` and `sentinel`: the cluster's members, Raft groups and leader
//! - `replicaof`, `sync` and `migrate`: replication and transfers with other Redis servers
//! - `search`: queries of indexes
//!
//! A handler returns a reply, a [`NodeRequest`] for the node, or a [`JobStep`] for the Lua
//! interpreter. `spec` defines these handler types, the handlers import `spec`, and `table` imports
//! the handlers. `catalog` and `acl` need the finished table, so they get it as an argument.

mod acl;
mod acl_file;
mod admin;
mod audit;
mod blocking_pop;
mod catalog;
mod client;
mod client_filter;
mod connection;
mod databases;
mod functions;
mod hot_keys;
mod lines;
mod member;
mod migrate;
mod missing;
mod modules;
mod monitor;
mod node_request;
mod position;
mod pubsub;
mod reach;
mod renames;
mod replicaof;
mod restore;
mod rights;
mod scripting;
mod search;
mod search_call;
mod search_config;
mod sentinel;
mod slot_rules;
mod slots;
mod spec;
mod step;
mod sync;
mod syntax;
mod table;
mod tips;
mod tracking;

pub use acl_file::{ACL_FILE_BYTES_MAX, check_acl_line, parse_acl_file};
pub use audit::{audit_denial, call_event};
pub use blocking_pop::BlockingPop;
pub use client_filter::{ClientCondition, ClientFilter, ClientKind};
pub(super) use connection::{authenticate, parse_consistency};
pub use databases::{destination, existing, named as database_named};
pub use lines::{help, tail_of};
pub use migrate::secrets_from;
pub use modules::MODULES;
pub use monitor::shown;
pub use node_request::MigrateRequest;
pub use node_request::{HotKeysOptions, HotKeysRequest, NodeRequest, RdbContent, UnblockMode};
pub use position::{ClusterPosition, FeedPosition};
pub(super) use pubsub::check_subscriber_mode;
pub use reach::RequestKeys;
pub use renames::parse_renames;
pub use restore::{PAYLOAD_AT, calls_restore, is_restore, precedes_payload};
pub use rights::{
    Denied, allows_command, changeable_prefixes, check, check_indexes, check_patterns,
};
pub use search::variant;
pub use search_call::{SearchCall, SearchQuery};
pub(super) use sentinel::{check_port, is_open_for_discovery};
pub use slot_rules::{needs_slot, take_ordinary_slot, take_slot};
pub use spec::{
    CommandSpec, CommandSpecExt, Handler, HandlerResponse, TransactionStep, WITH_WORDS,
    without_mode,
};
pub use step::{CrashSuspicion, Guard, JobStep, LibraryStep, QueuedCommand, ScriptCall};
pub use table::{TABLE, calls, find};

#[cfg(test)]
mod tests;
