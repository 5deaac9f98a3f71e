//! The tombstones by age, so that a purge finds the old ones without a search.

use std::collections::BTreeSet;

use nodesync_base::types::{Database, Key, Record, Version};

/// About the memory of a tombstone beside its key: a record, and its place in the order of age.
const OVERHEAD_BYTES: u64 = Record::OVERHEAD_BYTES + 48;

/// The tombstones of each database, oldest first.
#[derive(Default)]
pub(crate) struct Tombstones {
    by_database: Vec<BTreeSet<(Version, Key)>>,
    bytes: u64,
}

fn bytes_of(key: &[u8]) -> u64 {
    key.len() as u64 + OVERHEAD_BYTES
}

impl Tombstones {
    fn of(&mut self, database: Database) -> &mut BTreeSet<(Version, Key)> {
        let at = usize::from(database.0);
        if at >= self.by_database.len() {
            self.by_database.resize_with(at + 1, BTreeSet::new);
        }
        &mut self.by_database[at]
    }

    /// About their memory.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn insert(&mut self, tombstone: &Record) {
        let key = tombstone.key();
        if self.of(Database::of(key)).insert((tombstone.version(), tombstone.share_key())) {
            self.bytes += bytes_of(key);
        }
    }

    pub fn remove(&mut self, tombstone: &Record) {
        let key = tombstone.key();
        // A dry run replaces tombstones that its own accounting has never had.
        if self.of(Database::of(key)).remove(&(tombstone.version(), tombstone.share_key())) {
            self.bytes -= bytes_of(key);
        }
    }

    /// Removes those of one database.
    pub fn clear(&mut self, database: Database) {
        let cleared = std::mem::take(self.of(database));
        self.bytes -= cleared.into_iter().map(|(_, key)| bytes_of(&key)).sum::<u64>();
    }

    /// Those of a database up to a version, oldest first.
    pub fn up_to(
        &self,
        database: Database,
        floor: Version,
    ) -> impl Iterator<Item = &(Version, Key)> {
        let all = self.by_database.get(usize::from(database.0)).into_iter().flatten();
        all.take_while(move |(version, _)| *version <= floor)
    }
}
