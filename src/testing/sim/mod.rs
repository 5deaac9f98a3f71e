//! # The simulator: a cluster in one thread, under virtual time
//!
//! [`run`](fn@run) builds a cluster of 1, 3, 5 or 7 nodes. Replicas, failure detectors, logs,
//! snapshot files, stores, client sessions and the whole [`service`](crate::service) room between
//! session and replica are the server's own code. Clocks, disks, links, threads and clients are
//! models. One number, the seed, decides everything: the size of the cluster, all timings, the
//! commands of the clients, and which faults strike when. The same seed gives the same run, event
//! for event, on every machine; [`Report::trace_hash`] proves it. So no code here reads a real
//! clock, and none lets the order of a hash table decide anything.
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
//!    ([`crate::testing::linearizability`]).
//!
//! ## Files
//!
//! The files form layers. Each uses only files that stand above it in this table; `mutant` alone
//! uses the world as well. Handlers and checks are methods of `World`, in one file for each
//! subject.
//!
//! | layer | file | content |
//! |---|---|---|
//! | words | `trace`, `words` | the events of a run, as a hash and as lines |
//! | | `recording` | the same events as values, for a diagram |
//! | | `faults`, `mutant` | the kinds of faults; deliberate bugs |
//! | | `group_mutants` | deliberate bugs of a cluster with several groups |
//! | | `options`, `report` | the choices of the caller, the result of a run |
//! | | `link` | one direction between two nodes, and the messages on it |
//! | | `plan` | the world that a seed draws: sizes, timings, limits, habits |
//! | state | `oracle`, `promises` | the facts that checks remember: of Raft, of the eventual mode |
//! | | `log_model`, `disk` | the model of a log; a directory that can fail |
//! | | `storage` | the files that a process has under way |
//! | | `client_loop`, `connection` | the server's side of its clients |
//! | | `membership` | the state of a world that is one group of several |
//! | | `process` | one running node |
//! | | `workload` | clients, and the history of their requests |
//! | | `script_calls` | the scripts that they call |
//! | | `audience` | clients that publish and listen |
//! | | `feed_readers` | clients that follow the changes of keys |
//! | | `events` | everything that can happen |
//! | world | `cluster` | `World`: all of the above, virtual time, the event queue |
//! | handlers | `dispatch` | takes the next event and calls its handler |
//! | | `lifecycle`, `turns` | a process starts and ends; its threads take turns at its shell |
//! | | `sessions`, `loops` | real session drivers and the real coalescer |
//! | | `left_out` | the jobs of a node that those drivers do without, and why |
//! | | `disk_work` | the threads that write the log, snapshots and spare segments |
//! | | `sweeps` | the thread of a leader that lets time pass in the log |
//! | | `memory` | bounds on memory, and a client that keeps reaching them |
//! | | `network` | messages travel, links break and come back |
//! | | `clients` | clients send commands and read replies |
//! | | `queues` | clients use queues, and other collections |
//! | | `fields` | clients use fields that expire |
//! | | `pops` | the thread of a node that pops for clients that wait |
//! | | `scripts` | the thread of a node that runs scripts |
//! | | `group_turns` | the thread of a node that works for its groups |
//! | | `talk` | clients publish and listen; their messages travel between the nodes |
//! | | `feeds` | clients call CHANGES at any node, and all changes are compared |
//! | | `strikes` | faults strike and end |
//! | | `seeding` | a state that the cluster is founded from |
//! | | `operators` | members come and go |
//! | | `programs` | old and new programs work together |
//! | checks | `invariants`, `eventual` | the promises that must hold after each step |
//! | | `ending`, `fresh` | calm and judgement; requests that must be served |
//! | | `shares` | waiting clients of all nodes get their share of jobs |
//! | whole runs | `groups/` | several worlds as the groups of one cluster |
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
//! covers all that was committed before it. A session reads its own eventual writes, and each is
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
//! All nodes note the same changes of keys. A client of CHANGES learns of each once and in order,
//! though it goes on at other nodes; a node forgets changes only for want of memory.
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
//!   in sealed segments and snapshots; writes and syncs fail; disks are slow, stalled and full.
//! - Clocks: wall clocks differ and jump, alone or all together; monotonic clocks run at different
//!   speeds.
//!
//! ## Not modelled
//!
//! - Locks and real threads: a turn at a shell is one event. `node` has stress tests.
//! - The sockets of the front end: readiness, partial writes, limits on connections.
//! - The bytes of peers' frames, which `wire` fuzzes.
//! - Commands beside reads and writes of keys: INFO, WAIT that really waits, and their like.
//!   `left_out.rs` lists each job of a node that sessions do without, with the reason.
//! - Damage to the end of a log, which looks like a torn write.
//! - The identity file of a directory, and its lock.
//! - Two faults of one disk at a time.
//!
//! ## Proof that it finds bugs
//!
//! Each [`Mutant`] is a deliberate bug that breaks one promise. `tests/simulation.rs` demands that
//! a run catches each of them.

mod audience;
mod client_loop;
mod clients;
mod cluster;
mod connection;
mod directories;
mod disk;
mod disk_work;
mod dispatch;
mod ending;
mod events;
mod eventual;
mod faults;
mod feed_readers;
mod feeds;
mod fields;
mod fresh;
mod group_mutants;
mod group_turns;
mod groups;
mod invariants;
mod left_out;
mod lifecycle;
mod link;
mod log_model;
mod loops;
mod membership;
mod memory;
mod mutant;
mod network;
mod operators;
mod options;
mod oracle;
mod plan;
mod pops;
mod process;
mod programs;
mod promises;
mod queues;
mod recording;
mod report;
mod run;
mod script_calls;
mod scripts;
mod seeding;
mod sessions;
mod shares;
mod shrink;
mod storage;
mod strikes;
mod sweeps;
mod talk;
mod trace;
mod turns;
mod words;
mod workload;

pub use faults::{Fault, Struck};
pub use mutant::Mutant;
pub use options::{Options, TraceDetail};
pub use recording::{Commit, Incident, Purpose, Recording, RoleChange, SentMessage};
pub use report::{Coverage, GroupCoverage, NO_PANIC, Report, Violation};
pub use run::run;
pub use shrink::shrink;
