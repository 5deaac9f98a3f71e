//! The records of one slot by their keys: a hash table of pointers, so that it is cheap to copy and
//! its empty places cost little. It is the table inside the standard library's `HashMap`, which
//! also lets a look-up stop short of the record, for `prefetch.rs`, and a walk go on at a bucket.

use std::hash::BuildHasher;
use std::hint::black_box;
use std::ops::Range;
use std::{mem, ptr};

use hashbrown::HashTable;
use nodesync_base::types::Record;
use nodesync_base::values::{Allocation, Relocation, steps};
use triomphe::Arc;

use super::entropy::RandomHash;

/// A table with a capacity of fewer keys than this is not worth shrinking.
const SHRINK_CAPACITY_MIN: usize = 64;

/// The most memory of a table for each of its records, right after it has grown.
pub(crate) const TABLE_BYTES_PER_RECORD: usize = 21;

/// Records by their keys. A clone shares the table, and the first change copies it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Map(Option<Arc<Table>>);

#[derive(Clone, Debug, Default)]
struct Table {
    records: HashTable<Record>,
    hash: RandomHash,
}

impl Table {
    #[inline]
    fn put(&mut self, record: Record) -> Option<Record> {
        let key = record.key();
        let hash = self.hash.hash_one(key);
        // Not `entry`, which would grow a full table even to replace a record.
        if let Some(held) = self.records.find_mut(hash, |held| held.key() == key) {
            return Some(mem::replace(held, record));
        }
        self.records.insert_unique(hash, record, |held| self.hash.hash_one(held.key()));
        None
    }

    /// The allocation of its buckets, if it has a record.
    fn allocation(&self) -> Option<Allocation> {
        let address = ptr::from_ref(self.records.iter().next()?).addr();
        Some(Allocation { address, len: self.records.allocation_size() })
    }
}

impl Map {
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.find(key, |held| held.key() == key)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// The record that most likely has this key. Neither it nor the pointer to it is read.
    pub fn candidate(&self, key: &[u8]) -> Option<&Record> {
        self.find(key, |_| true)
    }

    /// Puts a record in; returns the record of its key that it replaces.
    pub fn put(&mut self, record: Record) -> Option<Record> {
        self.table_mut().put(record)
    }

    /// Like [`Map::put`], but gives the record back if the table must be made or copied first.
    #[inline]
    pub fn put_in_place(&mut self, record: Record) -> Result<Option<Record>, Record> {
        match self.0.as_mut().and_then(Arc::get_mut) {
            Some(table) => Ok(table.put(record)),
            None => Err(record),
        }
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let Table { records, hash } = self.table_mut();
        let found = records.find_entry(hash.hash_one(key), |held| held.key() == key).ok()?;
        let (removed, _) = found.remove();
        // A table does not give memory back by itself. An eighth full, it is shrunk to half full:
        // at least an eighth of the capacity must be filled or emptied before the next move.
        if records.capacity() > SHRINK_CAPACITY_MIN && records.len() < records.capacity() / 8 {
            records.shrink_to(records.len() * 2, |held| hash.hash_one(held.key()));
        }
        Some(removed)
    }

    /// Removes the records for which `is_removed` is true, and returns them.
    pub fn remove_if(&mut self, is_removed: impl Fn(&Record) -> bool) -> Vec<Record> {
        self.table_mut().records.extract_if(|record| is_removed(record)).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.0.iter().flat_map(|table| table.records.iter()).inspect(|_| steps::count(1))
    }

    /// Brings every record into the cache.
    pub fn prefetch(&self) {
        prefetch(self.iter());
    }

    pub fn into_records(self) -> impl Iterator<Item = Record> {
        let table = self.0.map(Arc::unwrap_or_clone);
        table.into_iter().flat_map(|table| table.records)
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.records.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// True if a clone has the same table, so that a change would copy it.
    pub fn is_shared(&self) -> bool {
        self.0.as_ref().is_some_and(|table| !table.is_unique())
    }

    /// The memory of that copy, or 0. It has the table's capacity, however few records are left.
    pub fn copy_bytes(&self) -> usize {
        let shared = self.0.as_ref().filter(|table| !table.is_unique());
        shared.map_or(0, |table| size_of::<(usize, Table)>() + table.records.allocation_size())
    }

    /// True if a further key makes its table grow.
    pub fn is_full(&self) -> bool {
        self.0.as_ref().is_some_and(|table| table.records.len() == table.records.capacity())
    }

    /// The number of places in its table.
    pub fn buckets(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.records.num_buckets())
    }

    /// The place of a key's record in its table.
    pub fn bucket_of(&self, key: &[u8]) -> Option<usize> {
        let Table { records, hash } = self.0.as_deref()?;
        records.find_bucket_index(hash.hash_one(key), |held| held.key() == key)
    }

    /// The records at these places, each with its place.
    pub fn in_buckets(&self, buckets: Range<usize>) -> impl Iterator<Item = (usize, &Record)> {
        let buckets = buckets.start..buckets.end.min(self.buckets());
        let at = move |bucket| Some((bucket, self.0.as_ref()?.records.get_bucket(bucket)?));
        buckets.filter_map(at).inspect(|_| steps::count(1))
    }

    /// The record at a place of a table that is not shared. It must keep its key.
    pub fn bucket_mut(&mut self, bucket: usize) -> Option<&mut Record> {
        Arc::get_mut(self.0.as_mut()?)?.records.get_bucket_mut(bucket)
    }

    /// Shows the allocations of a table that is not shared. Each record stays in its bucket.
    pub fn relocate_table(&mut self, relocation: &mut Relocation<'_>) {
        // An empty table has no address to show, but keeps its page.
        self.0.take_if(|table| table.records.is_empty());
        let Some(table) = &mut self.0 else { return };
        let copy = |Table { records, hash }: &mut Table| {
            Arc::new(Table { records: mem::take(records), hash: hash.clone() })
        };
        if let Some(table) = relocation.arc(table, copy)
            && let Some(from) = table.allocation()
            && relocation.should_move(from)
        {
            table.records = table.records.clone();
            relocation.note_move(from, table.allocation().expect("the copy has the same records"));
        }
    }

    /// The first record with the hash of `key`, or with a similar one, that `is_wanted`.
    #[inline]
    fn find(&self, key: &[u8], is_wanted: impl Fn(&Record) -> bool) -> Option<&Record> {
        let table = self.0.as_ref().filter(|table| !table.records.is_empty())?;
        table.records.find(table.hash.hash_one(key), is_wanted)
    }

    fn table_mut(&mut self) -> &mut Table {
        if self.is_shared() {
            // The copy raises each record's count, so each record is needed in the cache.
            self.prefetch();
        }
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

/// Reads each record once, to bring it into the cache. Work that compares or changes records waits
/// for memory one record after the other; in this loop the waits overlap.
pub(crate) fn prefetch<'a>(records: impl Iterator<Item = &'a Record>) {
    black_box(records.map(Record::touch).fold(0, usize::wrapping_add));
}

impl FromIterator<Record> for Map {
    fn from_iter<I: IntoIterator<Item = Record>>(records: I) -> Map {
        let records = records.into_iter();
        let (capacity, _) = records.size_hint();
        let mut table = Table { records: HashTable::with_capacity(capacity), ..Table::default() };
        records.for_each(|record| _ = table.put(record));
        Map((!table.records.is_empty()).then(|| Arc::new(table)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use nodesync_base::rng::Rng;
    use nodesync_base::types::Version;

    use super::*;

    fn record(key: u64, version: u64) -> Record {
        Record::new(Version(version), &key.to_le_bytes(), None)
    }

    fn contents(map: &Map) -> BTreeMap<Vec<u8>, Record> {
        assert_eq!(map.iter().count(), map.len());
        map.iter().map(|record| (record.key().to_vec(), record.clone())).collect()
    }

    #[test]
    fn it_holds_what_an_ordered_map_would_and_its_clones_stay_as_they_were() {
        let mut rng = Rng::new(3);
        let mut map = Map::default();
        let mut plain = BTreeMap::new();
        let mut clone = (map.clone(), plain.clone());
        for version in 0..20_000 {
            // Long stretches in which it grows, and others in which it empties.
            let key = rng.below(700);
            let grows = version / 5_000 % 2 == 0;
            let name = key.to_le_bytes().to_vec();
            assert_eq!(map.get(&name), plain.get(&name));
            assert!(map.candidate(&name).is_some() || !plain.contains_key(&name));
            if rng.chance(if grows { 50 } else { 1 }, 100) {
                assert_eq!(map.put(record(key, version)), plain.insert(name, record(key, version)));
            } else {
                assert_eq!(map.remove(&name), plain.remove(&name));
            }
            if version % 500 == 0 {
                assert_eq!(contents(&map), plain);
                assert_eq!(contents(&clone.0), clone.1);
                clone = (map.clone(), plain.clone());
            }
        }
    }

    #[test]
    fn a_table_that_empties_gives_its_memory_back() {
        let mut map: Map = (0..10_000).map(|key| record(key, 1)).collect();
        assert_eq!(map.len(), 10_000);
        (0..10_000_u64).for_each(|key| assert!(map.remove(&key.to_le_bytes()).is_some()));
        assert!(map.is_empty() && map.table_mut().records.capacity() <= SHRINK_CAPACITY_MIN);
    }
}
