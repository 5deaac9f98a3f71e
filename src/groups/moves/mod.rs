//! Moves hash slots from one Raft group to another. `mover` drives the move at the source's leader,
//! and `chunk_loader` reads the values that are on disk only. The log steps themselves are applied
//! by the store.
//!
//! The index of `begin` names an attempt, and steps of other attempts do nothing. If an attempt
//! makes no progress, the source's leader proposes `keep` and tries again later. That time-out
//! doubles with each such attempt, so that a slow member can drain its eventual writes.
//!
//! A destination with tiering writes arriving values straight into value files. Each of its
//! snapshots holds the whole copy so far, so a slot of gigabytes needs about three times its size
//! on that disk while it arrives. A sorted set arrives in the order of its members' hashes. If it
//! exceeds the memory, each member can cost the read and the write of a page.

pub(crate) mod chunk_loader;
pub(crate) mod mover;
