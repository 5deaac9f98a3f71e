//! The state of the connected clients that all threads share. Any thread may need to count, wake,
//! notify or close a client that another thread serves. The serving threads are in `frontend`.
//!
//! | file | idea |
//! |---|---|
//! | `registry` | the table of clients, and the state of each |
//! | `commands` | CLIENT KILL, CLIENT UNPAUSE and CLIENT UNBLOCK |
//! | `idle` | the setting `timeout` |
//! | `backup_stream` | the channel from a backup's encoder to its reader |
//! | `cluster_backup` | the channel for a backup of all Raft groups |
//! | `pause` | CLIENT PAUSE |
//! | `mailbox` | mail from other threads to an event loop |
//! | `pushes` | the queue of a client's push messages |
//! | `waits` | the clients that wait for an event |
//! | `pops` | the clients blocked in BLPOP and similar commands |
//! | `caches` | the keys that clients cache, and their invalidation |
//! | `memory` | the memory of all clients, and its limit |
//! | `large_values` | the large stored values that unread replies share |
//! | `read_turns` | the order in which clients may send while their memory is tight |
//! | `eviction` | the memory of each client, and which clients are closed above the limit |
//! | `descriptors` | how many connections the system allows |
//! | `counted` | a guard that counts connections |
//! | `unauthenticated` | connections that have not authenticated yet |
//! | `silence` | how long those connections may be silent |
//! | `lingering` | closing a connection so that its last reply arrives |
//! | `traffic` | the bytes from and to clients |

pub mod backup_stream;
pub mod caches;
pub mod cluster_backup;
mod commands;
pub mod counted;
pub mod descriptors;
pub mod eviction;
pub mod idle;
mod large_values;
pub mod lingering;
pub mod mailbox;
pub mod memory;
mod pause;
pub mod pops;
pub mod pushes;
mod read_turns;
pub mod registry;
pub mod silence;
pub mod traffic;
pub mod unauthenticated;
pub mod waits;
