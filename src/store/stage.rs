//! The writes of a transaction before other readers see them.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::map::Map;
use super::slot::slot_of;
use crate::commands::Event;
use crate::search::Catalog;
use crate::types::{Database, Record};

/// The writes of a transaction that only its own commands see.
#[derive(Debug, Default)]
pub(super) struct Stage {
    records: Map,
    /// The same records with their slots, in that order. Only a walk over the names of the store
    /// needs them so. Every change drops them.
    by_slot: OnceCell<Vec<(usize, Record)>>,
    /// True if the transaction has cleared the store before these writes.
    pub is_cleared: bool,
    /// The single databases that it has cleared before the writes to them.
    pub cleared_databases: BTreeSet<Database>,
    /// The keys that it has written and then flushed. WATCH must notice those writes too.
    pub flushed_keys: Vec<Box<[u8]>>,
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

    /// Clears all databases.
    pub fn clear(&mut self) {
        let mut flushed_keys = std::mem::take(&mut self.flushed_keys);
        flushed_keys.extend(self.records.iter().map(|record| Box::from(record.key())));
        *self = Stage { flushed_keys, ..Stage::cleared() };
    }

    /// Clears one database.
    pub fn clear_database(&mut self, database: Database) {
        let keys = self.records.iter().map(Record::key);
        self.flushed_keys.extend(keys.filter(|key| Database::of(key) == database).map(Box::from));
        self.changed().remove_if(|record| Database::of(record.key()) == database);
        self.cleared_databases.insert(database);
    }

    /// True if the transaction has removed the records that the store holds in this database.
    pub fn has_cleared(&self, database: Database) -> bool {
        self.is_cleared || self.cleared_databases.contains(&database)
    }

    /// The record of a key that the transaction has written.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.records.get(key)
    }

    /// Puts a record in the place of an earlier one.
    pub fn put(&mut self, record: Record) {
        self.changed().put(record);
    }

    /// Takes the record of a key out, to be changed and put in again.
    pub fn take(&mut self, key: &[u8]) -> Option<Record> {
        self.changed().remove(key)
    }

    fn changed(&mut self) -> &mut Map {
        self.by_slot.take();
        &mut self.records
    }

    /// The records of one slot.
    pub fn slot(&self, slot: usize) -> impl Iterator<Item = &Record> {
        let all = self.by_slot.get_or_init(|| in_order(self.records.iter().cloned()));
        let from = &all[all.partition_point(|(own, _)| *own < slot)..];
        from.iter().take_while(move |(own, _)| *own == slot).map(|(_, record)| record)
    }

    /// All records, in the same order on every replica.
    pub fn into_records(self) -> Vec<Record> {
        in_order(self.records.into_records()).into_iter().map(|(_, record)| record).collect()
    }
}

/// Records with their slots, sorted by slot and key.
fn in_order(records: impl Iterator<Item = Record>) -> Vec<(usize, Record)> {
    let mut all: Vec<_> = records.map(|record| (slot_of(record.key()), record)).collect();
    all.sort_unstable_by(|(a, one), (b, other)| a.cmp(b).then_with(|| one.key().cmp(other.key())));
    all
}
