//! The writes of a transaction before other readers see them.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashTable;
use nodesync_base::types::{Database, Record, Version};
use nodesync_base::values::steps;
use nodesync_commands::Event;
use nodesync_search::Catalog;

use super::entropy::key_hash;
use super::slot::slot_of;

/// A key on a stage.
#[derive(Clone, Debug)]
pub(crate) struct StageRow {
    /// `None` between [`Stage::take`] and [`Stage::put_at`].
    pub record: Option<Record>,
    pub hash: u64,
    /// In an optimistic transaction: the number of the first write that has named the key, …
    pub first_write: u32,
    /// … and of the last one. Writes count from 1.
    pub last_write: u32,
}

/// A record as the entry of its transaction will write it, but for its version. A relative expiry
/// counts from this node's clock here, and from the leader's in the log.
#[derive(Clone, Debug)]
pub struct StagedRecord {
    /// The record, or a tombstone.
    pub record: Record,
    /// The hash of its key on a stage.
    pub(crate) hash: u64,
    /// False if a transaction has set its expiry since it came from the store.
    pub(crate) has_exact_expiry: bool,
    /// For a large value: the length of the entries since it came from the store.
    pub(crate) divergence: usize,
}

impl StagedRecord {
    /// The position of a key with this hash, among records that are sorted by hash.
    pub(crate) fn find(all: &[StagedRecord], hash: u64, key: &[u8]) -> Option<usize> {
        let first = all.partition_point(|staged| staged.hash < hash);
        let mut alike = all[first..].iter().take_while(|staged| staged.hash == hash);
        Some(first + alike.position(|staged| staged.record.key() == key)?)
    }
}

/// A key that a transaction has written and then flushed.
#[derive(Clone, Debug)]
pub(crate) struct FlushedKey {
    pub key: Box<[u8]>,
    /// The version of its last change, if the last write was a deletion that found nothing.
    pub mark: Option<Version>,
}

impl FlushedKey {
    /// `None` if the record knows of no change of its key.
    fn of(record: &Record) -> Option<FlushedKey> {
        let last_change = record.last_change()?;
        Some(FlushedKey {
            key: record.key().into(),
            mark: record.is_marked().then_some(last_change),
        })
    }
}

/// The writes of a transaction that only its own commands see.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stage {
    rows: Vec<StageRow>,
    /// The positions of the rows, by their hashes.
    index: HashTable<u32>,
    /// The position that was found last. A command looks its key up several times.
    latest: Cell<usize>,
    /// The records, sorted by slot. Only a walk over the names of the store
    /// needs them so. Every change drops them.
    by_slot: OnceCell<Vec<(usize, Record)>>,
    /// True if the transaction has cleared the store before these writes.
    pub is_cleared: bool,
    /// The single databases that it has cleared before the writes to them.
    pub cleared_databases: BTreeSet<Database>,
    /// The keys that it has changed and then flushed. WATCH must notice those writes too.
    pub flushed_keys: Vec<FlushedKey>,
    /// The event of the latest write that has replaced a record.
    pub event: Event,
    /// The definitions of indexes, if it has changed them.
    pub catalog: Option<Arc<Catalog>>,
}

impl Stage {
    /// The store is cleared, and nothing is written yet.
    pub fn cleared() -> Stage {
        Stage { is_cleared: true, ..Stage::default() }
    }

    /// Reserves capacity for this many further keys.
    pub fn reserve(&mut self, keys: usize) {
        self.rows.reserve(keys);
        self.index.reserve(keys, |at| self.rows[*at as usize].hash);
    }

    /// Clears all databases.
    pub fn clear(&mut self) {
        let mut flushed_keys = std::mem::take(&mut self.flushed_keys);
        flushed_keys.extend(self.records().filter_map(FlushedKey::of));
        *self = Stage { flushed_keys, ..Stage::cleared() };
    }

    /// Clears one database.
    pub fn clear_database(&mut self, database: Database) {
        self.cleared_databases.insert(database);
        if self.records().all(|record| Database::of(record.key()) != database) {
            return;
        }
        (self.index, self.by_slot) = Default::default();
        for row in std::mem::take(&mut self.rows) {
            match &row.record {
                Some(record) if Database::of(record.key()) == database => {
                    self.flushed_keys.extend(FlushedKey::of(record));
                }
                _ => self.push(row),
            }
        }
    }

    /// True if the transaction has removed the records that the store holds in this database.
    pub fn has_cleared(&self, database: Database) -> bool {
        self.is_cleared || self.cleared_databases.contains(&database)
    }

    /// The position of a key, until a database is cleared.
    ///
    /// # Errors
    /// The key is not on the stage, and has this [`key_hash`].
    pub fn position(&self, key: &[u8]) -> Result<usize, u64> {
        let has_key = |row: &StageRow| row.record.as_ref().is_some_and(|it| it.key() == key);
        if !self.rows.get(self.latest.get()).is_some_and(has_key) {
            let hash = key_hash(key);
            let found = self.index.find(hash, |at| has_key(&self.rows[*at as usize]));
            self.latest.set(*found.ok_or(hash)? as usize);
        }
        Ok(self.latest.get())
    }

    /// The row of a key.
    pub fn row(&self, key: &[u8]) -> Option<&StageRow> {
        Some(&self.rows[self.position(key).ok()?])
    }

    /// The record of a key that the transaction has written.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.row(key)?.record.as_ref()
    }

    /// Puts a record in; returns the staged record that it replaces.
    pub fn put(&mut self, record: Record) -> Option<Record> {
        self.put_at(self.position(record.key()), record)
    }

    /// Like [`Stage::put`], with the [position](Stage::position) of the record's key.
    pub fn put_at(&mut self, position: Result<usize, u64>, record: Record) -> Option<Record> {
        self.by_slot.take();
        match position {
            Ok(at) => self.rows[at].record.replace(record),
            Err(hash) => {
                self.push(StageRow { record: Some(record), hash, first_write: 0, last_write: 0 });
                None
            }
        }
    }

    fn push(&mut self, row: StageRow) {
        let at = u32::try_from(self.rows.len()).expect("no transaction has 2^32 keys");
        self.index.insert_unique(row.hash, at, |at| self.rows[*at as usize].hash);
        self.latest.set(self.rows.len());
        self.rows.push(row);
    }

    /// Takes the record at a position out, to be changed and put there again.
    pub fn take(&mut self, at: usize) -> Option<Record> {
        self.by_slot.take();
        self.rows[at].record.take()
    }

    /// Notes that the write with this number has named a key.
    pub fn note_write(&mut self, key: &[u8], number: u32) {
        let Ok(at) = self.position(key) else { return };
        let row = &mut self.rows[at];
        if row.first_write == 0 {
            row.first_write = number;
        }
        row.last_write = number;
    }

    /// All its records.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        steps::count(self.rows.len());
        self.rows.iter().filter_map(|row| row.record.as_ref())
    }

    /// The records of one slot.
    pub fn slot(&self, slot: usize) -> impl Iterator<Item = &Record> {
        let all =
            self.by_slot.get_or_init(|| in_order(self.records().cloned().map(with_slot).collect()));
        let from = &all[all.partition_point(|(own, _)| *own < slot)..];
        from.iter().take_while(move |(own, _)| *own == slot).map(|(_, record)| record)
    }

    /// Removes all rows.
    pub fn take_rows(&mut self) -> Vec<StageRow> {
        (self.index, self.by_slot) = Default::default();
        std::mem::take(&mut self.rows)
    }

    /// Removes all records. They come with their slots, in the same order on every replica.
    pub fn take_records(&mut self) -> Vec<(usize, Record)> {
        let mut all = Vec::with_capacity(self.rows.len());
        all.extend(self.take_rows().into_iter().filter_map(|row| row.record.map(with_slot)));
        in_order(all)
    }
}

fn with_slot(record: Record) -> (usize, Record) {
    (slot_of(record.key()), record)
}

/// Sorts records by slot and key.
fn in_order(mut all: Vec<(usize, Record)>) -> Vec<(usize, Record)> {
    all.sort_unstable_by(|(a, one), (b, other)| a.cmp(b).then_with(|| one.key().cmp(other.key())));
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use nodesync_base::rng::Rng;
    use nodesync_base::types::Version;

    use super::*;

    #[test]
    fn it_is_a_map_also_after_a_database_was_cleared() {
        let mut rng = Rng::new(1);
        let mut stage = Stage::default();
        let mut plain = BTreeMap::new();
        for version in 0..5_000 {
            let database = Database(rng.below(3) as u8);
            let key = database.qualify(&rng.below(20).to_le_bytes());
            let record = Record::new(Version(version), &key, None);
            let position = stage.position(&key);
            match rng.below(50) {
                0 => {
                    stage.clear_database(database);
                    plain.retain(|key: &Vec<u8>, _| Database::of(key) != database);
                }
                1..20 => {
                    let taken = position.ok().and_then(|at| stage.take(at));
                    assert_eq!(taken, plain.insert(key.to_vec(), record.clone()));
                    stage.put_at(position, record);
                }
                _ => assert_eq!(stage.put(record.clone()), plain.insert(key.to_vec(), record)),
            }
            assert_eq!(stage.get(&key), plain.get(&key[..]));
        }
        assert_eq!(stage.take_records(), in_order(plain.into_values().map(with_slot).collect()));
    }
}
