//! Entries that have left the memory, on their way from the disk to a follower.

use super::{Append, Envelope, Message};
use crate::types::{Entry, Index, Term};

/// A longer entry is never evicted, because no memory is reserved for reading it back.
pub const EVICTED_LEN_MAX: usize = 4 << 20;

/// Successive entries of one term that only the disk holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredEntries {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// Their term.
    pub term: Term,
}

/// An append whose entries the link must read from the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredAppend {
    pub(super) envelope: Envelope,
    /// The entries to read.
    pub entries: StoredEntries,
}

impl StoredAppend {
    /// The message, with the entries that were read.
    pub fn complete(mut self, read: Vec<Entry>) -> Envelope {
        if let Message::Append(Append { entries, .. }) = &mut self.envelope.message {
            *entries = read;
        }
        self.envelope
    }
}
