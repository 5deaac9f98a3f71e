//! Moves slots from one group to another.

pub(crate) mod chunk_loader;
pub(crate) mod mover;
