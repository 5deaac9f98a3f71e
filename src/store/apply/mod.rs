//! Runs the commands of an entry, with the same result on every replica.
//!
//! Begin with `Batch::run` in `batch.rs`, then read `keyspace.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `batch` | the dispatch of commands, transactions and merged writes |
//! | `keyspace`, `collections`, `fields` | the changes that commands make to records |
//! | `linked_keys`, `series_appends`, `swap` | commands that write many keys |
//! | `watch`, `catalog`, `follow` | WATCH, definitions of indexes, REPLICAOF |
//! | `install`, `scratch` | results that were computed outside the log |
//! | `admission`, `load_limit`, `work_budget`, `sizes` | the limits of an entry |
//! | `copy_limit`, `page_copies`, `old_values`, `throttle` | the memory of this node |

pub mod admission;
pub mod batch;
mod catalog;
mod collections;
mod copy_limit;
pub mod fields;
pub mod follow;
pub mod install;
mod keyspace;
mod linked_keys;
pub mod load_limit;
mod old_values;
mod page_copies;
pub mod scratch;
mod series_appends;
pub mod sizes;
pub mod swap;
pub mod throttle;
mod watch;
pub mod work_budget;
