//! Blocking commands on the keys of other groups.

pub(crate) mod remote_waits;
pub(crate) mod watchers;
