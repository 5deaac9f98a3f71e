//! NodeSync is a fault-tolerant replicated key-value store: one binary, N equal nodes, and no async
//! runtime. This page is the guide to its code.
//!
//! **Threads wait, the replica decides, the disk speaks first.** Each dedicated thread waits for
//! one thing: a client, a peer, a deadline, a disk. One pure value, [`replica::Replica`], makes
//! every decision and never waits. A node sends no promise of durability before its write-ahead log
//! has synced.
//!
//! ```text
//!  client bytes ──▶ protocol::Session ──▶ ┌──────────────────┐ ──▶ wal ──▶ disk
//!                                         │ service          │
//!  peer bytes ────▶ wire::FrameReader ──▶ │  one lock around │ ──▶ wire ──▶ peers
//!                                         │ replica::Replica │
//!  deadlines ───────────────────────────▶ └──────────────────┘ ──▶ store ──▶ replies
//! ```
//!
//! # The public face
//!
//! A program that embeds a node needs three names: [`config::Config`], [`node::Node`] and
//! [`node::Stop`], with [`node::Fatal`] for the reasons why a node ends. A program that talks to a
//! cluster needs [`client`]. The other modules are public for the project's own tests and benches,
//! and promise nothing; `RUSTDOCFLAGS="--cfg house" cargo doc` documents them too.
//!
//! # The rooms
//!
//! | room | what it holds |
//! |---|---|
//! | `types`, `codec`, `clock`, `rng` | words of every room: entries, slots, bytes, time, chance |
//! | `platform` | the calls and files that only Linux has, and their fallbacks for macOS |
//! | `values` | collections, and each `ValueType`, as data structures |
//! | `rdb` | the files and DUMP payloads of Redis and Valkey, to and from values |
//! | `search` | the definitions of indexes, indexes as data structures, and queries |
//! | `commands` | the commands on data and on indexes, one folder for each family |
//! | `script` | the interpreter of Lua scripts, their sandbox and libraries; it uses no room |
//! | `replica` | Raft and the eventual mode as one pure state machine: inputs in, effects out |
//! | `store` | the replicated state: base, overlay, metadata, snapshots, applied requests |
//! | `wal` | the write-ahead log, the data directory, recovery |
//! | `storage` | snapshots on disk: images, or manifests with key files and value files |
//! | `repair` | good copies of damaged keys, and catch-up by digests |
//! | `archive` | past snapshots and entries in an object store: a directory, or S3 |
//! | `wire` | frames between peers, and their handshake |
//! | `psync` | a replica's side of Redis's replication; the commands in an AOF file |
//! | `protocol` | client bytes to commands and replies to bytes; the commands without data |
//! | `service` | pure: which client waits for which answer; calls to other groups, moves of slots |
//! | `health` | the conditions that `status`, `doctor`, the page, `/readyz` and metrics show |
//! | `node` | threads, channels, sockets: the only room that waits |
//! | `testing` | the simulator, the linearizability checker, a disk in memory |
//! | `admin` | `nodesync backup`, `restore`, `check`, `recover`, `export`, `import`, `compare` |
//! | `tools` | `nodesync up`, `status`, `member`, `slots`, `bench`, `verify`, `sim`, `lab`, … |
//! | `config` | command line and environment to the settings of a node |
//! | `client` | a blocking client of a whole cluster, and a connection to one node |
//! | `tls` | certificates, and TLS over a socket |
//!
//! A room uses only rooms below it, never one beside or above:
//!
//! ```text
//! codec rng              ←  values   ←  types
//! types codec values     ←  rdb      ←  commands  protocol  service  admin
//! types codec rng values ←  search   ←  commands  store  protocol  service
//! types codec rng values ←  commands ←  store  protocol  service
//! types codec clock rng  ←  replica  ←  store  wal  wire
//! script psync           ←  protocol  service
//! platform               ←  wal  node  tools
//! types                  ←  health   ←  node  tools
//! tls                    ←  client
//! types tls client protocol ←  config
//! replica protocol store ←  service
//! store wal values       ←  storage  ←  archive  admin  repair
//! store wal tls commands ←  archive  ←  admin
//! all of these           ←  node
//! all but node, config   ←  testing
//! store wal config client protocol psync script ←  admin
//! what node may, testing  ←  tools
//! ```
//!
//! Only `node` and `tools` name threads, channels and sockets (and [`client`] with `tls`, which are
//! a socket). Only the disk and the data directory of `wal`, `admin` and `tools` name files; beside
//! them, `config` reads the files of settings and passwords, `tls` those of certificates, and
//! `node` writes its log file and its pidfile. Only `platform` differs between operating systems,
//! and it may name sockets and files. Only `clock` reads a real clock for the rooms below `node`.
//! `replica` and `service` depend on nothing but their inputs, so that the simulator runs the very
//! code of the server. `tests/tidy.rs` checks all of this.
//! `node` also names the files of `--aclfile`, `--audit-log` and `--unixsocket`.
//! The object stores in `archive::objects` name files and sockets behind a trait that is simulated.
//!
//! # Where things live
//!
//! | a new | is one file that implements | and is listed in |
//! |---|---|---|
//! | command on data | `Operation`, with its `Scope` | `commands/mod.rs` |
//! | FT command | `IndexQuery` or `CatalogEdit` | `commands/search/mod.rs` |
//! | type of value | `ValueType` | `values/mod.rs` |
//! | kind of replicated metadata | `Metadata` | `store/metadata/mod.rs` |
//!
//! Raft does not know Redis. `replica` reads its own control records (`types::control`), and the
//! rest of a proposal is opaque to it. For the few facts that admission needs it asks a
//! `Classifier`, which `service` implements.
//!
//! # The features
//!
//! | feature | what it holds |
//! |---|---|
//! | `client` | `client` and `tls`: for a program that talks to a cluster |
//! | `server` | also the node, its binary and `admin` |
//! | `console` | also those of `tools` that look after a cluster |
//! | `tools` (default) | also those that measure, test and teach, `testing`, and `s3` |
//! | `s3` | `server` with `s3://` for archives and backups |
//! | `portable` | for tests: the fallbacks of `platform` also on Linux |
//!
//! `--no-default-features --features server` builds the server alone.
//!
//! # Where to begin
//!
//! Read `types`, then `replica` with its essay `replica::raft`, then `node` with the map of its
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
    nodesync_base::{clock, codec, platform, rng, types, values},
    nodesync_commands::{self as commands, rdb},
    nodesync_node::health,
    nodesync_protocol::{self as protocol, psync},
    nodesync_raft::{replica, wal, wire},
    nodesync_script as script, nodesync_search as search, nodesync_service as service,
    nodesync_storage::{self as storage, archive, repair},
    nodesync_store as store,
};
