//! The connected clients, as far as any thread may use them: to count, wake, notify or close them.
//! The threads that serve them are in `frontend`.
//!
//! | file | idea |
//! |---|---|
//! | `registry` | the table of clients, and the state of each |
//! | `commands` | CLIENT KILL, CLIENT UNPAUSE and CLIENT UNBLOCK |
//! | `backup_stream` | the way of this node's backup to its reader |
//! | `cluster_backup` | the way of a backup of all groups to its reader |
//! | `pause` | CLIENT PAUSE |
//! | `mailbox` | the way into a loop for other threads |
//! | `pushes` | the messages that wait for one client |
//! | `waits` | the clients that wait for an event |
//! | `pops` | the clients that wait for elements of keys |
//! | `caches` | the keys that clients cache, and their invalidation |
//! | `memory` | the memory of all clients, and its limit |
//! | `large_values` | the large stored values that unread replies share |
//! | `read_turns` | the order in which clients may send while their memory is tight |
//! | `eviction` | the memory of each client, and which clients are closed above the limit |
//! | `descriptors` | how many connections the system allows |
//! | `counted` | a guard that counts connections |
//! | `strangers` | connections that have not authenticated yet |
//! | `lingering` | the gentle end of a connection, so that its last reply arrives |
//! | `traffic` | the bytes from and to clients |

pub mod backup_stream;
pub mod caches;
pub mod cluster_backup;
mod commands;
pub mod counted;
pub mod descriptors;
pub mod eviction;
mod large_values;
pub mod lingering;
pub mod mailbox;
pub mod memory;
mod pause;
pub mod pops;
pub mod pushes;
mod read_turns;
pub mod registry;
pub mod strangers;
mod traffic;
pub mod waits;
