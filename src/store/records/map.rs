//! The records of one slot by their keys: a `HashMap` of pointers, so that it is cheap to copy and
//! its empty places cost little. It is the standard library's table under its own crate's name,
//! which also lets a look-up stop short of the record, for `prefetch.rs`.

use std::hash::{Hash, Hasher};
use std::hint::black_box;

use hashbrown::hash_map::RawEntryMut;
use hashbrown::{Equivalent, HashMap};
use nodesync_base::types::Record;
use nodesync_base::values::steps;
use triomphe::Arc;

use super::entropy::RandomHash;

/// A table with a capacity of fewer keys than this is not worth shrinking.
const SHRINK_CAPACITY_MIN: usize = 64;

type Table = HashMap<ByKey, (), RandomHash>;

/// Records by their keys. A clone shares the table, and the first change copies it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Map(Option<Arc<Table>>);

/// A record that stands for its key.
#[derive(Clone, Debug)]
struct ByKey(Record);

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key().hash(state);
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}

impl Equivalent<ByKey> for [u8] {
    fn equivalent(&self, ByKey(record): &ByKey) -> bool {
        self == record.key()
    }
}

/// A key that finds the first record whose hash looks like its own.
#[derive(Hash)]
struct Alike<'a>(&'a [u8]);

impl Equivalent<ByKey> for Alike<'_> {
    fn equivalent(&self, _: &ByKey) -> bool {
        true
    }
}

impl Map {
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.find(key)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// The record that most likely has this key. Neither it nor the pointer to it is read.
    pub fn candidate(&self, key: &[u8]) -> Option<&Record> {
        self.find(&Alike(key))
    }

    /// Puts a record in; returns the record of its key that it replaces.
    pub fn put(&mut self, record: Record) -> Option<Record> {
        put_in(self.table_mut(), record)
    }

    /// Like [`Map::put`], but gives the record back if the table must be made or copied first.
    #[inline]
    pub fn put_in_place(&mut self, record: Record) -> Result<Option<Record>, Record> {
        match self.0.as_mut().and_then(Arc::get_mut) {
            Some(table) => Ok(put_in(table, record)),
            None => Err(record),
        }
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let table = self.table_mut();
        let (ByKey(removed), ()) = table.remove_entry(key)?;
        // A table does not give memory back by itself. An eighth full, it is shrunk to half full:
        // at least an eighth of the capacity must be filled or emptied before the next move.
        if table.capacity() > SHRINK_CAPACITY_MIN && table.len() < table.capacity() / 8 {
            table.shrink_to(table.len() * 2);
        }
        Some(removed)
    }

    /// Removes the records for which `is_removed` is true, and returns them.
    pub fn remove_if(&mut self, is_removed: impl Fn(&Record) -> bool) -> Vec<Record> {
        let removed = self.table_mut().extract_if(|ByKey(record), ()| is_removed(record));
        removed.map(|(ByKey(record), ())| record).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.0.iter().flat_map(|table| table.keys()).map(|ByKey(record)| {
            steps::count(1);
            record
        })
    }

    /// Reads every record once, to bring it into the cache. Work that compares or changes records
    /// waits for memory one record after the other; in this loop the waits overlap.
    pub fn prefetch(&self) {
        black_box(self.iter().map(Record::touch).fold(0, usize::wrapping_add));
    }

    pub fn into_records(self) -> impl Iterator<Item = Record> {
        let table = self.0.map(Arc::unwrap_or_clone);
        table.into_iter().flat_map(Table::into_keys).map(|ByKey(record)| record)
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// True if a clone has the same table, so that a change would copy it.
    pub fn is_shared(&self) -> bool {
        self.0.as_ref().is_some_and(|table| !table.is_unique())
    }

    fn find(&self, key: &(impl Hash + Equivalent<ByKey> + ?Sized)) -> Option<&Record> {
        self.0.as_ref()?.get_key_value(key).map(|(ByKey(record), ())| record)
    }

    fn table_mut(&mut self) -> &mut Table {
        if self.is_shared() {
            // The copy raises each record's count, so each record is needed in the cache.
            self.prefetch();
        }
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

fn put_in(table: &mut Table, record: Record) -> Option<Record> {
    match table.raw_entry_mut().from_key(record.key()) {
        RawEntryMut::Occupied(mut entry) => Some(entry.insert_key(ByKey(record)).0),
        RawEntryMut::Vacant(entry) => {
            entry.insert(ByKey(record), ());
            None
        }
    }
}

impl FromIterator<Record> for Map {
    fn from_iter<I: IntoIterator<Item = Record>>(records: I) -> Map {
        let table: Table = records.into_iter().map(|record| (ByKey(record), ())).collect();
        Map((!table.is_empty()).then(|| Arc::new(table)))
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
        assert!(map.is_empty() && map.table_mut().capacity() <= SHRINK_CAPACITY_MIN);
    }
}
