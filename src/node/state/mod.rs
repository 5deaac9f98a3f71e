//! The state that all threads share, and the queues by which they give each other work.
//!
//! `shared` has `Shared`, which holds these parts:
//!
//! | file | part |
//! |---|---|
//! | `boot` | this run of the node: its id, its start, the lock of its directory |
//! | `credentials` | the certificates, and TLS for new connections |
//! | `peer_secrets` | the secrets that authenticate peers |
//! | `addresses` | the node's own address, and its peers on the command line |
//! | `settings` | the lock of CONFIG SET, and how settings differ from their files |
//! | `core` | the lock around the Raft replica |
//! | `queues` | the queues from the replica to the threads that carry out its decisions |
//! | `data_files` | readers of the log, the snapshots, the queue of the thread `snapshot` |
//! | `links` | refused and cut links, and the threads of links |
//! | `membership` | the founders, and requested changes of the members |
//! | `connection_slots` | the limits on connections, and the unauthenticated ones |
//! | `subscriptions` | the table of subscribers |
//! | `change_feed` | the latest changes of keys, and the Redis replicas that follow them |
//! | `repair_thread` | the queue and the counters of the thread `repair` |
//! | `reply_thread` | the clients of `--io threads` whose replies the thread `reply` writes |
//! | `script_thread` | the queue of the thread `script` |
//! | `search_threads` | the queue of queries, and their cursors |
//! | `readers` | the threads that read values from the disk, and their queue |
//! | `groups_thread` | the queue of the thread `groups`, which talks to other Raft groups |
//! | `sweep_alarm` | wakes the thread `sweep`, which deletes expired keys |
//! | `defrag` | the progress of active defragmentation |
//! | `saves` | the progress of SAVE and BGSAVE |
//! | `backups` | the progress of `--backup-every` |
//! | `archive` | the object store of `--archive`, and its progress |
//!
//! The other files combine several parts:
//!
//! | file | subject |
//! |---|---|
//! | `admission` | whether a new client may connect |
//! | `readiness` | whether the node has caught up |
//! | `members` | addresses, handshakes and changes of the members |
//! | `memory_use` | the sum of the parts' memory |
//! | `declarations` | the node's part in the settings of the cluster |
//! | `pubsub` | sends a message to the subscribers on all nodes |
//! | `threads` | starts a thread, and stops the node if the thread panics |

pub mod addresses;
pub mod admission;
pub mod archive;
pub mod backups;
pub mod boot;
pub mod change_feed;
pub mod connection_slots;
pub mod core;
pub mod credentials;
pub mod data_files;
pub mod declarations;
pub mod defrag;
pub mod groups_thread;
pub mod links;
pub mod members;
pub mod membership;
pub mod memory_use;
pub mod peer_secrets;
pub mod pubsub;
pub mod queues;
pub mod readers;
pub mod readiness;
pub mod repair_thread;
pub mod reply_thread;
pub mod saves;
pub mod script_thread;
pub mod search_threads;
pub mod settings;
pub mod shared;
pub mod subscriptions;
pub mod sweep_alarm;
pub mod threads;
