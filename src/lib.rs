//! NodeSync is a fault-tolerant replicated key-value store: one binary, N equal nodes, and no async
//! runtime. This page is the guide to its code.
//!
//! **Threads wait, state machines decide, and the disk comes first.** Each dedicated thread waits
//! for one thing: a client, a peer, a deadline, a disk. The decisions are made by values that never
//! wait: [`service::Connection`] for a client, [`replica::Replica`] for consensus, and
//! [`store::Writer`] for the data. A node sends no promise of durability before its write-ahead log
//! has synced.
//!
//! ```text
//!  client bytes ──▶ service::Connection ──▶ ┌──────────────────┐ ──▶ wal ──▶ disk
//!                                           │ service::Shell   │
//!  peer bytes ────▶ wire::FrameReader ────▶ │  one lock around │ ──▶ wire ──▶ peers
//!                                           │ replica::Replica │
//!  deadlines ─────────────────────────────▶ └──────────────────┘ ──▶ store ──▶ replies
//! ```
//!
//! # The public face
//!
//! A program that embeds a node needs three names: [`config::Config`], [`node::Node`] and
//! [`node::Stop`], with [`node::Fatal`] for the reasons why a node ends. A program that talks to a
//! cluster needs [`client`]. All else is public for the project's own tests and benches, and
//! promises nothing; `RUSTDOCFLAGS="--cfg house" cargo doc` documents it too.
//!
//! # The crates
//!
//! Each crate is a folder: `nodesync-raft` lies in `src/raft`. Its `lib.rs` says what it is for and
//! where to begin. A crate may also use the crates that those in its last column use.
//!
//! | crate | holds | uses |
//! |---|---|---|
//! | `base` | encodings, time, values, shared types, system-specific calls | |
//! | `client` | a blocking client of a cluster, and TLS | |
//! | `lua` | the sandbox of Lua scripts | |
//! | `raft` | the replica, the write-ahead log, frames between peers | `base` |
//! | `search` | indexes and queries | `base` |
//! | `commands` | the commands on data, and the RDB format | `search` |
//! | `store` | the replicated state machine | `commands`, `raft` |
//! | `protocol` | client bytes to commands, and replies to bytes | `commands`, `lua` |
//! | `persistence` | snapshots, value files, repair, the archive | `store`, `client` |
//! | `service` | connections, batching, blocked clients, Pub/Sub | `store`, `protocol` |
//! | `script_runs` | scripts and transactions that run before they are logged | `service` |
//! | `groups` | calls, transactions and moves between groups | `script_runs` |
//! | `node` | threads, channels, sockets, settings, health | `groups`, `persistence` |
//! | `sim` | the simulator and the checkers of histories | `groups`, `persistence` |
//!
//! This crate stands on `node` and `sim`. It has the program, and the modules of its commands:
//!
//! | module | holds |
//! |---|---|
//! | `admin` | `nodesync backup`, `restore`, `check`, `recover`, `export`, `import`, `migrate`, … |
//! | `tools` | `nodesync up`, `status`, `member`, `slots`, `bench`, `verify`, `sim`, `lab`, … |
//! | `stdio` | their standard output and standard error, which may be closed or full |
//!
//! The simulator runs the very code of the server, so the crates below `node` start no threads.
//! They reach disks and object stores through traits, and take the time as an input. The compiler
//! checks which crate uses which, and `tests/tidy.rs` checks which file may name threads, sockets,
//! files or the real clock.
//!
//! # Where things live
//!
//! | a new | is one file that implements | and is listed in |
//! |---|---|---|
//! | command on data | `Operation`, with its `Scope` | `commands/lib.rs` |
//! | FT command | `IndexQuery` or `CatalogEdit` | `commands/search/mod.rs` |
//! | type of value | `ValueType` | `base/values/mod.rs` |
//! | kind of replicated metadata | `Metadata` | `store/metadata/mod.rs` |
//!
//! # The features
//!
//! | feature | what it holds |
//! |---|---|
//! | `client` | only that crate: for a program that talks to a cluster |
//! | `server` | also the node, its binary and `admin` |
//! | `console` | also those of `tools` that look after a cluster |
//! | `tools` (default) | also those that measure, test and teach, `sim`, `s3` and `encryption` |
//! | `s3` | `server` with `s3://` for archives and backups |
//! | `encryption` | `server` with encrypted archives and backups |
//! | `portable` | for tests: the fallbacks of `base/platform` also on Linux |
//!
//! `cargo build -p nodesync --no-default-features --features server` builds the server alone.
//!
//! # Where to begin
//!
//! Read `base/types`, then `raft/replica` with its essay on Raft, then `node` with the map of its
//! threads. `docs/internals/code-paths.md` follows requests from function to function.
//! `CONTRIBUTING.md` says how to build, test and change the code.

#![warn(clippy::unwrap_used)]
// The guide above links to the node, which a client alone lacks.
#![cfg_attr(not(feature = "server"), allow(rustdoc::broken_intra_doc_links))]

#[doc(inline)]
pub use nodesync_client as client;
#[cfg(feature = "server")]
#[doc(inline)]
pub use nodesync_node::{self as node, config};

// The rest is public for the program and for the project's own tests and benches alone.
// `stdio` comes first, because its macros replace `println!` in the modules after it.
#[cfg(feature = "server")]
#[cfg_attr(not(house), doc(hidden))]
#[macro_use]
pub mod stdio;

#[cfg(feature = "server")]
#[cfg_attr(not(house), doc(hidden))]
pub mod admin;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod testing;
#[cfg(feature = "console")]
#[cfg_attr(not(house), doc(hidden))]
pub mod tools;

#[doc(hidden)]
pub use nodesync_client::tls;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use {
    nodesync_base::{allocations, clock, codec, platform, rng, types, values},
    nodesync_commands::{self as commands, rdb},
    nodesync_groups as groups, nodesync_lua as lua,
    nodesync_node::health,
    nodesync_persistence::{self as persistence, archive, repair},
    nodesync_protocol::{self as protocol, psync},
    nodesync_raft::{replica, wal, wire},
    nodesync_script_runs as script_runs, nodesync_search as search, nodesync_service as service,
    nodesync_store as store,
};
