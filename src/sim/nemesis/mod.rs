//! The scripts that disturb a cluster: faults, mixed-up directories, and changes of members and
//! roles. Each gets a [`Stage`](crate::stage::Stage).

pub mod directories;
pub mod operators;
mod roles;
pub mod strikes;
