//! The state that all threads share, and the ways by which they give each other work.
//!
//! | file | idea |
//! |---|---|
//! | `shared` | `Shared`, which holds everything else |
//! | `core` | the lock around the replica |
//! | `queues` | from the core to the threads that carry out its decisions |
//! | `repair_thread` | the way to the thread that repairs, and its counters |
//! | `script_thread` | the way to the thread `script` |
//! | `search_threads` | the queue of queries, and their cursors |
//! | `readers` | the threads that read cold values, and their queue |
//! | `groups_thread` | the way to the thread `groups` |
//! | `sweep_alarm` | the way to wake the thread `sweep` |
//! | `member_changes` | changes of the members that wait for that thread |
//! | `subscriptions` | the table of subscribers |
//! | `pubsub` | sends a message to the subscribers on all nodes |
//! | `admission` | whether there is a place for a new client |
//! | `declarations` | the node's part in the settings of the cluster |
//! | `peer_secrets` | the secrets that authenticate peers |
//! | `defrag` | the progress of active defragmentation |
//! | `saves` | the progress of SAVE and BGSAVE |
//! | `backups` | the progress of `--backup-every` |
//! | `archive` | the object store of `--archive`, and its progress |

pub mod admission;
pub mod archive;
pub mod backups;
pub mod core;
pub mod declarations;
pub mod defrag;
pub mod groups_thread;
pub mod member_changes;
pub mod peer_secrets;
pub mod pubsub;
pub mod queues;
pub mod readers;
pub mod repair_thread;
pub mod saves;
pub mod script_thread;
pub mod search_threads;
pub mod shared;
pub mod subscriptions;
pub mod sweep_alarm;
