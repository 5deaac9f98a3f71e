//! The slots of all databases, each behind its own lock.

use std::mem;
use std::ops::Index;

use nodesync_base::types::{Database, Record};
use parking_lot::{RwLock, RwLockWriteGuard};

use super::base::Base;
use super::by_slot::BySlot;
use super::occupied::Occupied;
use super::slot::{Replaced, SLOTS, Slot};

/// All slots, indexed by [`slot_of`](super::slot::slot_of).
///
/// Invariant: a slot whose base has a record is marked as occupied. Snapshots visit only marked
/// slots, so a key must get its first record through a method of this type. These methods take a
/// slot that the caller has locked, because an atomic write locks all its slots first.
pub(crate) struct Slots {
    locks: BySlot<RwLock<Slot>>,
    occupied: Occupied,
}

impl Default for Slots {
    fn default() -> Slots {
        let locks = BySlot::new(|| (0..SLOTS).map(|_| RwLock::default()).collect());
        Slots { locks, occupied: Occupied::default() }
    }
}

impl Index<usize> for Slots {
    type Output = RwLock<Slot>;

    #[inline]
    fn index(&self, number: usize) -> &RwLock<Slot> {
        &self.locks[number]
    }
}

impl Slots {
    /// The slots of all databases that have been used.
    pub fn iter(&self) -> impl Iterator<Item = &RwLock<Slot>> {
        self.locks.iter()
    }

    /// The databases that have been used, ascending. Database 0 is always the first.
    pub fn databases(&self) -> impl Iterator<Item = Database> {
        self.locks.used().map(|(database, _)| database)
    }

    /// A list of the [databases](Slots::databases), which stays fixed while readers open others.
    pub fn used_databases(&self) -> Vec<Database> {
        self.databases().collect()
    }

    /// False if the base of a slot is certainly empty.
    pub fn is_occupied(&self, number: usize) -> bool {
        self.occupied.contains(number)
    }

    /// The occupied slots of all databases, ascending.
    pub fn occupied(&self) -> impl Iterator<Item = usize> {
        self.databases().flat_map(move |database| self.occupied.of(database))
    }

    /// The occupied slots of one database, ascending.
    pub fn occupied_in(&self, database: Database) -> impl Iterator<Item = usize> {
        self.occupied.of(database)
    }

    /// The occupied slots from `first` to the end of its database, ascending.
    pub fn occupied_from(&self, first: usize) -> impl Iterator<Item = usize> {
        self.occupied.starting_at(first)
    }

    /// Calls `visit` with each applied record of a slot, in any order. The writer waits meanwhile.
    pub fn visit(&self, number: usize, visit: &mut dyn FnMut(&Record)) {
        if self.is_occupied(number) {
            self[number].read().base.iter().for_each(visit);
        }
    }

    /// Writes a record, which supersedes an older eventual write in the overlay.
    #[inline]
    pub fn put(&self, number: usize, slot: &mut Slot, record: Record) -> Replaced {
        if slot.base.keys() == 0 {
            self.occupied.mark(number);
        }
        debug_assert!(self.is_occupied(number), "a slot with keys is marked");
        slot.put(record)
    }

    /// Adds a record that is no write, and so leaves the overlay as it is.
    pub fn put_in_base(
        &self,
        number: usize,
        slot: &mut Slot,
        record: Record,
        freed: &mut Vec<Record>,
    ) {
        self.occupied.mark(number);
        slot.base.put(record, freed);
    }

    /// Replaces all applied records of a slot.
    pub fn set_base(&self, number: usize, slot: &mut Slot, base: Base) {
        self.occupied.mark(number);
        slot.base = base;
    }

    /// Removes and returns the applied records of a database.
    pub fn take_bases(
        &self,
        database: Database,
        slots: &mut [RwLockWriteGuard<'_, Slot>],
    ) -> Vec<Base> {
        assert_eq!(slots.len(), SLOTS, "all slots of the database are locked");
        let take = |number: usize| mem::take(&mut slots[number % SLOTS].base);
        let bases = self.occupied.of(database).map(take).collect();
        self.occupied.clear(database);
        bases
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Version;

    use super::*;

    #[test]
    fn even_a_tombstone_occupies_its_slot_until_the_database_is_emptied() {
        let slots = Slots::default();
        slots.put(7, &mut slots[7].write(), Record::new(Version(1), b"k", None));
        assert_eq!(Vec::from_iter(slots.occupied()), [7]);
        let mut locked: Vec<_> = slots.iter().map(RwLock::write).collect();
        assert_eq!(slots.take_bases(Database::ZERO, &mut locked).len(), 1);
        assert_eq!(slots.occupied().count(), 0);
    }
}
