//! The archive: snapshots and committed entries in an object store, from which any past state can
//! be restored.

pub mod objects;
