//! What commands see and change of one connection.
//!
//! | file | idea |
//! |---|---|
//! | `state` | its protocol, user, consistency and profile |
//! | `topics` | its subscriptions |
//! | `tracking` | the keys that it caches |
//! | `calls` | its answered commands, for the node's statistics |
//! | `slow_call` | a slow request, for SLOWLOG |

pub mod calls;
pub mod slow_call;
pub mod state;
pub mod topics;
pub mod tracking;
