//! Remembers the keys of an import in bounded memory.
//!
//! A key is known by a hash of 128 bits. The first hashes stay in memory. Further ones go into a
//! temporary file with a series of hash tables, each twice as large as the one before. A hash lies
//! in the first table in which its bucket had a free slot, so no table is ever rebuilt. A removed
//! hash leaves a tombstone: a search goes on after it, and a new hash may take its slot.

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

/// The hash in the slot of a removed key.
const TOMBSTONE: u128 = 0;

/// The keys so far, each with its first line.
#[derive(Default)]
pub struct SeenKeys {
    resident: BTreeMap<u128, u64>,
    file: Option<File>,
    file_len: u64,
}

/// The slot of the file that holds a hash, or else the slot that the hash would take.
struct Slot {
    offset: u64,
    /// `None` if the file lacks the hash.
    line: Option<u64>,
}

impl SeenKeys {
    /// Adds a key with a line above 0. Returns its earlier line if it is a duplicate.
    pub fn insert(&mut self, key: &[u8], line: u64) -> io::Result<Option<u64>> {
        let hash = xxh3_128(key);
        if let Some(first) = self.resident.get(&hash) {
            return Ok(Some(*first));
        }
        if self.file.is_none() && self.resident.len() < RESIDENT_KEYS_MAX {
            return Ok(self.resident.insert(hash, line));
        }
        let slot = self.find_on_disk(hash).map_err(scratch::failed)?;
        if slot.line.is_none() {
            self.write(slot.offset, hash, line).map_err(scratch::failed)?;
        }
        Ok(slot.line)
    }

    /// True if the key was added, and not removed since.
    pub fn contains(&mut self, key: &[u8]) -> io::Result<bool> {
        let hash = xxh3_128(key);
        Ok(self.resident.contains_key(&hash)
            || self.file.is_some()
                && self.find_on_disk(hash).map_err(scratch::failed)?.line.is_some())
    }

    /// Removes a key, if it is there.
    pub fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        let hash = xxh3_128(key);
        if self.resident.remove(&hash).is_none()
            && self.file.is_some()
            && let Slot { offset, line: Some(line) } =
                self.find_on_disk(hash).map_err(scratch::failed)?
        {
            self.write(offset, TOMBSTONE, line).map_err(scratch::failed)?;
        }
        Ok(())
    }

    fn write(&self, offset: u64, hash: u128, line: u64) -> io::Result<()> {
        let file = self.file.as_ref().expect("the search for the slot has created it");
        file.write_all_at(&[&hash.to_le_bytes()[..], &line.to_le_bytes()].concat(), offset)
    }

    fn find_on_disk(&mut self, hash: u128) -> io::Result<Slot> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(scratch::create_in(&std::env::temp_dir())?),
        };
        let (mut start, mut buckets, mut bucket) = (0, FIRST_TABLE_BUCKETS, [0; BUCKET_BYTES]);
        let mut first_tombstone = None;
        loop {
            let end = start + buckets * BUCKET_BYTES as u64;
            if self.file_len < end {
                file.set_len(end)?;
                self.file_len = end;
            }
            let bucket_offset = start + (hash as u64 % buckets) * BUCKET_BYTES as u64;
            file.read_exact_at(&mut bucket, bucket_offset)?;
            for (at, slot) in bucket.chunks(SLOT_BYTES).enumerate() {
                let offset = bucket_offset + (at * SLOT_BYTES) as u64;
                let line =
                    u64::from_le_bytes(*slot.last_chunk().expect("a slot ends with its line"));
                if line == 0 {
                    return Ok(Slot { offset: first_tombstone.unwrap_or(offset), line: None });
                }
                if slot.starts_with(&hash.to_le_bytes()) {
                    return Ok(Slot { offset, line: Some(line) });
                }
                if slot.starts_with(&TOMBSTONE.to_le_bytes()) {
                    first_tombstone.get_or_insert(offset);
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

    #[test]
    fn a_removed_key_hides_no_other_key_and_frees_its_slot() {
        let mut seen = SeenKeys::default();
        for number in 0..20_000_u64 {
            assert_eq!(seen.insert(&number.to_le_bytes(), 1).unwrap(), None);
            if let Some(old) = number.checked_sub(200) {
                seen.remove(&old.to_le_bytes()).unwrap();
            }
        }
        for number in 0..20_000_u64 {
            assert_eq!(seen.contains(&number.to_le_bytes()).unwrap(), number >= 19_800);
        }
        assert!(seen.file_len < 1000 * SLOT_BYTES as u64, "{}", seen.file_len);
    }
}
