//! The digest by which two stores are compared.
//!
//! A record's digest is an XXH3 of its value, seeded by an XXH3 of its key, seeded by its version;
//! a tombstone's seed is the complement of a value's, so that an empty value is not a tombstone. A
//! deadline is a part of the value's seed. The digests of all records are added up, wrapping: the
//! sum does not depend on their order, and a write changes it by the new record's digest minus the
//! old one's. It finds faults, but an attacker can produce any sum.
//!
//! A value in chunks is the exception. A small edit of it must not read all of it, so the writer
//! leaves its digest out of the sum and keeps the record as *unread* (`ledger.rs`). Whoever needs
//! the digest of the state reads it then: once for all edits since the last time, and on another
//! thread than the writer's.

use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use crate::types::{Content, Database, Record, Version};

/// The digest of a record.
pub(super) fn digest(record: &Record) -> u64 {
    record.digest(|| digest_at(record, record.version()))
}

/// The digest that a record would have at this version.
#[inline]
pub(super) fn digest_at(record: &Record, version: Version) -> u64 {
    let seed = xxh3_64_with_seed(record.key(), version.0);
    let seed = match record.deadline() {
        Some(deadline) => xxh3_64_with_seed(&deadline.0.to_le_bytes(), seed),
        None => seed,
    };
    match record.content() {
        Some(Content::Whole(value)) => xxh3_64_with_seed(value, seed),
        Some(value) => {
            let mut hasher = Xxh3::with_seed(seed);
            value.pieces(0).for_each(|piece| hasher.update(piece));
            hasher.digest()
        }
        None => match record.object() {
            // An object keeps its own digest current.
            Some(object) => {
                let mut bytes = [object.object_type().tag(); 9];
                bytes[..8].copy_from_slice(&object.digest().to_le_bytes());
                xxh3_64_with_seed(&bytes, seed)
            }
            None => xxh3_64_with_seed(&[], !seed),
        },
    }
}

/// The digest of the floor of one database. It is added to those of the records.
pub(super) fn floor_digest(database: Database, floor: Version) -> u64 {
    xxh3_64_with_seed(&[database.0], floor.0)
}

/// The digest of a state: of its records, floor and latest version, and of its users if it has any.
/// Some long values may have to be read for it yet.
#[derive(Clone, Debug, Default)]
pub struct StateDigest {
    /// The sum of the digests that are known.
    pub(super) sum: u64,
    pub(super) floor: Version,
    pub(super) latest: Version,
    /// The digest of the users. Without users the whole is the digest that older programs compute.
    pub(super) users: Option<u64>,
    /// The digests of the other metadata, the scripts, the layout and the source; 0 without them.
    pub(super) others: u64,
    /// The records whose digests the sum lacks.
    pub(super) unread: Vec<Record>,
}

impl StateDigest {
    /// True if no value has to be read for it.
    pub fn is_known(&self) -> bool {
        self.unread.is_empty()
    }

    /// The digest. Reads the long values that are still unread, some 10 GB a second.
    pub fn get(&self) -> u64 {
        let sum = self.unread.iter().map(digest).fold(self.sum, u64::wrapping_add);
        let mut bytes = [0; 24];
        let numbers = [sum, self.floor.0, self.latest.0];
        for (place, number) in bytes.chunks_exact_mut(8).zip(numbers) {
            place.copy_from_slice(&number.to_le_bytes());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UnixTime;

    #[test]
    fn the_digest_tells_every_part_of_a_record() {
        let digest = |key: &[u8], value: Option<&[u8]>, version| {
            digest(&Record::new(Version(version), key, value))
        };
        let expiring = |deadline| {
            let deadline = Some(UnixTime(deadline));
            super::digest(&Record::expiring(Version(1), b"k", Some(b"v"), deadline))
        };
        let digests = [
            digest(b"k", Some(b"v"), 1),
            digest(b"k", Some(b"v"), 2),
            digest(b"k", Some(b"w"), 1),
            digest(b"l", Some(b"v"), 1),
            digest(b"k", Some(b""), 1),
            digest(b"k", None, 1),
            digest(b"k", None, 2),
            digest(b"kv", Some(b""), 1),
            digest(b"", Some(b"kv"), 1),
            expiring(1),
            expiring(2),
        ];
        for (number, digest) in digests.iter().enumerate() {
            assert!(!digests[..number].contains(digest), "{number}");
        }
    }

    #[test]
    fn a_value_in_chunks_has_the_digest_of_the_same_bytes_in_one_piece() {
        let value: Vec<u8> = (0..100_000_u32).map(|at| (at % 251) as u8).collect();
        for deadline in [None, Some(UnixTime(7))] {
            let whole = Record::expiring(Version(1), b"k", Some(&value), deadline);
            let chunked = Record::with_value_of(&whole, Version(1), b"k", deadline);
            assert!(chunked.is_chunked() && chunked == whole);
            assert_eq!(digest(&chunked), digest(&whole));
            assert_eq!(chunked.known_digest(), Some(digest(&whole)));
        }
    }
}
