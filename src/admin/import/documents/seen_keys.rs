//! Finds the duplicate keys of an import in bounded memory.
//!
//! A key is known by a hash of 128 bits. The first hashes stay in memory. Further ones go into a
//! temporary file with a series of hash tables, each twice as large as the one before. A hash lies
//! in the first table in which its bucket had a free slot, so no table is ever rebuilt.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use xxhash_rust::xxh3::xxh3_128;

use crate::admin::scratch;

const RESIDENT_KEYS_MAX: usize = if cfg!(test) { 10 } else { 250_000 };
const FIRST_TABLE_BUCKETS: u64 = if cfg!(test) { 2 } else { 1 << 15 };

/// A slot holds a hash and a line number. Line 0 marks a free slot.
const HASH_BYTES: usize = 16;
const SLOT_BYTES: usize = HASH_BYTES + 8;
const BUCKET_BYTES: usize = 32 * SLOT_BYTES;

/// The keys so far, each with its first line.
#[derive(Default)]
pub struct SeenKeys {
    resident: BTreeMap<u128, u64>,
    file: Option<File>,
    file_len: u64,
}

impl SeenKeys {
    /// Adds a key. Returns its earlier line if it is a duplicate.
    pub fn insert(&mut self, key: &[u8], line: u64) -> io::Result<Option<u64>> {
        let hash = xxh3_128(key);
        if let Some(first) = self.resident.get(&hash) {
            return Ok(Some(*first));
        }
        if self.resident.len() < RESIDENT_KEYS_MAX {
            return Ok(self.resident.insert(hash, line));
        }
        self.insert_on_disk(hash, line).map_err(scratch::failed)
    }

    fn insert_on_disk(&mut self, hash: u128, line: u64) -> io::Result<Option<u64>> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(scratch::create_in(&std::env::temp_dir())?),
        };
        let (mut start, mut buckets, mut bucket) = (0, FIRST_TABLE_BUCKETS, [0; BUCKET_BYTES]);
        loop {
            let end = start + buckets * BUCKET_BYTES as u64;
            if self.file_len < end {
                file.set_len(end)?;
                self.file_len = end;
            }
            let offset = start + (hash as u64 % buckets) * BUCKET_BYTES as u64;
            file.read_exact_at(&mut bucket, offset)?;
            for (at, slot) in bucket.chunks(SLOT_BYTES).enumerate() {
                let first =
                    u64::from_le_bytes(*slot.last_chunk().expect("a slot ends with its line"));
                if first == 0 {
                    let slot = [&hash.to_le_bytes()[..], &line.to_le_bytes()].concat();
                    file.write_all_at(&slot, offset + (at * SLOT_BYTES) as u64)?;
                    return Ok(None);
                }
                if slot.starts_with(&hash.to_le_bytes()) {
                    return Ok(Some(first));
                }
            }
            (start, buckets) = (end, 2 * buckets);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_found_in_memory_and_in_each_table() {
        let mut seen = SeenKeys::default();
        for line in 1..3000_u64 {
            assert_eq!(seen.insert(&line.to_le_bytes(), line).unwrap(), None);
        }
        for line in 1..3000_u64 {
            assert_eq!(seen.insert(&line.to_le_bytes(), 5000).unwrap(), Some(line));
        }
        assert_eq!(seen.resident.len(), RESIDENT_KEYS_MAX);
    }
}
