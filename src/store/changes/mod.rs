//! What an entry has changed, for CHANGES, notifications, blocked clients and indexes.
//!
//! Begin with `hook.rs`: every modification passes it.
//!
//! | module | holds |
//! |---|---|
//! | `hook` | the list of changes |
//! | `deltas`, `subkeys`, `mass_deletion`, `pop_attempts` | details that some consumers ask for |
//! | `bursts` | the rate at which queues are consumed |

pub mod bursts;
pub mod deltas;
pub mod hook;
pub mod mass_deletion;
pub mod pop_attempts;
pub mod subkeys;
