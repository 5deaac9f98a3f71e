//! The state of one client connection that command handlers read and change.
//!
//! The loop that reads requests and writes replies is in `service/connection`.
//!
//! | file | idea |
//! |---|---|
//! | `state` | its protocol, user, consistency and profile |
//! | `node_state` | its copy of the state of its node |
//! | `topics` | its subscriptions |
//! | `tracking` | the keys that it caches |
//! | `calls` | its answered commands, for the node's statistics |
//! | `parked` | the whole state in a compact form, while the client is blocked |
//! | `slow_call` | a slow request, for SLOWLOG |

pub mod calls;
pub mod node_state;
pub mod parked;
pub mod slow_call;
pub mod state;
pub mod topics;
pub mod tracking;
