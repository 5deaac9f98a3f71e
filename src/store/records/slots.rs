//! The slots of all databases, each behind its own lock.

use std::mem;
use std::ops::Index;

use nodesync_base::types::{Database, Record, UnixTime};
use nodesync_commands::{Command, may_have_links};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::base::Base;
use super::by_slot::BySlot;
use super::garbage::Garbage;
use super::key_order::{KeyOrders, Name};
use super::occupied::Occupied;
use super::overlay_count::OverlayCount;
use super::slot::{Replaced, SLOTS, Slot, slot_of, slots_of};

/// The most records that a sample takes from one slot. One hash tag may hold all keys.
const SAMPLED_MAX: usize = 32 << 10;

/// The lock of one slot. Other crates cannot take it.
#[derive(Default)]
pub struct SlotLock(RwLock<Slot>);

impl SlotLock {
    #[inline]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Slot> {
        self.0.read()
    }

    #[inline]
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Slot> {
        self.0.write()
    }

    #[inline]
    pub(crate) fn try_read(&self) -> Option<RwLockReadGuard<'_, Slot>> {
        self.0.try_read()
    }

    #[inline]
    pub(crate) fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

/// All slots, indexed by [`slot_of`].
///
/// Invariant: a slot whose base has a record is marked as occupied. Snapshots visit only marked
/// slots, so a key must get its first record through a method of this type. These methods take a
/// slot that the caller has locked, because an atomic write locks all its slots first.
pub struct Slots {
    locks: BySlot<SlotLock>,
    occupied: Occupied,
    overlay_count: OverlayCount,
    key_orders: KeyOrders,
}

impl Default for Slots {
    fn default() -> Slots {
        let locks = BySlot::new(|| (0..SLOTS).map(|_| SlotLock::default()).collect());
        Slots {
            locks,
            occupied: Occupied::default(),
            overlay_count: OverlayCount::default(),
            key_orders: KeyOrders::default(),
        }
    }
}

impl Index<usize> for Slots {
    type Output = SlotLock;

    #[inline]
    fn index(&self, number: usize) -> &SlotLock {
        &self.locks[number]
    }
}

impl Slots {
    /// The sorted names of keys. A write updates them under the lock of its slot.
    #[inline]
    pub(crate) fn key_orders(&self) -> &KeyOrders {
        &self.key_orders
    }

    /// The count of eventual writes. A write enters it under the lock of its slot.
    #[inline]
    pub(crate) fn overlay_count(&self) -> &OverlayCount {
        &self.overlay_count
    }

    /// The number of keys with a write in the overlay, which the log has not applied yet.
    #[inline]
    pub fn overlaid(&self) -> u64 {
        self.overlay_count.get()
    }

    /// The slots of all databases that have been used.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &SlotLock> {
        self.locks.iter()
    }

    /// The databases that have been used, ascending. Database 0 is always the first.
    pub(crate) fn databases(&self) -> impl Iterator<Item = Database> {
        self.locks.used().map(|(database, _)| database)
    }

    /// A list of the [databases](Slots::databases), which stays fixed while readers open others.
    pub(crate) fn used_databases(&self) -> Vec<Database> {
        self.databases().collect()
    }

    /// False if the base of a slot is certainly empty.
    pub(crate) fn is_occupied(&self, number: usize) -> bool {
        self.occupied.contains(number)
    }

    /// The occupied slots of all databases, ascending.
    pub fn occupied(&self) -> impl Iterator<Item = usize> {
        self.databases().flat_map(move |database| self.occupied.of(database))
    }

    /// The occupied slots of one database, ascending.
    pub(crate) fn occupied_in(&self, database: Database) -> impl Iterator<Item = usize> {
        self.occupied.of(database)
    }

    /// The occupied slots from `first` to the end of its database, ascending.
    pub(crate) fn occupied_from(&self, first: usize) -> impl Iterator<Item = usize> {
        self.occupied.starting_at(first)
    }

    /// Calls `visit` with each applied record of a slot, in any order. The writer waits meanwhile.
    pub(crate) fn visit(&self, number: usize, visit: &mut dyn FnMut(&Record)) {
        if self.is_occupied(number) {
            self[number].read().base.iter().for_each(visit);
        }
    }

    /// Writes a record, which supersedes an older eventual write in the overlay.
    #[inline]
    pub(crate) fn put(&self, number: usize, slot: &mut Slot, record: Record) -> Replaced {
        if slot.base.keys() == 0 {
            self.occupied.mark(number);
        }
        debug_assert!(self.is_occupied(number), "a slot with keys is marked");
        slot.put(record)
    }

    /// Adds a record that is no write, and so leaves the overlay as it is.
    pub(crate) fn put_in_base(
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
    pub(crate) fn set_base(&self, number: usize, slot: &mut Slot, base: Base) {
        self.occupied.mark(number);
        slot.base = base;
    }

    /// Removes and returns the applied records of a database.
    pub(crate) fn take_bases(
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

    /// The record that the log has applied to a key: also a stub, a tombstone or an expired one.
    pub fn stored(&self, key: &[u8]) -> Option<Record> {
        self[slot_of(key)].read().base.get(key).cloned()
    }

    /// The stored record that has taken the place of a cold one, with the same value.
    pub(crate) fn healed(&self, captured: &Record) -> Option<Record> {
        let is_other_form =
            |it: &Record| it.address() != captured.address() && it.is_same(captured);
        self.stored(captured.key()).filter(|it| captured.is_cold() && is_other_form(it))
    }

    /// The keys that a command may reach by links at `time`. It loads the named series.
    pub fn linked_keys(&self, command: &Command<'_>, time: UnixTime) -> Vec<Vec<u8>> {
        command.linked_keys(time, &mut |key| {
            self.stored(key).filter(may_have_links).map(Record::loaded)
        })
    }

    /// The names that an order needs of a slot: those with a value in its base or in its overlay.
    pub(crate) fn names_in(&self, place: usize) -> Vec<Name> {
        let slot = self[place].read();
        let base = slot.base.clone();
        let overlay = Vec::from_iter(slot.overlay.iter().cloned());
        drop(slot);
        let records = base.iter().chain(&overlay).filter(|record| record.has_value());
        records.map(|record| Database::split(record.key()).1.into()).collect()
    }

    /// The applied records of a slot that are `wanted`, in the order of their keys.
    pub fn sorted_slot(&self, slot: usize, wanted: &mut dyn FnMut(&Record) -> bool) -> Vec<Record> {
        let mut records = Vec::new();
        self.visit(slot, &mut |record| records.extend(wanted(record).then(|| record.clone())));
        records.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        records
    }

    /// The slots of the databases that are in use, in ascending order.
    pub fn used(&self) -> impl Iterator<Item = usize> {
        self.databases().flat_map(slots_of)
    }

    /// Every record that the log has applied, tombstones among them, slot by slot. For a view of
    /// small stores.
    pub fn base_records(&self) -> Vec<Record> {
        let records = |slot: usize| Vec::from_iter(self[slot].read().base.iter().cloned());
        self.occupied().flat_map(records).collect()
    }

    /// Every record of the overlays, slot by slot. For a view of small stores.
    pub fn overlay_records(&self) -> Vec<Record> {
        let records = |slot: &SlotLock| slot.read().overlay.iter().cloned().collect::<Vec<_>>();
        self.iter().flat_map(records).collect()
    }

    /// Calls `visit` with the records of one slot, in any order. Of a very large slot it takes a
    /// part, which `random` chooses. The writer waits meanwhile.
    pub fn sample(&self, database: Database, slot: u16, random: u64, visit: impl FnMut(&Record)) {
        let place = slots_of(database).start + usize::from(slot);
        if !self.is_occupied(place) {
            return;
        }
        let slot = self[place].read();
        slot.base.layers().starting_anywhere(random).take(SAMPLED_MAX).for_each(visit);
    }

    /// Folds the deltas that a snapshot has left. Otherwise a slot that is not written again would
    /// keep its replaced records, and its readers would look in two maps. Any thread may call it:
    /// no key changes its record.
    pub fn fold_deltas(&self) -> Garbage {
        let mut garbage = Garbage::default();
        let mut freed = Vec::new();
        for slot in self.occupied() {
            if self[slot].read().base.may_fold() {
                self[slot].write().base.fold(&mut freed);
                garbage.add(freed.drain(..));
            }
        }
        garbage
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
        let mut locked: Vec<_> = slots.iter().map(SlotLock::write).collect();
        assert_eq!(slots.take_bases(Database::ZERO, &mut locked).len(), 1);
        assert_eq!(slots.occupied().count(), 0);
    }
}
