//! The floor and the size of each database, as other threads read them.

use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_base::types::{Database, Version};

use super::keyspace::Accounting;
use crate::{Stats, Store};

/// The numbers that readers know of one database.
#[derive(Default)]
pub(crate) struct Published {
    /// Writes up to this version to a key without a record are too late. Stored before the slots
    /// change, or under their locks; a decision reads it under a slot's lock, whose acquisition
    /// makes the store visible. All accesses may therefore be relaxed.
    floor: AtomicU64,
    keys: AtomicU64,
    bytes: AtomicU64,
    expires: AtomicU64,
    deadlines: AtomicU64,
    tombstones: AtomicU64,
}

impl Store {
    fn published(&self, database: Database) -> &Published {
        &self.databases[usize::from(database.0)]
    }

    /// The version of every key of a database that has no record: writes up to it are too late.
    pub fn floor_of(&self, database: Database) -> Version {
        Version(self.published(database).floor.load(Ordering::Relaxed))
    }

    /// The size of a database as of the last applied entry.
    pub fn stats_of(&self, database: Database) -> Stats {
        let Published { keys, expires, deadlines, tombstones, bytes, .. } =
            self.published(database);
        let [keys, expires, deadlines, tombstones, bytes] =
            [keys, expires, deadlines, tombstones, bytes]
                .map(|number| number.load(Ordering::Relaxed));
        Stats { keys, expires, deadlines, tombstones, bytes }
    }

    /// True if a database other than 0 has a key.
    #[cold]
    pub fn has_other_databases(&self) -> bool {
        self.slots.used().skip(1).any(|(database, _)| self.stats_of(database).keys > 0)
    }

    /// Supersedes all writes up to the accounting's floors. An older eventual write that arrives
    /// meanwhile stays in the overlay, where no reader takes it for the newest, until the log has
    /// it.
    pub(crate) fn publish_floors(&self, accounting: &Accounting) {
        for database in Database::all() {
            self.published(database)
                .floor
                .store(accounting.floor_of(database).0, Ordering::Relaxed);
        }
    }

    /// Publishes the size of each database.
    pub(crate) fn publish_sizes(&self, accounting: &Accounting) {
        for database in accounting.databases() {
            let (published, stats) =
                (self.published(database), accounting.totals_of(database).stats);
            published.keys.store(stats.keys, Ordering::Relaxed);
            published.bytes.store(stats.bytes, Ordering::Relaxed);
            published.expires.store(stats.expires, Ordering::Relaxed);
            published.deadlines.store(stats.deadlines, Ordering::Relaxed);
            published.tombstones.store(stats.tombstones, Ordering::Relaxed);
        }
    }
}
