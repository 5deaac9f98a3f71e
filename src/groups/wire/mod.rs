//! The messages that travel between groups, and their encoding.
//!
//! Released versions read these bytes, so a tag or a field never changes. A new message needs a
//! feature level: see `compat`.

pub(crate) mod listen_calls;
pub(crate) mod message;
