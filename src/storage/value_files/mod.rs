//! Value files: the pages of large values, so that a snapshot writes only those that changed.
//!
//! A value file is blocks, one after the other, with nothing between them. A *leaf* is the bytes of
//! a page or a chunk. A *branch* is a row of parts. A key file has the *root* of a value: the
//! length of its encoding u64, its expiry (0, or 1 and u64), and a row of parts.
//!
//! | part | after its tag u8 |
//! |---|---|
//! | 0, bytes | length u32, the bytes |
//! | 1, leaf; 2, branch | number of the file u32, offset u32, length u32, CRC32 of the block u32 |
//!
//! The bytes and leaves below a root are the value's encoding in an image. Each block can be read
//! and checked alone. Its checksum is in the reference, which also finds a misdirected write.
//!
//! | file | holds |
//! |---|---|
//! | `blocks` | references, and the table from a page in memory to its block |
//! | `write` | the blocks of one snapshot |
//! | `garbage` | which files are given up |
//! | `read`, `cache` | values and their encodings from blocks; blocks from files |

mod blocks;
mod cache;
mod garbage;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(super) use blocks::ValueFiles;
pub(super) use read::{ValueReader, ValueStream};
pub(super) use write::ValueWriter;
