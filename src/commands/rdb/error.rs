//! Why a file or a payload cannot be read.

use std::io;

/// Why a file or a payload cannot be read. After an error, a decoder yields nothing more.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source has failed.
    #[error(transparent)]
    Io(io::Error),
    /// A file lacks the header, or a payload the version and the checksum.
    #[error("this is no RDB data of Redis or Valkey")]
    NotRdb,
    /// The bytes end early.
    #[error("the RDB data is cut off")]
    Truncated,
    /// The named part contradicts the format.
    #[error("the RDB data is damaged: invalid {0}")]
    Damaged(&'static str),
    /// All items could be read, but some byte of them is wrong.
    #[error("the RDB data is damaged: its checksum is wrong")]
    Checksum,
    /// A type or an opcode whose length is unknown, so that nothing after it can be read.
    #[error("NodeSync does not know the type {number} of RDB version {version}")]
    UnknownType {
        /// Its number.
        number: u8,
        /// The version of the file or the payload.
        version: u16,
    },
    /// The data is sound, but NodeSync cannot take it; the text says why.
    #[error("{0}")]
    Unsupported(String),
    /// A string, or the whole value of a payload, exceeds this limit in bytes.
    #[error("a value takes more than {0} bytes")]
    TooLong(usize),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::Truncated,
            _ => Error::Io(error),
        }
    }
}
