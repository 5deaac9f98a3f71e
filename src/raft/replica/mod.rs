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
//! | module | holds or decides |
//! |---|---|
//! | `raft` | term, vote, role, log, commit index, members, ReadIndex |
//! | [`log`], `evicted`, `stored`, [`progress`], [`quorum`] | the building blocks of `raft` |
//! | `peers` | the liveness, heartbeat and [`latency`] of each peer, and the [`timeouts`] |
//! | [`detector`] | the failure detector; its own thread owns it |
//! | `leadership` | which node should lead, and when this node campaigns |
//! | `requests` | the proposals and reads that wait, at their own node and at the leader |
//! | `admission` | whether memory and disk space suffice for a write |
//! | `compaction` | snapshots, and the entries that stay in memory and on the disk |
//! | `members` | empty, foreign and rolled-back directories; changes of members; standbys |
//! | [`eventual`] | writes that are answered first and enter the log later |
//! | `contract`, `message`, `status` | inputs, effects, messages and reports |
//!
//! The commands of a proposal are opaque here. The replica reads only its own
//! [control records](nodesync_base::types::control), and asks a [`Classifier`] about the rest.
//!
//! Rules: no message from a peer can panic a replica. A message that promises durability rides in
//! [`Effects::after_persist`]. A broken invariant is reported as [`Effects::fatal`], and the node
//! stops.

mod admission;
mod classifier;
mod compaction;
mod contract;
pub mod detector;
mod dispatch;
pub mod eventual;
mod evicted;
mod leadership;
pub mod log;
mod members;
mod message;
mod peers;
pub mod progress;
pub mod quorum;
mod raft;
mod requests;
mod settings;
mod status;
mod stored;
#[cfg(test)]
mod tests;

pub use admission::eviction::MemoryPressure;
pub use admission::memory::full_mark;
pub use classifier::{Classifier, IsClaimed};
pub use contract::*;
pub use dispatch::Replica;
pub use evicted::{EvictedEntries, StoredEntries, StoredLog};
pub use leadership::election_history::ELECTIONS_WINDOW;
pub use log::LogRead;
pub use members::newcomer::Newcomer;
pub use members::state_fetch::RepairStatus;
pub use members::{greeting, joining};
pub use message::*;
pub use peers::{CommitBound, latency, timeouts};
pub use raft::members_by;
pub use requests::{claims, delegation, pending};
pub use settings::{BufferBounds, Settings};
pub use status::{PeerStatus, QueueSizes, RoleName, Status};
pub use stored::StoredAppend;
