//! The removal of tombstones once the floor has made them superfluous: the floor
//! refuses every write that they would refuse. `replica/eventual/floor.rs` chooses the floor.

use std::collections::BTreeSet;
use std::mem;

use nodesync_base::allocations;
use nodesync_base::types::{Database, Key, Purge, Record, Version};

use super::deletions::{DeletionHistory, last_change};
use crate::accounting::keyspace::Accounting;
use crate::accounting::published::Published;
use crate::apply::throttle::ProcessMemory;
use crate::groups::SharedLocks;
use crate::records::slot::{SLOTS, slot_of};
use crate::records::slots::Slots;

/// Forgets tombstones.
///
/// Invariant: a tombstone leaves its slot only after a floor at or above its version is published.
#[derive(Clone, Copy)]
pub(crate) struct Purger<'a> {
    slots: &'a Slots,
    published: &'a Published,
    locks: &'a SharedLocks,
    deletions: &'a DeletionHistory,
    process: ProcessMemory<'a>,
}

impl<'a> Purger<'a> {
    #[inline]
    pub(crate) fn new(
        slots: &'a Slots,
        published: &'a Published,
        locks: &'a SharedLocks,
        deletions: &'a DeletionHistory,
        process: ProcessMemory<'a>,
    ) -> Purger<'a> {
        Purger { slots, published, locks, deletions, process }
    }

    /// Raises the floor of all databases, and forgets tombstones up to it.
    pub(crate) fn purge(&self, accounting: &mut Accounting, floor: Version, purge: Purge) {
        let (floor, mut left) = match purge {
            Purge::Unbounded => (self.locks.floor_up_to(floor), usize::MAX),
            Purge::Bounded(count) => {
                self.shield_deferred_writes(accounting);
                (floor, count as usize)
            }
        };
        accounting.raise_floor(floor);
        let floor = accounting.totals.floor;
        let keeps_history = purge != Purge::Unbounded;
        self.published.set_floors(accounting);
        for database in accounting.databases().collect::<Vec<_>>() {
            left -= self.forget_tombstones(accounting, database, floor, left, keeps_history);
        }
        self.published.set_purge_unfinished(left == 0);
    }

    /// Gives a tombstone at the present floor to each missing key whose eventual write waits for a
    /// transaction. Higher floors do not refuse that write then. So they need not wait for the
    /// transaction, which stays in doubt for as long as another group is down.
    fn shield_deferred_writes(&self, accounting: &mut Accounting) {
        for key in self.locks.deferred_keys() {
            let place = slot_of(&key);
            let mut slot = self.slots[place].write();
            let mut freed = Vec::new();
            if slot.base.get(&key).is_none() {
                let tombstone = Record::new(accounting.floor_of(Database::of(&key)), &key, None);
                accounting.add(&tombstone);
                self.slots.put_in_base(place, &mut slot, tombstone, &mut freed);
            }
            accounting.garbage.add(freed);
        }
    }

    /// Forgets the oldest tombstones of a database up to `floor`. Returns their number.
    ///
    /// The floor must be published first: at no moment may a reader take an overlay's write, older
    /// than the deletion, for the newest. The removal's write lock is released after that store, so
    /// a reader that misses the tombstone under that lock sees the new floor.
    ///
    /// `keeps_history` selects the rules of feature level 9: the deletions enter the history, and
    /// the tombstones that shield deferred writes stay.
    pub(crate) fn forget_tombstones(
        &self,
        accounting: &mut Accounting,
        database: Database,
        floor: Version,
        count_max: usize,
        keeps_history: bool,
    ) -> usize {
        debug_assert!(floor <= self.published.floor_of(database), "the floor is published");
        let shielded = if keeps_history { self.locks.deferred_keys() } else { BTreeSet::new() };
        let oldest = || {
            let keys = accounting.tombstones.up_to(database, floor).map(|(_, key)| key);
            keys.filter(|key| !shielded.contains(*key)).take(count_max)
        };
        // Exact, because a list that doubles takes up to three times the memory. The size of a
        // tombstone covers its place here.
        let mut superfluous: Vec<Key> = Vec::with_capacity(oldest().count());
        allocations::admit((superfluous.capacity() * size_of::<Key>()) as u64);
        superfluous.extend(oldest().cloned());
        self.process.wait_unless_free(self.copy_bytes(&superfluous));
        // The history comes first, so that a reader finds a deletion in one place or the other.
        if keeps_history && !superfluous.is_empty() {
            let tombstones = superfluous.iter().map(|key| key.record());
            self.deletions.extend(tombstones.filter_map(last_change));
        }
        let count = superfluous.len();
        let mut freed = Vec::new();
        for key in superfluous {
            let removed = self.slots[slot_of(&key)].write().base.remove(&key, &mut freed);
            accounting.remove(&removed.expect("every tombstone of the accounting is in its slot"));
        }
        accounting.garbage.add(freed);
        count
    }

    /// The memory that the removal of these keys of one database takes: it copies each table that a
    /// snapshot shares.
    fn copy_bytes(&self, keys: &[Key]) -> usize {
        let mut is_counted = [false; SLOTS];
        let slots = keys.iter().map(|key| slot_of(key));
        let distinct = slots.filter(|slot| !mem::replace(&mut is_counted[slot % SLOTS], true));
        distinct.map(|slot| self.slots[slot].read().base.copy_bytes()).sum()
    }
}
