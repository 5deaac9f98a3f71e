//! The digest of a record. It is a part of the snapshot format, and never changes.
//!
//! It is an XXH3 of the value, seeded by an XXH3 of the key, seeded by the version. A tombstone's
//! seed is the complement of a value's, so that an empty value is not a tombstone. An expiry is a
//! part of the value's seed.

use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use super::{Head, Record};
use crate::types::{Content, Version};

impl Record {
    /// The digest of its key, version, expiry and value. It reads no disk. A string in chunks
    /// computes it once.
    pub fn digest(&self) -> u64 {
        let compute = || self.compute_digest(self.version());
        match self.head() {
            Head::Stub(stub) => stub.digest,
            Head::Clean(clean) => clean.digest,
            _ => self.long_text().map_or_else(compute, |text| *text.digest.get_or_init(compute)),
        }
    }

    /// The digest, if the record has kept it.
    pub fn known_digest(&self) -> Option<u64> {
        match self.block() {
            Some(_) => Some(self.digest()),
            None => self.long_text()?.digest.get().copied(),
        }
    }

    /// The digest that it would have at this version. It loads a stub.
    pub fn digest_at(&self, version: Version) -> u64 {
        self.clone().loaded().compute_digest(version)
    }

    #[inline]
    fn compute_digest(&self, version: Version) -> u64 {
        let seed = xxh3_64_with_seed(self.key(), version.0);
        let seed = match self.deadline() {
            Some(deadline) => xxh3_64_with_seed(&deadline.0.to_le_bytes(), seed),
            None => seed,
        };
        match self.content() {
            Some(Content::Whole(value)) => xxh3_64_with_seed(value, seed),
            Some(value) => {
                let mut hasher = Xxh3::with_seed(seed);
                value.pieces(0).for_each(|piece| hasher.update(piece));
                hasher.digest()
            }
            None => match self.object() {
                // An object keeps its own digest current.
                Some(object) => {
                    let mut bytes = [object.object_type().tag(); 9];
                    bytes[..8].copy_from_slice(&object.digest().to_le_bytes());
                    xxh3_64_with_seed(&bytes, seed)
                }
                // These bytes are the mark of the tombstone, or none.
                None => xxh3_64_with_seed(self.flat_value(), !seed),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UnixTime;

    #[test]
    fn the_digest_tells_every_part_of_a_record() {
        let digest = |key: &[u8], value: Option<&[u8]>, version| {
            Record::new(Version(version), key, value).digest()
        };
        let expiring = |deadline| {
            let deadline = Some(UnixTime(deadline));
            Record::expiring(Version(1), b"k", Some(b"v"), deadline).digest()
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
            assert_eq!(chunked.digest(), whole.digest());
            assert_eq!(chunked.known_digest(), Some(whole.digest()));
        }
    }
}
