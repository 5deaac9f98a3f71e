//! The slots that the key space is cut into: the slot of a key, the content of a slot, and the
//! order in which the slots of a command with many keys are locked.

use std::ops::Range;

use nodesync_base::types::groups::{self, key_slot};
use nodesync_base::types::{Database, Record, Version};
use nodesync_base::values::steps;

use super::base::{Base, key_count};
use super::map::Map;
use super::overlay::Overlay;

/// The number of slots that a database is cut into.
pub const SLOTS: usize = groups::SLOTS as usize;

/// The numbers of a database's slots.
pub(crate) fn slots_of(database: Database) -> Range<usize> {
    let first = usize::from(database.0) * SLOTS;
    first..first + SLOTS
}

/// The database of a slot.
pub(crate) fn database_of(slot: usize) -> Database {
    Database(u8::try_from(slot / SLOTS).expect("every slot belongs to a database"))
}

/// The slot of a stored name: below [`SLOTS`] in database 0, and those of each further database
/// follow. Within a database it is the [`key_slot`].
pub fn slot_of(key: &[u8]) -> usize {
    steps::count_bytes(key.len());
    let (database, key) = Database::split(key);
    slots_of(database).start + usize::from(key_slot(key))
}

/// The slot of a stored name as groups own it: the same in all databases.
pub fn slot_number(key: &[u8]) -> u16 {
    (slot_of(key) % SLOTS) as u16
}

/// The content of one slot, under one lock.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// The records that the log has applied.
    pub base: Base,
    /// The eventual writes that the log has not applied yet.
    pub overlay: Overlay,
}

/// Slots with their records, ascending. A slot without records may be left out.
pub(crate) type Maps = Vec<(usize, Map)>;

/// The records that a write to a slot has replaced, to be freed after the lock is released.
#[derive(Debug, Default)]
pub(crate) struct Replaced {
    /// The base's record of the key.
    pub base: Option<Record>,
    /// The overlay's record of the key, if it is not newer than the write.
    pub overlay: Option<Record>,
    /// Records that earlier writes had replaced while a snapshot shared them.
    pub freed: Vec<Record>,
}

/// The records that several writes have replaced. One command may have a million writes, so each
/// takes less memory than a [`Replaced`].
#[derive(Debug, Default)]
pub(crate) struct ReplacedAll {
    /// For each write, its [`Replaced::base`] and its [`Replaced::overlay`].
    pub each: Vec<[Option<Record>; 2]>,
    /// The [`Replaced::freed`] of all writes.
    pub freed: Vec<Record>,
}

impl ReplacedAll {
    pub fn with_capacity(writes: usize) -> ReplacedAll {
        ReplacedAll { each: Vec::with_capacity(writes), freed: Vec::new() }
    }

    #[inline]
    pub fn push(&mut self, Replaced { base, overlay, freed }: Replaced) {
        self.each.push([base, overlay]);
        if !freed.is_empty() {
            self.freed.extend(freed);
        }
    }
}

impl Slot {
    /// The overlay's record of a key, if it counts: if it is newer than the base's record, or than
    /// the floor if there is none.
    pub fn undrained(&self, key: &[u8], floor: Version) -> Option<&Record> {
        if self.overlay.is_empty() {
            return None;
        }
        // A floor that has risen since may have superseded the record, so presence is not enough.
        let known = self.base.get(key).map_or(floor, Record::version);
        self.overlay.get(key).filter(|over| over.version() > known)
    }

    /// The newer of the two records of a key.
    pub fn newest(&self, key: &[u8], floor: Version) -> Option<&Record> {
        self.undrained(key, floor).or_else(|| self.base.get(key))
    }

    /// The number of keys that eventual readers find.
    pub fn newest_keys(&self, floor: Version) -> u64 {
        self.overlay.iter().map(Record::key).fold(self.base.keys(), |keys, key| {
            keys + key_count(self.newest(key, floor)) - key_count(self.base.get(key))
        })
    }

    /// Puts a record into the base; the overlay forgets an older one of its key.
    pub fn put(&mut self, record: Record) -> Replaced {
        // Both change under one lock: an eventual read finds the write in the overlay or in the
        // base, never in neither.
        let overlay = if self.overlay.is_empty() {
            None
        } else {
            self.overlay.forget(record.key(), record.version())
        };
        let mut freed = Vec::new();
        let base = self.base.put(record, &mut freed);
        Replaced { base, overlay, freed }
    }
}

/// The slots of several keys in the order in which they must be locked, and for each key the
/// position of its slot.
pub(crate) struct LockOrder {
    /// The slots, ascending, each once. Ascending, so that no two threads wait for each other.
    /// Once, because a second read lock of one thread waits behind a writer that has queued up
    /// since the first one, and that writer waits for the first.
    pub slots: Vec<usize>,
    /// For each key the position of its slot in `slots`.
    pub places: Vec<usize>,
}

impl LockOrder {
    pub fn of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> LockOrder {
        let mut places: Vec<usize> = keys.map(slot_of).collect();
        let mut slots = places.clone();
        slots.sort_unstable();
        slots.dedup();
        for place in &mut places {
            *place = slots.binary_search(place).expect("every key's slot was put in above");
        }
        LockOrder { slots, places }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_are_ordered_and_each_slot_comes_once() {
        let keys: [&[u8]; 4] = [b"foo", b"bar", b"{foo}x", b"hello"];
        let order = LockOrder::of(keys.into_iter());
        assert_eq!(order.slots, [866, 5_061, 12_182]);
        assert_eq!(order.places, [2, 1, 2, 0]);
    }
}
