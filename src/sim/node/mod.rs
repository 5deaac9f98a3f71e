//! The threads of a simulated node, around the server's own code. Each wakes up by an event.

mod apply;
mod archive;
mod disk_work;
mod flushes;
mod follow;
mod group_mutants;
mod groups;
mod index_expiry;
mod left_out;
mod lifecycle;
mod loops;
mod mutants;
mod network;
mod pops;
mod readers;
pub mod repair;
mod residency;
mod scripts;
mod search;
pub mod sessions;
pub mod sweeps;
mod turns;
