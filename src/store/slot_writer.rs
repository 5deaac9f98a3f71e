//! Puts the records of an entry or a snapshot into their slots.

use std::mem;

use nodesync_base::allocations;
use nodesync_base::types::{Database, Record};
use parking_lot::RwLockWriteGuard;

use crate::accounting::keyspace::Accounting;
use crate::accounting::published::Published;
use crate::records::base::Base;
use crate::records::slot::{
    LockOrder, Maps, Replaced, ReplacedAll, SLOTS, Slot, database_of, slot_of, slots_of,
};
use crate::records::slots::Slots;

/// Changes the applied records, and with them the orders of keys and the count of eventual writes.
///
/// Invariant: a write of several keys holds the locks of all their slots before it changes the
/// first one, and takes those locks in ascending order.
#[derive(Clone, Copy)]
pub(crate) struct SlotWriter<'a> {
    slots: &'a Slots,
    published: &'a Published,
}

impl<'a> SlotWriter<'a> {
    #[inline]
    pub(crate) fn new(slots: &'a Slots, published: &'a Published) -> SlotWriter<'a> {
        SlotWriter { slots, published }
    }

    /// Puts a record into the base of its slot, which has the number `place`.
    #[inline]
    pub(crate) fn put_into(self, place: usize, slot: &mut Slot, record: &Record) -> Replaced {
        let replaced = self.slots.put(place, slot, record.clone());
        if self.slots.key_orders().are_used() {
            let had_value = replaced.base.as_ref().is_some_and(Record::has_value);
            if !(had_value && record.has_value()) {
                self.note_name(slot, record.key());
            }
        }
        replaced
    }

    /// Notes that a key may have come to a locked slot, or left it.
    #[cold]
    pub(crate) fn note_name(self, slot: &Slot, key: &[u8]) {
        self.slots.key_orders().note_name(slot, key, || self.published.applied());
    }

    /// Puts records into their slots atomically; returns what they have replaced.
    pub(crate) fn put_all(self, records: &[Record]) -> ReplacedAll {
        let order = LockOrder::of(records.iter().map(Record::key));
        let mut replaced = ReplacedAll::with_capacity(records.len());
        // One moment for every reader: all locks are held before the first slot changes.
        let mut slots: Vec<_> = order.slots.iter().map(|&slot| self.slots[slot].write()).collect();
        for (record, &place) in records.iter().zip(&order.places) {
            replaced.push(self.put_into(order.slots[place], &mut slots[place], record));
        }
        drop(slots);
        replaced
    }

    /// Like [`SlotWriter::put_all`], for records that come with their slots, in the order of those.
    pub(crate) fn put_sorted(self, records: &[(usize, Record)]) -> ReplacedAll {
        let by_slot = || records.chunk_by(|one, other| one.0 == other.0);
        let mut replaced = ReplacedAll::with_capacity(records.len());
        let mut slots = Vec::with_capacity(records.len().min(SLOTS));
        // Lock order: ascending, and each slot once.
        slots.extend(by_slot().map(|same| self.slots[same[0].0].write()));
        for (same, slot) in by_slot().zip(&mut slots) {
            for (place, record) in same {
                replaced.push(self.put_into(*place, slot, record));
            }
        }
        drop(slots);
        replaced
    }

    /// Locks all slots of two databases, for writes that readers must see at once.
    pub(crate) fn lock_databases(self, mut databases: [Database; 2]) -> LockedDatabases<'a> {
        assert_ne!(databases[0], databases[1], "a slot is locked only once");
        // Lock order: ascending.
        databases.sort_unstable();
        let lock = |database| slots_of(database).map(|slot| self.slots[slot].write()).collect();
        LockedDatabases { writer: self, lower: databases[0], slots: databases.map(lock) }
    }

    /// Replaces the bases of `databases` by `maps`, supersedes all writes up to the accounting's
    /// floors, and puts `records`. Returns the old bases of each database, and what the records
    /// have replaced.
    ///
    /// To all readers but KEYS and SCAN it is atomic: every lock is held from before the first
    /// slot changes until `publish` has run. A lock over the whole store would do as well, but
    /// every reader would pay for it all the time.
    pub(crate) fn replace_all(
        self,
        databases: &[Database],
        maps: Maps,
        accounting: &Accounting,
        records: &[Record],
        publish: impl FnOnce(),
    ) -> (Vec<Vec<Base>>, ReplacedAll) {
        // For each slot its number, its lock and its old base. `--databases` bounds these.
        let slot_bytes = 2 * size_of::<usize>() + size_of::<Base>();
        allocations::admit((databases.len() * SLOTS * slot_bytes) as u64);
        let mut old = Vec::new();
        let mut forgotten = Vec::new();
        let mut order = Vec::with_capacity(databases.len() * SLOTS + records.len());
        databases.iter().for_each(|database| order.extend(slots_of(*database)));
        order.extend(records.iter().map(|record| slot_of(record.key())));
        // Lock order: ascending, and each slot once.
        order.sort_unstable();
        order.dedup();
        let place = |slot| order.binary_search(&slot).expect("every slot was put in above");
        // Before the locks, because a new base counts its keys.
        let mut bases: Vec<_> = maps.into_iter().map(|(at, map)| (at, Base::from(map))).collect();
        let mut slots: Vec<_> = order.iter().map(|&slot| self.slots[slot].write()).collect();
        self.published.set_floors(accounting);
        for &database in databases {
            self.slots.key_orders().end(database);
            let range = slots_of(database);
            let slots = &mut slots[place(range.start)..][..SLOTS];
            old.push(self.slots.take_bases(database, slots));
            let first = bases.partition_point(|(at, _)| *at < range.start);
            for (at, base) in bases[first..].iter_mut().take_while(|(at, _)| *at < range.end) {
                self.slots.set_base(*at, &mut slots[*at % SLOTS], mem::take(base));
            }
            // A write is counted under the lock of its slot, so the count misses none of these.
            if self.slots.overlaid() > 0 {
                let floor = accounting.floor_of(database);
                for slot in slots {
                    let slot = &mut **slot;
                    slot.overlay.prune(&slot.base, floor, &mut forgotten);
                }
            }
        }
        let mut replaced = ReplacedAll::with_capacity(records.len());
        for record in records {
            let at = slot_of(record.key());
            replaced.push(self.put_into(at, &mut slots[place(at)], record));
        }
        publish();
        drop(slots);
        self.count_forgotten(&forgotten);
        (old, replaced)
    }

    /// Counts records that have left the overlays.
    pub(crate) fn count_forgotten(self, records: &[Record]) {
        if !records.is_empty() {
            records.iter().for_each(|record| self.published.subtract_undrained(record));
            self.slots.overlay_count().subtract(records.len() as u64, self.published.applied() + 1);
        }
    }
}

/// The locks of all slots of two databases.
pub(crate) struct LockedDatabases<'a> {
    writer: SlotWriter<'a>,
    lower: Database,
    /// The slots of the lower database, and those of the higher one.
    slots: [Vec<RwLockWriteGuard<'a, Slot>>; 2],
}

impl LockedDatabases<'_> {
    /// Puts a record of either database into its slot.
    pub(crate) fn put(&mut self, record: &Record) -> Replaced {
        let place = slot_of(record.key());
        let slots = &mut self.slots[usize::from(database_of(place) != self.lower)];
        self.writer.put_into(place, &mut slots[place % SLOTS], record)
    }
}
