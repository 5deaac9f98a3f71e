//! The start of a node, and its notice to clients before it stops.
//!
//! | file | idea |
//! |---|---|
//! | `startup` | builds the shared state, and spawns the threads |
//! | `recovery` | opens the data directory, the log and the snapshot |
//! | `crash_loop` | reports repeated crashes of the start, and leaves out the indexes |
//! | `declared_users` | the users of `--aclfile` at a start |
//! | `join` | `--join`: asks a member of the cluster to add this node |
//! | `maintenance` | tells clients to connect to another node |

mod crash_loop;
pub mod declared_users;
mod join;
pub mod maintenance;
pub mod recovery;
pub mod startup;
