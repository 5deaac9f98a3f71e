//! The start of a node, and its notice to clients before it stops.
//!
//! | file | idea |
//! |---|---|
//! | `startup` | builds the shared state, and spawns the threads |
//! | `recovery` | opens the data directory, the log and the snapshot |
//! | `soundness` | decides whether a node may start from them |
//! | `crash_loop` | reports repeated crashes of the start, and leaves out the indexes |
//! | `declared_users` | the users of `--aclfile` at a start |
//! | `directory` | decides what to do about data that is not the node's own |
//! | `own_files` | tells the tools which files of a data directory are the node's |
//! | `settings_watch` | the thread that declares settings to the cluster, and watches their files |
//! | `differences` | compares running values with the files, and with the other members |
//! | `missing_password` | warns if the node serves everybody, because it has lost its password |
//! | `join` | asks a member of the cluster to add this empty node |
//! | `maintenance` | tells clients to connect to another node |

mod crash_loop;
pub mod declared_users;
mod differences;
pub mod directory;
mod join;
pub mod maintenance;
mod missing_password;
pub mod own_files;
pub mod recovery;
mod settings_watch;
pub mod soundness;
pub mod startup;
