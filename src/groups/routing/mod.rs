//! The sending end: takes the requests of this node's clients to the Raft groups that own their
//! keys, and brings the replies back. `gateway` is the receiving end. Begin with `router`.
//!
//! - `router` keeps the requests, joins their commands into calls, and retries.
//! - `fan_out` divides the commands of one request among groups, and merges their results.
//! - `job_forwarding` takes a script to the owner of its keys.
//! - `script_cache` makes the script caches of all groups look like one.
//! - `cached_keys` polls the keys of other groups that clients with NOLOOP cache.
//! - `fetches` and `remote_replies` pull long responses and long replies.

mod cached_keys;
mod fan_out;
pub(crate) mod fetches;
mod job_forwarding;
pub(crate) mod remote_replies;
pub(crate) mod router;
pub(crate) mod script_cache;
