//! The threads of a simulated node, around the server's own code. Each wakes up by an event.
//!
//! [`Threads`] has the work that stays within one machine, and [`Links`] carries its messages.
//! [`Node`] has the work that steps the replica or ends the process: the oracle sees all of it.

mod apply;
mod archive;
pub mod connections;
mod defrag;
mod directory;
mod disk_work;
mod faults;
mod flushes;
mod follow;
mod group_mutants;
mod groups;
mod handle;
mod index_expiry;
mod invariants;
mod left_out;
mod lifecycle;
mod links;
mod loops;
mod members;
pub mod memory;
mod mutants;
mod network;
mod peers;
mod pops;
mod readers;
pub mod repair;
mod residency;
mod scripts;
mod search;
pub mod sweeps;
mod threads;
mod turns;
mod upgrades;

pub use handle::Node;
pub use links::Links;
pub use threads::Threads;
