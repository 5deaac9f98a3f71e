//! The archive: snapshots and committed entries in an object store, from which any past state can
//! be restored.
//!
//! ```text
//! <log id>/head                                              cluster, group, progress
//! <log id>/entries/to-<last>-from-<first>-<time>-<checksum>  about a second of the log
//! <log id>/snapshots/<index>-<time>-<node>                   the list of a snapshot's files
//! <log id>/pieces/<index>-<number>-<checksum>                up to 8 MB of such a file
//! ```
//!
//! Each group has its own log, and a restore founds a new one. So no cluster overwrites its past.

mod catalog;
pub mod flushed;
mod folder;
mod format;
pub mod history;
mod names;
pub mod objects;
pub mod upload;

pub use catalog::{Catalog, Span};
pub use folder::LogFolder;
pub use format::{ArchivedFile, FileList, Head, LogIdentity, Preamble, entry_time};
pub use names::{EntriesName, PieceName, SnapshotName};
