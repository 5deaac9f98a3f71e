//! Runs the commands of an entry, with the same result on every replica.
//!
//! Begin with `Batch::run` in `batch.rs`, then read `keyspace.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `batch`, `purpose` | the dispatch of commands |
//! | `transaction`, `effects`, `merge` | EXEC, the writes of scripts, and eventual writes |
//! | `keyspace`, `collections`, `fields` | the changes that commands make to records |
//! | `linked_keys`, `series_appends`, `swap` | commands that write many keys |
//! | `watch`, `catalog`, `follow` | WATCH, definitions of indexes, REPLICAOF |
//! | `install`, `scratch` | results that were computed outside the log |
//! | `admission`, `capacity`, `entry_limits` | the limits that refuse a write on all replicas |
//! | `dry_run`, `load_limit`, `work_budget`, `sizes` | the measures for those limits |
//! | `copy_limit`, `page_copies`, `replies`, `throttle` | the memory of this node |

mod admission;
pub mod batch;
pub mod capacity;
mod catalog;
mod collections;
mod copy_limit;
mod dry_run;
pub mod effects;
pub mod entry_limits;
pub mod fields;
pub mod follow;
pub mod install;
mod keyspace;
mod linked_keys;
mod load_limit;
pub mod merge;
mod page_copies;
pub mod purpose;
mod replies;
pub mod scratch;
mod series_appends;
pub mod sizes;
pub mod swap;
pub mod throttle;
mod transaction;
mod watch;
pub mod work_budget;
