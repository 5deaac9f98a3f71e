//! The text of a refusal, and the failure of an index.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;

/// The most bytes of a key that the text of a failure shows.
const SHOWN_KEY_LEN_MAX: usize = 256;

/// Why a command of search has no result: the whole line of the error reply. Libraries compare some
/// of these lines with those of Redis, which have no code such as `ERR` before them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub Cow<'static, str>);

impl Error {
    /// An error with this text. Line breaks, which a quoted argument may bring, become spaces.
    pub fn new(text: impl Into<Cow<'static, str>>) -> Error {
        let text = text.into();
        if text.contains(['\r', '\n']) {
            Error(text.replace(['\r', '\n'], " ").into())
        } else {
            Error(text)
        }
    }
}

/// Why an index answers no query at one node. Other nodes may have a sound copy of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexFailure {
    /// The node has discarded its copy for this reason. It builds a new one by its next start.
    Discarded(String),
    /// The node has discarded its copy, because its documents would not fit into the memory. It
    /// builds a new one once they may.
    DocumentsDoNotFit,
    /// The node has too little memory to index the document with this key. Leaving it out would
    /// make nodes answer differently, so the index waits until the key or the memory changes.
    DocumentTooLarge(Bytes),
    /// The cold document with this key is damaged. The index waits until it is healed or replaced.
    DocumentDamaged(Bytes),
}

impl IndexFailure {
    /// True if the node has given up its copy of the index.
    pub fn is_discarded(&self) -> bool {
        matches!(self, IndexFailure::Discarded(_) | IndexFailure::DocumentsDoNotFit)
    }

    /// The error for its queries. It names no key, since the user may lack the right to read it.
    pub fn error(&self) -> Error {
        match self {
            IndexFailure::Discarded(reason) => {
                Error::new(format!("ERR the index has failed: {reason}"))
            }
            IndexFailure::DocumentsDoNotFit => Error::new(
                "OOM the documents of the index do not fit into 'maxmemory': see FT.INFO",
            ),
            IndexFailure::DocumentDamaged(_) => {
                Error::new("IOERR a document is damaged on this node's disk: see FT.INFO")
            }
            IndexFailure::DocumentTooLarge(_) => {
                Error::new("OOM a document needs too much memory to be indexed: see FT.INFO")
            }
        }
    }
}

impl fmt::Display for IndexFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IndexFailure::Discarded(reason) => f.write_str(reason),
            IndexFailure::DocumentsDoNotFit => f.write_str(
                "its documents must stay in memory, and do not fit; raise maxmemory or delete \
                 documents, or create the index anew with narrower prefixes",
            ),
            IndexFailure::DocumentDamaged(key) => write!(
                f,
                "the document {} is damaged on disk; wait for its repair, or delete it",
                key[..key.len().min(SHOWN_KEY_LEN_MAX)].escape_ascii()
            ),
            IndexFailure::DocumentTooLarge(key) => write!(
                f,
                "the document {} needs too much memory; shorten it, delete it, or add memory",
                key[..key.len().min(SHOWN_KEY_LEN_MAX)].escape_ascii()
            ),
        }
    }
}
