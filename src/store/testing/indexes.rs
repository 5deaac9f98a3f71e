//! A store with one index, and the documents that this index must hold.

use std::collections::BTreeMap;

use nodesync_base::types::{Database, KeyType, Record};
use nodesync_base::values::{Kind, ObjectType};

use super::requests::run;
use crate::indexes::{IndexVersion, Lag, LogPosition};
use crate::{Snapshot, Store, Writer};

/// Creates the index `docs`.
pub const CREATE: &str = "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC";

/// An empty store that maintains indexes.
pub fn writer() -> Writer {
    let mut writer = Writer::new();
    writer.derive_indexes();
    writer
}

/// Works on the first index until it has the entry `applied`, for at most these turns.
pub fn catch_up(store: &Store, applied: u64, turns: usize) -> Result<IndexVersion, Lag> {
    let index = store.indexes().get(store.catalog().definitions().next().unwrap()).unwrap();
    index.catch_up(store, &LogPosition { applied, ..LogPosition::default() }, turns)
}

/// Records by their keys.
pub fn by_key<'a>(records: impl Iterator<Item = &'a Record>) -> BTreeMap<Vec<u8>, Record> {
    records.map(|record| (record.key().to_vec(), record.clone())).collect()
}

/// The records that the index `docs` must hold.
pub fn scan(store: &Store) -> BTreeMap<Vec<u8>, Record> {
    let hash = KeyType::Object(ObjectType::Collection(Kind::Hash));
    let is_document = |record: &&Record| {
        Database::of(record.key()) == Database::ZERO
            && record.key().starts_with(b"doc:")
            && record.key_type() == Some(hash)
            && record.is_live(store.time())
    };
    by_key(store.slots.base_records().iter().filter(is_document))
}

/// Writes `count` documents with this number.
pub fn fill(writer: &mut Writer, count: usize, n: usize) {
    let writes: Vec<_> = (0..count).map(|key| format!("HSET doc:{key} n {n}")).collect();
    run(writer, &writes.join(";"));
}

/// The snapshot as a peer receives it.
pub fn through_bytes(snapshot: Snapshot) -> Snapshot {
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes).unwrap();
    Snapshot::read(&mut &bytes[..]).unwrap()
}
