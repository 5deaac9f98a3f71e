//! The archive: snapshots and committed entries in an object store, from which any past state can
//! be restored.
//!
//! ```text
//! <log id>/heads/<number>                                    cluster, group, progress
//! <log id>/entries/to-<last>-from-<first>-<time>-<checksum>  about a second of the log
//! <log id>/snapshots/<index>-<time>-<node>                   the list of a snapshot's files
//! <log id>/pieces/<index>-<number>-<checksum>                up to 8 MB of such a file
//! <log id>/members/<directory>[-<number>]                    the addresses that a member knows
//! <log id>/notes/…                                           a fork, or a wrong clock
//! ```
//!
//! Below feature level 10, the one object `head` stands in place of `heads/`, and is overwritten.
//!
//! Each group has its own log, and a restore founds a new one. So no cluster overwrites its past.

mod catalog;
mod encryption;
pub mod flushed;
mod folder;
mod format;
pub mod history;
mod names;
pub mod objects;
mod payload;
pub mod upload;

pub use catalog::{Catalog, Span};
pub use encryption::{Identities, Recipients};
pub use folder::{LogFolder, StoredEntries};
pub use format::{
    ArchivedFile, Encoding, FileList, Head, LogIdentity, Preamble, StoredHead, entry_time,
};
pub use names::{EntriesName, Note, PieceName, SnapshotName};
