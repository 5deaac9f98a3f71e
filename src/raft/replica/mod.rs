//! The pure replica: one node's part in the consensus, as a value.
//!
//! A [`Replica`] never waits, never reads a clock, touches no disk and no socket. It receives an
//! [`Input`] and the current time, and returns the resulting work as [`Effects`]. The node's
//! threads step it under one lock; the simulator steps it under virtual time. The same inputs
//! always give the same effects: no iteration over hash maps, no global randomness.
//!
//! It consists of parts. Each has private fields and an invariant, and none knows the `Replica`.
//! A part gets the facts that it needs as arguments, often `&Raft` and `&Peers`. The module
//! `dispatch` hands each input to the parts, and passes their results on. **Begin with `raft`.**
//!
//! | job | module | holds or decides |
//! |---|---|---|
//! | consensus | `raft` | term, vote, role, log, commit index, members, ReadIndex |
//! | | [`log`], [`progress`], [`quorum`] | its building blocks |
//! | peers | `peers` | the liveness and the latest heartbeat of each |
//! | | [`detector`] | the failure detector; its own thread owns it |
//! | | [`latency`], [`timeouts`] | round trips, syncs and pauses, and the waits that follow |
//! | leadership | `election_timer`, `election_history` | when this node campaigns |
//! | | `succession` | which node should lead |
//! | requests | [`pending`] | the proposals of this node's clients, until they are committed |
//! | | `accepted` | a leader's uncommitted proposals |
//! | | [`claims`], [`delegation`] | the writes that wait for a script; the scripts of followers |
//! | | `tick` | the reads that need the present time in the log |
//! | | `outage` | whether requests wait or fail while no majority is heard |
//! | admission | `memory`, `eviction` | the bound on memory; the writes that wait for it |
//! | | `disk_space` | the reserve for deletions and a snapshot |
//! | | `disk_watch` | disks that are full or do not answer |
//! | size of the log | `snapshot_schedule` | when this node takes a snapshot |
//! | | `entry_cache`, `evicted`, `stored` | the entries in memory, and those only on the disk |
//! | | `retention` | the entries that the disk keeps although a snapshot covers them |
//! | members | [`greeting`], [`joining`] | foreign, rolled-back and empty directories |
//! | | `member_changes`, `standby` | which changes are allowed; members that never vote |
//! | | `restart` | the entries that a started node applies before it serves clients |
//! | | `state_fetch` | a node that fetches a peer's state by digests |
//! | eventual mode | [`eventual`] | writes that are answered first and enter the log later |
//! | interface | `contract`, `message`, `status` | inputs, effects, messages and reports |
//!
//! The commands of a proposal are opaque here. The replica reads only its own
//! [control records](nodesync_base::types::control), and asks a [`Classifier`] about the rest.
//!
//! Rules: no message from a peer can panic a replica. A message that promises durability rides in
//! [`Effects::after_persist`]. A broken invariant is reported as [`Effects::fatal`], and the node
//! stops.

mod accepted;
pub mod claims;
mod classifier;
mod contract;
pub mod delegation;
pub mod detector;
mod disk_space;
mod disk_watch;
mod dispatch;
mod election_history;
mod election_timer;
mod entry_cache;
pub mod eventual;
mod evicted;
mod eviction;
pub mod greeting;
pub mod joining;
pub mod latency;
pub mod log;
mod member_changes;
mod memory;
mod message;
mod outage;
mod peers;
pub mod pending;
pub mod progress;
pub mod quorum;
mod raft;
mod restart;
mod retention;
mod settings;
mod snapshot_backoff;
mod snapshot_schedule;
mod standby;
mod state_fetch;
mod status;
mod stored;
mod succession;
#[cfg(test)]
mod tests;
mod tick;
pub mod timeouts;

pub use classifier::{Classifier, IsClaimed};
pub use contract::*;
pub use dispatch::Replica;
pub use election_history::ELECTIONS_WINDOW;
pub use evicted::{EvictedEntries, StoredEntries, StoredLog};
pub use eviction::MemoryPressure;
pub use log::LogRead;
pub use message::*;
pub use raft::members_by;
pub use settings::{BufferBounds, Settings};
pub use state_fetch::RepairStatus;
pub use status::{PeerStatus, QueueSizes, RoleName, Status};
pub use stored::StoredAppend;
