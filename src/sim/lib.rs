//! # The simulator: a cluster in one thread, under virtual time
//!
//! [`run`](fn@run) builds a cluster of 1, 3, 5 or 7 nodes. Replicas, failure detectors, logs,
//! snapshot files, stores, and the whole [`service`](nodesync_service) between a client's bytes and
//! the replica are the server's own code. Clocks, disks, links, threads and clients are
//! models. One number, the seed, decides everything: the size of the cluster, all timings, the
//! commands of the clients, and which faults strike when. The same seed gives the same run, event
//! for event, on every machine; [`Report::trace_hash`] proves it. So no code here reads a real
//! clock, and none lets the order of a hash table decide anything.
//!
//! Begin with `run.rs`, then read `world/dispatch.rs`. `nodesync verify` shares the checkers of
//! histories: [`linearizability`], [`serializability`], [`pipelines`] and [`bank`].
//!
//! A seed also draws the [`Feature`]s of its run, unless [`Options::features`] names them.
//!
//! A run has three acts.
//!
//! 1. **Trouble.** Clients work while faults strike.
//! 2. **Calm.** Every fault is healed and every node restarts. Within a bounded time the node with
//!    the highest id must lead, every request must have its answer, and each node must serve a
//!    fresh write, a fresh read and a fresh eventual write. Then one disk is full: that node must
//!    serve its clients too, or refuse at once. In the end all nodes must hold the same state.
//! 3. **Judgement.** All nodes lose power at once, and each must recover that state from its own
//!    disk. The history that the clients saw must be linearizable
//!    ([`crate::linearizability`]).
//!
//! ## Files
//!
//! The modules form layers. Each imports only modules that stand above it in this table. So no
//! handler and no script of one group knows `World`: it gets only the parts that it needs.
//!
//! | layer | module | content |
//! |---|---|---|
//! | base | `trace` | the events of a run, as a hash and as lines |
//! | choices | `features` | loads, faults and settings, each drawn from its own generator |
//! | | `faults`, `mutant` | the kinds of faults; deliberate bugs |
//! | | `scenario` | the rare cases that scripted runs play |
//! | | `options`, `plan` | the choices of the caller; sizes, timings and limits that a seed draws |
//! | state | `state/` | machines, clocks, processes, disks, links, requests, the nemesis |
//! | | `decisions`, `search` | a turn's decisions; jobs of search without threads |
//! | | `scheduler` | virtual time and the event queue |
//! | results | `words`, `recording` | events as phrases, and as values for a diagram |
//! | | `journal`, `report` | the record of a run; its result |
//! | checks | `oracle/` | the invariants of each step, and the histories that they need |
//! | clients | `resp`, `workloads/` | clients of indexes, time series, pipelines and CHANGES |
//! | parts | `parts`, `view` | the parts of a world; the conditions that scripts wait for |
//! | handlers | `node/` | the threads and links of one node, and its calls of the oracle |
//! | | `clients/` | clients of keys, queues, documents, scripts and Pub/Sub |
//! | scripts | `stage` | all that a script can do with its group |
//! | | `nemesis/` | faults, and changes of members |
//! | | `checks/` | the scripts of calm and judgement |
//! | | `scenarios/` | the scripts of the scenarios of one group |
//! | world | `world/` | `World`: owns the parts, and gives each event to its handler |
//! | whole runs | `costs` | a test that counts the commits and read rounds of pipelines |
//! | | `groups/` | several worlds as the groups of one cluster |
//! | | `run`, `shrink` | one run; the smallest run that fails alike |
//!
//! ## Checked
//!
//! **After each step.** Raft's own properties (§5): a term has one leader; logs match; a leader
//! holds all that was committed before its term; a committed entry never changes, and is durable on
//! a majority when the first node learns of its commit and when a client gets its answer; a node
//! votes once in a term, whatever it has forgotten; terms and commit indexes never fall. Equal logs
//! give equal states, equal snapshots, and equal digests at a checkpoint. A request is executed
//! once and has one reply. Only requests that a client waits for are pending. A linearizable read
//! covers all that was committed before it. A connection reads its own eventual writes, and each is
//! newer than those before it; versions never fall; a disk drops only eventual writes that are in
//! the log. Memory and disk stay within their bounds. The replica's own check passes.
//!
//! A listener hears each message at most once, and those of one publisher in their order.
//!
//! Each element of a queue leaves it once, in the order of the queue, and none gets lost, unless a
//! node dies that has popped it for a client that waits, or the reply is lost.
//!
//! A script is done whole, once, or not at all: money that scripts move between two keys adds up.
//!
//! The requests of one connection take effect in their order, however many are in flight. A reply
//! shows only committed writes, and a message follows the writes before it
//! ([`crate::pipelines`]).
//!
//! A command on a JSON document changes all values that its path matches, or none, and no others.
//!
//! An index that has caught up equals the data. A query answers from one state between its request
//! and its reply.
//!
//! A key is evicted only if its policy allows it and it was not written since the leader chose it.
//! No older write brings it back. In calm, a full cache takes writes.
//!
//! A pipeline that meets the memory limit does each write once and in order, or reports that it is
//! not done. Its reads and deletions get no OOM.
//!
//! While heartbeats are on time, the long requests of all members stay within one share of the
//! working memory. Each gets its turn, even if the client or the member before it fails.
//!
//! All nodes note the same changes of keys. A client of CHANGES learns of each once and in order,
//! though it goes on at other nodes; a node forgets changes only for want of memory.
//!
//! No outcome depends on where a value lives, and no client loop reads the disk. A cold value stays
//! readable, or is healed from a peer (`oracle/cold_values.rs`, `checks/bulk_load.rs`).
//!
//! In some runs the cluster follows a model of Redis instead (`checks/following.rs`). Each store
//! then holds exactly what the source had at its offset, and no reader sees a part of a full copy.
//!
//! **At each start.** The disk holds the synced records, or these and the ones that were being
//! written, and nothing else. A vote that has left its node is still there. No client reads an
//! older state there than the cluster had, unless no leader could come.
//!
//! **At each crash.** An acknowledged eventual write is lost only if no node has held it for a
//! second.
//!
//! **At the end.** The newest write to each key has won, and of one client's writes the later one.
//! All changes of keys since the beginning add up to the state.
//!
//! ## Modelled
//!
//! - Clients: several share a loop that coalesces their requests, or each has a thread of its own;
//!   a long list of eventual writes is stamped in parts; a request that grows beyond
//!   `request_bytes_max` is refused; clients read slowly, hang up, and send in pieces.
//! - Threads: each wakes up late, and may be held up between its turn at the shell and the rest of
//!   that turn. SIGSTOP, kill -9 and clean stops.
//! - Network: messages are late, lost, doubled and reordered; connections break, are refused and
//!   come back; partitions of all shapes.
//! - Disks: power fails at any change of a disk, in the middle of a batch, of a snapshot that is
//!   written, received or renamed, and of a recovery; a minority loses its directories; bits flip
//!   in sealed segments and snapshots; writes and syncs fail; disks are slow, stalled and full;
//!   reads of cold values are late, fail, and return wrong bytes.
//! - Clocks: wall clocks differ and jump, alone or all together; monotonic clocks run at different
//!   speeds.
//!
//! ## Not modelled
//!
//! - Locks and real threads: a turn at a shell is one event. `node` has stress tests.
//! - The sockets of the front end: readiness, partial writes, limits on connections.
//! - The bytes of peers' frames, which `wire` fuzzes.
//! - Commands beside reads and writes of keys: INFO, CLIENT LIST and their like.
//!   `node/left_out.rs` lists each job of a node that connections do without, with the reason.
//! - Damage to the end of a log, which looks like a torn write.
//! - The placeholder file that holds space for a snapshot, and the bound on the unsent bytes of a
//!   link between groups.
//! - The identity file of a directory, and its lock.
//! - Two faults of one disk at a time.
//!
//! ## Proof that it finds bugs
//!
//! Each [`Mutant`] is a deliberate bug that breaks one promise. `tests/simulation.rs` demands that
//! a run catches each of them.

#![warn(clippy::unwrap_used)]

pub mod bank;
mod checks;
mod clients;
#[cfg(test)]
mod costs;
mod decisions;
mod faults;
mod features;
mod groups;
mod journal;
pub mod linearizability;
mod mutant;
mod nemesis;
mod node;
mod options;
mod oracle;
mod parts;
pub mod pipelines;
mod plan;
mod recording;
mod report;
mod resp;
mod run;
mod scenario;
mod scenarios;
mod scheduler;
pub mod search;
pub mod serializability;
mod shrink;
mod stage;
mod state;
mod trace;
mod view;
mod words;
mod workloads;
mod world;

pub use decisions::{Decision, Decisions, LogJob};
pub use faults::{Fault, Struck};
pub use features::{Feature, Features};
pub use mutant::Mutant;
pub use options::{Options, TraceDetail};
pub use recording::{Commit, Incident, Purpose, Recording, RoleChange, SentMessage};
pub use report::{Coverage, GroupCoverage, NO_PANIC, Report, Violation};
pub use run::run;
pub use scenario::Scenario;
pub use shrink::shrink;

/// The name of a fault, a mutant or another value on the command line.
pub fn name_of(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}
