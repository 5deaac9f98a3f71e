//! Takes the requests of this node's clients to the groups that own their keys.

mod fan_out;
pub(crate) mod fetches;
mod job_forwarding;
pub(crate) mod remote_replies;
pub(crate) mod router;
pub(crate) mod script_cache;
