//! Entries that have left the memory, on their way from the disk to a follower.

use nodesync_base::types::Entry;

use super::evicted::StoredEntries;
use super::{Append, Envelope, Message};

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
