//! The snapshots of a node on its disk. `docs/internals/storage.md` explains the design.
//!
//! Begin with [`Snapshots::write`]. Two modules build on the snapshots: [`repair`] fetches good
//! copies of damaged keys from peers, and [`archive`] keeps past states in a directory or in S3.
//!
//! ```text
//! snapshot-<index>-<term>.image   the root file of a snapshot: its image, or a manifest
//! snapshot-<index>-<hash>.keys    a key file, written by the snapshot of that index
//! snapshot-<index>-<hash>.values  a value file, with pages of large values, and cold values
//! *.part                          unfinished; removed at the next start
//! ```
//! An *image* is the whole state in one stream (`store/snapshot`). Backups and peers always get
//! one. From feature level 9 on, a larger state lies in immutable files that later snapshots share,
//! so a snapshot costs what has changed.
//!
//! | to | call |
//! |---|---|
//! | write a snapshot | [`Snapshots::write`] |
//! | load one at a start, or from any [`FileSource`] | [`Snapshots::resume`]; [`load`], [`visit`] |
//! | send or receive one as an image | [`OutgoingSnapshot`], [`IncomingSnapshot`] |
//! | take in a peer's | [`Snapshots::accept`], [`Snapshots::import`] |
//! | keep values on disk | [`Snapshots::set_tiering`], [`Snapshots::take_stubs`] |
//! | list its files, and keep them | [`Snapshots::pin`] |
//! | find damage, and start despite it | [`Scrubber`], [`Snapshots::salvage`] |
//! | share the disk space | [`Volume`] |
//! | delete | [`Snapshots::remove_older`] |
//!
//! # Rules
//! - A file gets its name only when it is whole and durable, and the root file gets it last.
//! - A root file goes only after the log's record of a later snapshot is durable. Any other file
//!   goes only when no root file, no pin and no cold value names it.
//! - Every load verifies the counts and the digest of the state.
//! - In any doubt about the previous snapshot, the next one writes all keys and resident pages.

#![warn(clippy::unwrap_used)]

pub mod archive;
mod files;
mod image;
mod index_files;
mod key_file;
mod manifest;
mod merge;
mod part;
mod pin;
mod promise_file;
mod read;
pub mod repair;
mod salvage;
mod scrub;
mod snapshots;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tiering;
mod transfer;
mod value_files;
mod volume;
mod write;

pub use files::{FileSource, Limits, LoadError, StoredFile, Tiering};
pub use index_files::IndexFiles;
pub use part::{Pace, SnapshotWriter};
pub use pin::Pinned;
pub use promise_file::read_promises;
pub use read::{Pieces, ReadAhead, find_unreadable, load, load_spilling, verify, visit};
pub use salvage::{Losses, Salvaged, load_damaged, mendable_outline};
pub use scrub::{Scrubbed, Scrubber};
pub use snapshots::Snapshots;
pub use transfer::{IncomingSnapshot, OutgoingSnapshot};
pub use value_files::ReadCounters;
pub use volume::{Expendable, Volume};
