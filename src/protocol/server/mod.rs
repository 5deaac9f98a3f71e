//! The state that all connections of a node share: identity, limits, users, settings, and the
//! node's view of the cluster.
//!
//! | file | idea |
//! |---|---|
//! | `info` | identity, password and limits |
//! | `long_requests`, `group_turn` | the order in which long requests get working memory |
//! | `access` | the ACL users, and ACL LOG |
//! | `client_slots`, `user_limits` | `maxclients` and `maxclients-per-user` |
//! | `audit` | the events of the audit log, and the limit on their rate |
//! | `parameters`, `event_classes` | the settings of CONFIG GET and CONFIG SET |
//! | `setting`, `setting_kind` | the table of settings with an effect, and their types |
//! | `renames` | `rename-command` |
//! | `shard` | the cluster as CLUSTER shows it |
//! | `sentinel` | the group as SENTINEL shows it |

pub mod access;
pub mod audit;
pub mod client_slots;
pub mod event_classes;
mod group_turn;
pub mod info;
pub mod long_requests;
pub mod parameters;
pub mod renames;
pub mod sentinel;
pub mod setting;
pub mod setting_kind;
pub mod shard;
pub mod user_limits;
