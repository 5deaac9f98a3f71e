//! The writer's figures, as other threads read them without a lock.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

use nodesync_base::types::{
    Database, Discount, Index, Level, Record, Rules, SharedQuotas, UnixTime, Version,
};

use super::keyspace::Accounting;
use super::residency::PublishedResidency;
use crate::Stats;

/// A copy of the accounting that only the writer changes.
///
/// Invariant: a thread that has seen an applied index finds each figure as of
/// that entry or a later one. Two figures may be of different entries.
///
/// The time and the floors decide which records count. The writer stores them before it changes a
/// slot, and a reader loads them under the slot's lock. That lock orders the relaxed accesses.
pub struct Published {
    applied: AtomicU64,
    begun: AtomicU64,
    latest: AtomicU64,
    time: AtomicU64,
    stats: AtomicStats,
    level: AtomicU8,
    field_discount: AtomicU64,
    member_discount: AtomicU64,
    databases: Box<[PublishedDatabase]>,
    /// It has the bytes of each database beside its quota, where connections can read both.
    quotas: SharedQuotas,
    tombstone_bytes: AtomicU64,
    is_purge_unfinished: AtomicBool,
    huge_copy_bytes: AtomicU64,
    /// Where the values live on this node.
    pub residency: PublishedResidency,
}

#[derive(Default)]
struct PublishedDatabase {
    floor: AtomicU64,
    stats: AtomicStats,
}

#[derive(Default)]
struct AtomicStats {
    keys: AtomicU64,
    bytes: AtomicU64,
    tombstones: AtomicU64,
    expires: AtomicU64,
    deadlines: AtomicU64,
}

impl AtomicStats {
    #[inline]
    fn load(&self) -> Stats {
        Stats {
            keys: self.keys.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            tombstones: self.tombstones.load(Relaxed),
            expires: self.expires.load(Relaxed),
            deadlines: self.deadlines.load(Relaxed),
        }
    }

    #[inline]
    fn store(&self, stats: Stats) {
        self.keys.store(stats.keys, Relaxed);
        self.bytes.store(stats.bytes, Relaxed);
        self.tombstones.store(stats.tombstones, Relaxed);
        self.expires.store(stats.expires, Relaxed);
        self.deadlines.store(stats.deadlines, Relaxed);
    }
}

impl Default for Published {
    fn default() -> Published {
        Published::new(SharedQuotas::default())
    }
}

impl Published {
    pub(crate) fn new(quotas: SharedQuotas) -> Published {
        Published {
            quotas,
            applied: AtomicU64::new(0),
            begun: AtomicU64::new(0),
            latest: AtomicU64::new(0),
            time: AtomicU64::new(0),
            stats: AtomicStats::default(),
            level: AtomicU8::new(Level::FIRST.0),
            field_discount: AtomicU64::new(0),
            member_discount: AtomicU64::new(0),
            databases: Database::all().map(|_| PublishedDatabase::default()).collect(),
            tombstone_bytes: AtomicU64::new(0),
            is_purge_unfinished: AtomicBool::new(false),
            huge_copy_bytes: AtomicU64::new(0),
            residency: PublishedResidency::default(),
        }
    }

    #[inline]
    pub(crate) fn applied(&self) -> Index {
        // Pairs with the release in `end_entry`.
        self.applied.load(Acquire)
    }

    pub(crate) fn begun(&self) -> Index {
        self.begun.load(Relaxed)
    }

    #[inline]
    pub(crate) fn latest(&self) -> Version {
        Version(self.latest.load(Relaxed))
    }

    #[inline]
    pub(crate) fn time(&self) -> UnixTime {
        UnixTime(self.time.load(Relaxed))
    }

    #[inline]
    pub(crate) fn stats(&self) -> Stats {
        self.stats.load()
    }

    /// The rules by which the next entry counts the data.
    pub fn rules(&self) -> Rules {
        self.level().rules()
    }

    /// The feature level after the latest entry.
    #[inline]
    pub fn level(&self) -> Level {
        Level(self.level.load(Relaxed))
    }

    /// The sum of the discounts of all records.
    pub(crate) fn discount(&self) -> Discount {
        Discount {
            long_fields: self.field_discount.load(Relaxed),
            long_members: self.member_discount.load(Relaxed),
        }
    }

    /// The size of a database as of the last applied entry.
    pub fn stats_of(&self, database: Database) -> Stats {
        self.database(database).stats.load()
    }

    /// The version of every key of a database that has no record: writes up to it are too late.
    #[inline]
    pub fn floor_of(&self, database: Database) -> Version {
        Version(self.database(database).floor.load(Relaxed))
    }

    /// True if a database other than 0 has a key.
    #[cold]
    pub fn has_other_databases(&self) -> bool {
        self.databases[1..].iter().any(|database| database.stats.keys.load(Relaxed) > 0)
    }

    #[inline]
    fn database(&self, database: Database) -> &PublishedDatabase {
        &self.databases[usize::from(database.0)]
    }

    pub(crate) fn tombstone_bytes(&self) -> u64 {
        self.tombstone_bytes.load(Relaxed)
    }

    /// True if the latest purge has reached its limit, so that the leader should log another one.
    pub(crate) fn is_purge_unfinished(&self) -> bool {
        self.is_purge_unfinished.load(Relaxed)
    }

    /// The memory for a copy of the largest block of any value.
    pub(crate) fn huge_copy_bytes(&self) -> u64 {
        self.huge_copy_bytes.load(Relaxed)
    }

    pub(crate) fn set_purge_unfinished(&self, is_unfinished: bool) {
        self.is_purge_unfinished.store(is_unfinished, Relaxed);
    }

    /// Publishes the index of an entry, before it changes anything.
    pub(crate) fn begin_entry(&self, index: Index) {
        self.begun.store(index, Relaxed);
    }

    /// Publishes the time of an entry, before its commands run.
    pub(crate) fn advance_time(&self, time: UnixTime) {
        debug_assert!(time >= self.time(), "the time of the log never goes back");
        // A reader that finds a key gone by this time must find the entry begun.
        self.time.store(time.0, Release);
    }

    /// Publishes the floors. From now on readers ignore older eventual writes in the overlay.
    pub(crate) fn set_floors(&self, accounting: &Accounting) {
        for database in Database::all() {
            self.database(database).floor.store(accounting.floor_of(database).0, Relaxed);
        }
    }

    /// Publishes the size of each database.
    pub(crate) fn set_sizes(&self, accounting: &Accounting) {
        let level = self.level();
        for database in accounting.databases() {
            let sizes = accounting.sizes_of(database);
            self.database(database).stats.store(sizes.stats);
            self.quotas.set_bytes(database, sizes.bytes_at(level));
        }
    }

    /// Counts an eventual write that enters an overlay. Its slot must still be locked.
    #[inline]
    pub(crate) fn add_undrained(&self, write: &Record) {
        self.quotas.add_undrained(Database::of(write.key()), undrained_bytes(write));
    }

    /// Counts an eventual write that has left its overlay.
    #[inline]
    pub(crate) fn subtract_undrained(&self, write: &Record) {
        self.quotas.subtract_undrained(Database::of(write.key()), undrained_bytes(write));
    }

    /// Publishes where the values live, after a change between entries.
    pub(crate) fn set_residency(&self, accounting: &Accounting) {
        self.residency.set(&accounting.residency, accounting.totals.stats.memory());
    }

    /// Publishes the totals and the index of an entry or a snapshot, after its slots have changed.
    #[inline]
    pub(crate) fn end_entry(&self, accounting: &Accounting, index: Index, level: Level) {
        self.residency.update(&accounting.residency, accounting.totals.stats.memory());
        self.level.store(level.0, Relaxed);
        self.set_sizes(accounting);
        self.stats.store(accounting.totals.stats);
        self.field_discount.store(accounting.totals.weight_discount.long_fields, Relaxed);
        self.member_discount.store(accounting.totals.weight_discount.long_members, Relaxed);
        self.tombstone_bytes.store(accounting.tombstones.bytes(), Relaxed);
        self.huge_copy_bytes.store(accounting.huge.copy_bytes(level.rules()), Relaxed);
        self.latest.store(accounting.totals.latest.0, Relaxed);
        self.time.store(accounting.totals.time.0, Relaxed);
        // The index comes last: a reader that sees it also sees the figures above, and the slots.
        self.applied.store(index, Release);
    }
}

/// About the bytes that an eventual write will add to its database.
#[inline]
fn undrained_bytes(write: &Record) -> u64 {
    (write.key().len() + write.value_weight()) as u64 + Record::OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_has_its_own_size_and_floor() {
        let mut accounting = Accounting::default();
        accounting.add(&Record::new(Version(5), &Database(1).qualify(b"k"), Some(b"v")));
        accounting.raise_floor_of(Database(1), Version(3));
        let published = Published::default();
        published.set_floors(&accounting);
        published.end_entry(&accounting, 7, Level::NEWEST);
        assert_eq!(published.applied(), 7);
        assert_eq!(published.stats().keys, 1);
        assert!(published.has_other_databases());
        assert_eq!(published.stats_of(Database(1)), published.stats());
        assert_eq!(published.stats_of(Database::ZERO), Stats::default());
        assert_eq!(published.floor_of(Database(1)), Version(3));
        assert_eq!(published.floor_of(Database::ZERO), Version(0));
    }
}
