//! What a store has for each database: slots that are made at their first use, a floor and a size.
//!
//! The slots of all databases are numbered through: those of database `n` begin at `n` times
//! [`SLOTS`]. So one number names a lock, and one order of locks holds for all databases.

use std::ops::Index;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_base::types::{Database, Version};

use super::ledger::Ledger;
use super::slot::SLOTS;
use super::{Stats, Store};

/// One `T` for each slot of each database.
pub(super) struct BySlot<T> {
    /// Those of database 0, apart: the check of the bounds is all that they cost.
    zero: Box<[T]>,
    /// Those of the databases from 1 on. Once made, they stay.
    others: Box<[OnceLock<Box<[T]>>]>,
    /// Makes the [`SLOTS`] items of a database.
    make: fn() -> Box<[T]>,
}

impl<T> BySlot<T> {
    pub fn new(make: fn() -> Box<[T]>) -> BySlot<T> {
        let others = (1..Database::COUNT_MAX).map(|_| OnceLock::new()).collect();
        BySlot { zero: make(), others, make }
    }

    /// The databases that have been used, ascending, with their items. Database 0 is always one.
    pub fn used(&self) -> impl Iterator<Item = (Database, &[T])> {
        let others = Database::all().skip(1).zip(&self.others);
        let others = others.filter_map(|(database, items)| Some((database, &**items.get()?)));
        [(Database::ZERO, &*self.zero)].into_iter().chain(others)
    }

    /// The items of all databases that have been used.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.used().flat_map(|(_, items)| items)
    }

    #[inline(never)]
    fn of_other(&self, slot: usize) -> &T {
        &self.others[slot / SLOTS - 1].get_or_init(self.make)[slot % SLOTS]
    }
}

impl<T> Index<usize> for BySlot<T> {
    type Output = T;

    #[inline]
    fn index(&self, slot: usize) -> &T {
        self.zero.get(slot).unwrap_or_else(|| self.of_other(slot))
    }
}

/// The numbers that readers know of one database.
#[derive(Default)]
pub(super) struct Published {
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

    /// Supersedes all writes up to the ledger's floors. An older eventual write that arrives
    /// meanwhile stays in the overlay, where no reader takes it for the newest, until the log has
    /// it.
    pub(super) fn publish_floors(&self, ledger: &Ledger) {
        for database in Database::all() {
            self.published(database).floor.store(ledger.floor_of(database).0, Ordering::Relaxed);
        }
    }

    /// Publishes the size of each database.
    pub(super) fn publish_sizes(&self, ledger: &Ledger) {
        for database in ledger.databases() {
            let (published, stats) = (self.published(database), ledger.totals_of(database).stats);
            published.keys.store(stats.keys, Ordering::Relaxed);
            published.bytes.store(stats.bytes, Ordering::Relaxed);
            published.expires.store(stats.expires, Ordering::Relaxed);
            published.deadlines.store(stats.deadlines, Ordering::Relaxed);
            published.tombstones.store(stats.tombstones, Ordering::Relaxed);
        }
    }
}
