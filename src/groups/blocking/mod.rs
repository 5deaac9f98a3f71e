//! Blocking commands, such as BLPOP, on the keys of other groups.
//!
//! The client stays blocked at its own node (`remote_waits`). One member of the owning group
//! watches the key, and reports when it has elements (`watchers`). The client's node then pops as
//! usual.

pub(crate) mod remote_waits;
pub(crate) mod watchers;
