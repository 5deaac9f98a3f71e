//! Value files: the pages of large values, so that a snapshot writes only those that changed, and
//! with tiering all values that may leave the memory.
//!
//! A value file is blocks, one after the other, with nothing between them. A *leaf* is the bytes of
//! a page or a chunk. A *branch* is a row of parts. A key file has the *root* of a value: the
//! length of its encoding u64, its expiry (0, or 1 and u64), and a row of parts.
//!
//! | part | after its tag u8 |
//! |---|---|
//! | 0, bytes | length u32, the bytes |
//! | 1, leaf; 2, branch | number of the file u32, offset u32, length u32, CRC32 of the block u32 |
//! | 3, page | those four, the length of the content u32, the page's summary |
//! | 4, index | nothing; the parts after it are the tree of a sorted set's members |
//!
//! The *stub* of a value that lies in one block has the same five numbers, and then the bytes of
//! `Record::encode_stub`. A block is compressed by LZ4 if its content has another length.
//!
//! The bytes, leaves and pages before the index are the value's encoding in an image. Each block
//! can be read alone. Its checksum is in the reference, which also finds a misdirected write.
//!
//! | file | holds |
//! |---|---|
//! | `blocks` | references, and the table from a page in memory to its block |
//! | `compression` | the bytes of a block |
//! | `placement` | which values get blocks |
//! | `write`, `output`, `state` | a snapshot's blocks; their files; what the next one needs |
//! | `garbage` | which files are given up |
//! | `spill` | blocks that are written between snapshots |
//! | `read`, `cache` | a snapshot's values and their encodings from blocks; blocks from files |
//! | `directory` | the handles of files |
//! | `open_files`, `counters` | the reads of cold values |
//!
//! # Blocks of collections
//!
//! A collection is a tree whose branches stay in memory. A *cold child* replaces a leaf, or a
//! branch of leaves, by the reference to its block and a summary of its elements: about 170 bytes.
//! Branches on disk hold the same summaries, so a starting node reads no cold page. Trims and
//! digests work on the summaries, and read only the pages at the ends of their range.
//!
//! | part | one block holds |
//! |---|---|
//! | the middle of a list, a stream or a series | up to 64 leaves, and at most 1 MB |
//! | its first and its last 64 leaves | one leaf, so that a push or a pop rewrites little |
//! | a hash, a set, each tree of a sorted set | one leaf: up to 1 KB, or one longer element |
//!
//! A document, a sketch or an edited string of 1 MB or more stays in memory while it keeps
//! changing, so that a small edit does not rewrite it.
//!
//! # Loading more than fits
//!
//! The values of a peer's image, a backup or a moving slot go into value files as they are decoded
//! (`spill`). A follower frees the image while it reads it, if its file system can punch holes. So
//! it needs disk space only for its old files and the new ones. A missing value file makes only its
//! own keys unreadable, unless it holds a branch.

mod blocks;
mod cache;
mod compression;
mod counters;
mod directory;
mod garbage;
mod open_files;
mod output;
mod placement;
mod read;
mod spill;
mod state;
#[cfg(test)]
mod tests;
mod write;

pub use counters::ReadCounters;
pub(super) use directory::Directory;
pub(super) use garbage::{AllRecords, Context};
pub(super) use placement::Placement;
pub(super) use read::{LoadMode, ValueReader, ValueStream};
pub(super) use spill::SpillFiles;
pub(super) use state::ValueFiles;
pub(super) use write::ValueWriter;
