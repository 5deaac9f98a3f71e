//! Moves hash slots from one Raft group to another. `mover` drives the move at the source's leader,
//! and `chunk_loader` reads the values that are on disk only. The log steps themselves are applied
//! by the store.

pub(crate) mod chunk_loader;
pub(crate) mod mover;
