//! What commands see and change of one connection.
//!
//! | file | idea |
//! |---|---|
//! | `state` | its protocol, user, consistency and profile |
//! | `node_state` | what it knows of its node |
//! | `topics` | its subscriptions |
//! | `tracking` | the keys that it caches |
//! | `calls` | its answered commands, for the node's statistics |
//! | `parked` | all that in a small form, while the client is blocked |
//! | `slow_call` | a slow request, for SLOWLOG |

pub mod calls;
pub mod node_state;
pub mod parked;
pub mod slow_call;
pub mod state;
pub mod topics;
pub mod tracking;
