//! The errors of the log.

use std::io;
use std::path::Path;

use thiserror::Error;

use super::snapshots::is_full;

/// Why the log cannot go on.
#[derive(Debug, Error)]
pub enum WalError {
    /// The disk has lost or changed synced bytes. Nothing on it has been altered.
    #[error("{file}: damaged at offset {offset}: {what}")]
    Corrupt {
        /// The segment's file name.
        file: String,
        /// The offset of the damage in the file, in bytes.
        offset: u64,
        /// The damage in words.
        what: String,
    },
    /// A later version of the program wrote the log. Nothing on disk has been altered.
    #[error(
        "{file}: format {version}, but this program knows formats up to {supported}: upgrade it"
    )]
    NewerFormat {
        /// The segment's file name.
        file: String,
        /// Its format.
        version: u8,
        /// The latest format known here.
        supported: u8,
    },
    /// A program older than the first release wrote the log. Nothing on disk has been altered.
    #[error(
        "{file}: format {version}, which no release has written (this program reads format \
         {supported}): move this node's data directory away and start with an empty one, so that \
         it learns from its peers"
    )]
    OlderFormat {
        /// The segment's file name.
        file: String,
        /// Its format.
        version: u8,
        /// The format known here.
        supported: u8,
    },
    /// The disk has no space for another segment, or to overwrite one. Nothing is lost: the batch
    /// waits in memory, and `commit` may be called again when there is space.
    #[error("no space on the disk for the log")]
    Full,
    /// The disk failed. Only a restart can tell which bytes are on it.
    #[error("write-ahead log: {0}")]
    Io(#[source] io::Error),
}

impl From<io::Error> for WalError {
    fn from(error: io::Error) -> WalError {
        if is_full(&error) { WalError::Full } else { WalError::Io(error) }
    }
}

/// The same error, its text beginning with the name of a file, or the URL of an object.
pub fn naming(path: &(impl AsRef<Path> + ?Sized), error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.as_ref().display()))
}
