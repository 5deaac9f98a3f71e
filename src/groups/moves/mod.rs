//! Moves slots from one group to another. `mover` is the source's leader at work, and
//! `chunk_loader` reads the cold values of a copy. The log steps themselves are applied by the
//! store.

pub(crate) mod chunk_loader;
pub(crate) mod mover;
