//! The digest by which two stores are compared.
//!
//! The [digests](Record::digest) of all records are added up, wrapping: the sum does not depend on
//! their order, and a write changes it by the new record's digest minus the old one's. It finds
//! faults, but an attacker can produce any sum.
//!
//! A value in chunks is the exception. A small edit of it must not read all of it, so the writer
//! leaves its digest out of the sum and keeps the record as *unread* (`keyspace.rs`). Whoever needs
//! the digest of the state reads it then: once for all edits since the last time, and on another
//! thread than the writer's.

use nodesync_base::types::{Database, Record, Version};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The digest of the floor of one database. It is added to those of the records.
pub(crate) fn floor_digest(database: Database, floor: Version) -> u64 {
    xxh3_64_with_seed(&[database.0], floor.0)
}

/// The digest of a state: of its records, floor and latest version, and of its users if it has any.
/// Some long values may have to be read for it yet.
#[derive(Clone, Debug, Default)]
pub struct StateDigest {
    /// The sum of the digests that are known.
    pub(crate) sum: u64,
    pub(crate) floor: Version,
    pub(crate) latest: Version,
    /// The digest of the users. Without users the whole is the digest that older programs compute.
    pub(crate) users: Option<u64>,
    /// The digests of the other metadata, the scripts, the layout and the source; 0 without them.
    pub(crate) others: u64,
    /// The records whose digests the sum lacks.
    pub(crate) unread: Vec<Record>,
}

impl StateDigest {
    /// True if no value has to be read for it.
    pub fn is_known(&self) -> bool {
        self.unread.is_empty()
    }

    /// The digest. Reads the long values that are still unread, some 10 GB a second.
    pub fn get(&self) -> u64 {
        let sum = self.unread.iter().map(Record::digest).fold(self.sum, u64::wrapping_add);
        let mut bytes = [0; 24];
        let numbers = [sum, self.floor.0, self.latest.0];
        for (place, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
            *place = number.to_le_bytes();
        }
        let records = xxh3_64(&bytes) ^ self.others;
        self.users.map_or(records, |users| records.rotate_left(1) ^ users)
    }
}

impl PartialEq for StateDigest {
    fn eq(&self, other: &StateDigest) -> bool {
        self.get() == other.get()
    }
}

impl Eq for StateDigest {}
