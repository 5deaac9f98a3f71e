//! Runs the commands of an entry, with the same result on every replica.
//!
//! There are three layers:
//!
//! 1. `Batch` takes the commands in their order, and opens those that hold others. Begin with
//!    `Batch::run`.
//! 2. `WriteAdmission` judges a write before it runs. It only reads.
//! 3. `BatchKeyspace` reads and changes records, and reports each change.
//!
//! | layer | module | holds |
//! |---|---|---|
//! | 1 | `batch`, `purpose` | the dispatch of commands |
//! | 1 | `transaction`, `watch` | EXEC with its stage, and WATCH |
//! | 1 | `effects`, `keep_ahead`, `install` | the writes of scripts |
//! | 1 | `follow`, `scratch` | REPLICAOF, and commands on records that are in no store |
//! | 2 | `admission`, `capacity`, `entry_limits` | the limits that refuse a write on all replicas |
//! | 2 | `quota` | the same for single databases |
//! | 2 | `dry_run`, `queue_bound`, `load_limit`, `work_budget`, `sizes` | the measures for those |
//! | 3 | `keyspace`, `collections`, `fields` | the changes that commands make to records |
//! | 3 | `linked_keys`, `series_appends`, `swap` | commands that write many keys |
//! | 3 | `merge`, `catalog`, `settings` | eventual writes; indexes; the settings of the cluster |
//! | 3 | `copy_limit`, `page_copies`, `replies`, `throttle` | the memory of this node |
//! | all | `allocation_check` | for tests: the real memory of an entry against the counted one |
//!
//! The steps of groups are in `groups/steps.rs` and `groups/transactions.rs`.

pub mod admission;
pub mod allocation_check;
pub mod batch;
pub mod capacity;
mod catalog;
mod collections;
pub mod copy_limit;
mod dry_run;
pub mod effects;
pub mod entry_limits;
pub mod fields;
pub mod follow;
pub mod install;
pub mod keep_ahead;
pub mod keyspace;
mod linked_keys;
mod load_limit;
pub mod merge;
mod page_copies;
pub mod purpose;
mod queue_bound;
pub mod quota;
mod replies;
pub mod scratch;
mod series_appends;
mod settings;
pub mod sizes;
pub mod swap;
pub mod throttle;
mod transaction;
mod watch;
pub mod work_budget;
