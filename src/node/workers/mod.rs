//! The background threads of a node. The Raft replica does no I/O, so these threads carry out its
//! decisions, fire its timers, and make proposals of their own. Each thread waits for one thing.
//!
//! | file | idea |
//! |---|---|
//! | `wal` | writes records, syncs, releases the messages that wait for the sync |
//! | `apply` | applies committed entries to the store, answers clients |
//! | `residency` | for `apply`: begins snapshots, and moves values out of memory and back |
//! | `defrag` | for `timers` and `apply`: begins cycles of defragmentation, and takes their steps |
//! | `running_snapshot` | makes `apply` wait for a snapshot if memory is short |
//! | `snapshot` | writes and verifies snapshots, makes spare log segments |
//! | `repair` | scrubs, heals damaged keys, catches up by digests |
//! | `flushes` | for `apply` and `snapshot`: logs flushes, and keeps the states before them |
//! | `backups` | writes backups into another directory now and then |
//! | `backup_series` | the files of `backups`: their age, their space and their deletion |
//! | `backup_names` | the names of backups, and which of them a node may delete |
//! | `archive` | uploads entries and snapshots to the archive |
//! | `audit` | appends to the audit log |
//! | `sweep` | proposes expiry, eviction and the log's time as leader, and changes of the members |
//! | `follow` | on the leader, during REPLICAOF: the link to the source |
//! | `index_expiry` | on the leader, started by `sweep`: drops idle temporary indexes |
//! | `pop` | pops for the clients that wait for elements |
//! | `script` | runs the scripts of this node's clients |
//! | `timers` | the heartbeat, election and drain alarms |
//! | `housekeeping` | the small jobs that run after each heartbeat |

pub mod apply;
pub mod archive;
pub mod audit;
mod backup_names;
pub mod backup_series;
pub mod backups;
mod defrag;
mod flushes;
mod follow;
pub mod housekeeping;
mod index_expiry;
pub mod pop;
pub mod repair;
mod residency;
mod running_snapshot;
pub mod script;
pub mod snapshot;
pub mod sweep;
pub mod timers;
pub mod wal;
