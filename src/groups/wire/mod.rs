//! The messages between groups, and their encoding.

pub(crate) mod listen_calls;
pub(crate) mod message;
