//! The messages that travel between the Raft groups (shards) of a cluster, and their encoding.
//!
//! Released versions read these bytes, so a tag or a field never changes. A new message needs a new
//! feature level, which a group reaches once all its members understand it. `compat` serves groups
//! at older levels.

pub(crate) mod listen_calls;
pub(crate) mod message;
