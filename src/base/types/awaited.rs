//! What a blocking command waits for at one of its keys.

use bytes::Bytes;

use crate::codec::byte_form;
use crate::values::{Kind, StreamId};

/// The elements of a key that would end a wait.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// Any of a list or a sorted set.
    Elements(Kind),
    /// Entries of a stream with higher ids than this. They stay for other clients.
    Behind(StreamId),
    /// Entries of a stream that this group has not delivered.
    Undelivered(Bytes),
    /// Those, and the group's pending entries once they are idle for this many milliseconds.
    Claimable(Bytes, u64),
}

byte_form!(enum Awaited {
    0 Elements(kind), 1 Behind(id), 2 Undelivered(group), 3 Claimable(group, idle_min),
});

impl Awaited {
    /// The consumer group that would deliver them.
    pub fn group(&self) -> Option<&Bytes> {
        match self {
            Awaited::Undelivered(group) | Awaited::Claimable(group, _) => Some(group),
            Awaited::Elements(_) | Awaited::Behind(_) => None,
        }
    }

    /// A number for the clients that compete for these elements of a key. Two keys may have the
    /// same one: it only decides which client pops first.
    pub fn queue(&self, key: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(key);
        if let Some(group) = self.group() {
            hasher.update(group);
        }
        hasher.finalize()
    }
}
