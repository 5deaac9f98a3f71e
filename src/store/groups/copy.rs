//! The records of a portion of slots on their way to another group.
//!
//! The copy is one stream of bytes: records, each behind its length u64. A later record replaces an
//! earlier one of its key, and a tombstone of version 0 removes it. The source cuts the stream into
//! entries anywhere, so no value is too long for an entry.
//!
//! From level 8 on, the highest bit of a length marks a patch for an earlier record: key, optional
//! deadline, and steps of a [`Diff`](nodesync_base::values::Diff). Tombstones with a version then
//! travel too, and stay: without them WATCH could not tell whether an absent key has come and gone.
//!
//! The destination gives each record the version of the entry that completes it. So versions of two
//! groups are never compared: a record is above every floor that the destination had then, the
//! clocks of its stampers have seen it, and WATCH finds the key changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{Database, Level, Record, UnixTime, Version};
use parking_lot::Mutex;

use super::copy_reader::LENGTH_LEN;
use crate::records::map::Map;
use crate::records::slot::{SLOTS, slot_of, slots_of};
use crate::records::slots::Slots;

/// The most records of a slot that are weighed at a time. Other clients wait meanwhile.
const MEASURED_MAX: usize = 10_000;

/// The records of some slots of all databases. It shares them with the store, which therefore
/// changes none of them in place.
#[derive(Clone, Debug, Default)]
pub struct SlotCopy(pub(super) BTreeMap<usize, Map>);

impl SlotCopy {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Record> {
        self.raw(key).filter(|record| record.has_value())
    }

    /// The record of a key, a tombstone too.
    fn raw(&self, key: &[u8]) -> Option<&Record> {
        self.0.get(&slot_of(key))?.get(key)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.0.values().flat_map(Map::iter).filter(|record| record.has_value())
    }

    /// The records that turn `earlier` into this copy, by key, as far as they matter at `time`.
    pub fn changes_since(&self, earlier: &SlotCopy, time: UnixTime) -> Vec<Record> {
        let is_sent =
            |record: &Record| earlier.get(record.key()).is_some_and(|sent| sent.is_same(record));
        let written = self.records().filter(|record| record.is_live(time) && !is_sent(record));
        let is_gone = |sent: &&Record| self.get(sent.key()).is_none_or(|it| !it.is_live(time));
        let tombstone = |sent: &Record| Record::new(Version::default(), sent.key(), None);
        let deleted = earlier.records().filter(is_gone).map(tombstone);
        let mut changes: Vec<Record> = written.cloned().chain(deleted).collect();
        // The order of a map is random, and a simulated run must repeat itself.
        changes.sort_unstable_by(|a, b| a.key().cmp(b.key()));
        changes
    }

    /// A tombstone for each key that is deleted or has expired at `time`, by key. Leaves out the
    /// tombstones that `earlier` has too.
    pub(super) fn tombstones_since(&self, earlier: &SlotCopy, time: UnixTime) -> Vec<Record> {
        // The destination takes any tombstone for a change, so that of a DEL which found nothing
        // stays behind. The arrival of the slot refuses older eventual writes in its place.
        let travels = |record: &&Record| record.last_change().is_some();
        let is_sent = |record: &Record| {
            earlier.raw(record.key()).filter(travels).is_some_and(|it| !it.has_value())
        };
        let records = self.0.values().flat_map(Map::iter).filter(travels);
        let dead = records.filter(|it| !it.is_live(time) && !is_sent(it));
        let mut tombstones: Vec<_> =
            dead.map(|it| Record::new(it.version(), it.key(), None)).collect();
        tombstones.sort_unstable_by(|a, b| a.key().cmp(b.key()));
        tombstones
    }

    /// The digest of the keys that exist at `time`, whatever their versions.
    pub(super) fn digest(&self, time: UnixTime, stubs: &StubDigests) -> u64 {
        let live = self.records().filter(|record| record.is_live(time));
        live.map(|record| stubs.digest_of(record)).fold(0, u64::wrapping_add)
    }

    /// The first of these slots that take no more memory than this together, or the first one.
    /// Also returns about the bytes that they take at a destination of this feature level.
    pub fn first_slots(&self, slots: SlotRange, bytes_max: u64, level: Level) -> (SlotRange, u64) {
        let counted = |it: &Record| weight(it) - it.weight_discount().at(level.rules());
        let mut weights = BTreeMap::<u16, u64>::new();
        for (place, map) in &self.0 {
            *weights.entry((place % SLOTS) as u16).or_default() +=
                map.iter().map(counted).sum::<u64>();
        }
        let mut bytes = 0;
        let too_heavy = weights.iter().find(|(_, weight)| {
            bytes += *weight;
            bytes > bytes_max
        });
        let last = too_heavy.map_or(slots.last, |(slot, _)| slot.saturating_sub(1));
        let last = last.max(slots.first);
        (SlotRange { last, ..slots }, weights.range(..=last).map(|(_, weight)| weight).sum())
    }

    /// Prepares the copy for a long move, during which the store must be able to free its values.
    pub fn for_long_hold(mut self) -> SlotCopy {
        for map in self.0.values_mut() {
            *map = map.iter().map(Record::for_long_hold).collect();
        }
        self
    }

    /// The records of each slot of the store.
    pub(super) fn into_maps(self) -> BTreeMap<usize, Map> {
        self.0
    }
}

/// The digests that the stubs of a copy have at version 0, by their own digests. Both sides note
/// them while they have the values, so that frozen slots wait for no disk. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct StubDigests(Arc<Mutex<BTreeMap<u64, u64>>>);

impl StubDigests {
    /// Notes the digest of a stub whose value is that of `resident`.
    pub fn note(&self, stub: &Record, resident: &Record) {
        let digest = resident.digest_at(Version::default());
        self.0.lock().insert(stub.digest(), digest);
    }

    fn digest_of(&self, record: &Record) -> u64 {
        let noted = record.is_stub().then(|| self.0.lock().get(&record.digest()).copied());
        noted.flatten().unwrap_or_else(|| record.digest_at(Version::default()))
    }
}

/// About the memory of a record, in bytes.
pub(super) fn weight(record: &Record) -> u64 {
    (record.key().len() + record.value_weight()) as u64 + Record::OVERHEAD_BYTES
}

/// Calls `put` with the bytes of a record in a stream. Its byte form must be shorter than 4 GiB.
pub(super) fn encode_record(record: &Record, put: &mut dyn FnMut(&[u8])) {
    let mut head = Vec::with_capacity(LENGTH_LEN + Record::ENCODED_LEN_MIN + record.key().len());
    (record.encoded_len() as u64).put(&mut head);
    record.encode_head(&mut head);
    put(&head);
    record.stream_value(put);
}

impl Slots {
    /// The places of a slot in all databases that have been used.
    pub(super) fn places_of(&self, slots: SlotRange) -> impl Iterator<Item = usize> + use<> {
        let places = move |database| {
            slots.slots().map(move |slot| slots_of(database).start + usize::from(slot))
        };
        self.used_databases().into_iter().flat_map(places)
    }

    /// The records of these slots, each slot at a moment of its own.
    pub fn copy_slots(&self, slots: SlotRange) -> SlotCopy {
        let copy = |place| {
            let slot = self[place].read();
            let (mut map, delta) = slot.base.parts();
            let delta: Vec<Record> = delta.cloned().collect();
            // A change copies the map, and no writer waits for that.
            drop(slot);
            delta.into_iter().for_each(|record| drop(map.put(record)));
            (!map.is_empty()).then_some((place, map))
        };
        SlotCopy(self.places_of(slots).filter_map(copy).collect())
    }

    /// About the number of records in each slot, tombstones among them. Visits none of them.
    pub fn records_in(&self, slots: SlotRange) -> impl Iterator<Item = u64> {
        let databases = self.used_databases();
        let len = |database: Database, slot: u16| {
            let slot = self[slots_of(database).start + usize::from(slot)].read();
            let (map, delta) = slot.base.maps();
            (map.len() + delta.map_or(0, Map::len)) as u64
        };
        slots.slots().map(move |slot| databases.iter().map(|it| len(*it, slot)).sum())
    }

    /// About the memory of the keys in the first of these slots, at least in one. It visits a
    /// bounded number of records, and estimates a larger slot from a sample.
    pub fn memory_by_slot(&self, slots: SlotRange) -> Vec<u64> {
        let databases = self.used_databases();
        let mut visited = 0;
        let mut memory = Vec::new();
        for slot in slots.slots() {
            let mut bytes = 0;
            for database in &databases {
                let slot = self[slots_of(*database).start + usize::from(slot)].read();
                let (map, delta) = slot.base.maps();
                let len = map.len() + delta.map_or(0, Map::len);
                let sample = slot.base.iter().take(MEASURED_MAX).filter(|it| it.has_value());
                let sum: u64 = sample.map(weight).sum();
                bytes += sum * len.max(MEASURED_MAX) as u64 / MEASURED_MAX as u64;
                visited += 1 + len.min(MEASURED_MAX);
            }
            memory.push(bytes);
            if visited >= MEASURED_MAX {
                break;
            }
        }
        memory
    }

    /// The number of keys that DBSIZE counts in a slot of a database.
    pub fn keys_in(&self, database: Database, slot: u16) -> u64 {
        let slot = self[slots_of(database).start + usize::from(slot)].read();
        slot.base.keys()
    }
}
