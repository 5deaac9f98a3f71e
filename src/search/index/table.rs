//! The records of an index: by number, by key, by slot and by expiry.

use nodesync_base::types::groups::{SlotRange, key_slot};
use nodesync_base::types::{COLD_LEN_MIN, Record, UnixTime};
use nodesync_base::values::relocatable;
use roaring::RoaringBitmap;

use crate::shared::{CompactBytes, DocumentId, SharedMap, SharedVec};
use crate::{Budget, Error};

/// The time until which a record without expiries stays as it is.
pub const FOREVER: UnixTime = UnixTime(u64::MAX);

/// The work of reading a record that is not in the cache.
pub const RECORD_WORK: u64 = 10;

/// The first expiry from `time` on: of a record, or of one of its fields.
pub fn next_expiry(record: &Record, time: UnixTime) -> UnixTime {
    let of_field = record.timed_hash().and_then(|hash| hash.next_deadline(time.0));
    record.deadline().unwrap_or(FOREVER).min(of_field.map_or(FOREVER, UnixTime))
}

/// The figures of a document that scores need.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Norms {
    /// The number of its words, each times the weight of its field.
    pub len: u32,
    /// The highest frequency of one of its words or stems.
    pub frequency_max: u32,
    /// SCORE or SCORE_FIELD.
    pub score: f32,
}

/// Records with their numbers.
#[derive(Clone, Default)]
pub struct Table {
    records: SharedVec<Option<Record>>,
    /// The complement of each record's next expiry, so that records without one need no page.
    expiries: SharedVec<u64>,
    free: SharedVec<DocumentId>,
    by_key: SharedMap<CompactBytes, DocumentId>,
    by_slot: SharedMap<(u16, DocumentId), ()>,
    by_expiry: SharedMap<(UnixTime, DocumentId), ()>,
    key_bytes: usize,
    /// The weight of the records' values.
    pub value_bytes: usize,
    /// The part of it in values that are long enough to go cold.
    pub long_value_bytes: usize,
}

relocatable!(plain Norms);
relocatable!(struct Table { records, expiries, free, by_key, by_slot, by_expiry });

impl Table {
    pub fn len(&self) -> usize {
        self.by_slot.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn memory(&self) -> usize {
        (self.records.memory() + self.expiries.memory() + self.free.memory())
            + (self.by_key.memory() + self.by_slot.memory() + self.by_expiry.memory())
            + self.key_bytes
    }

    pub fn id(&self, key: &[u8]) -> Option<DocumentId> {
        self.by_key.get(&key.into()).copied()
    }

    #[inline]
    pub fn record(&self, id: DocumentId) -> &Record {
        self.records[id as usize].as_ref().expect("the sets of an index hold only live numbers")
    }

    /// The next expiry of a record or of one of its fields. Up to that time the record looks as it
    /// did when it was put in, so the old values are read at that time.
    pub fn expiry(&self, id: DocumentId) -> UnixTime {
        UnixTime(!self.expiries.get(id as usize).copied().unwrap_or_default())
    }

    /// The record with the earliest expiry, if that has passed at `time`.
    pub fn due(&self, time: UnixTime) -> Option<DocumentId> {
        let ((expiry, id), ()) = self.by_expiry.ceiling(&(UnixTime(0), 0))?;
        (*expiry < time).then_some(*id)
    }

    pub fn in_slots(&self, slots: SlotRange) -> impl Iterator<Item = DocumentId> {
        let entries = self.by_slot.iter_from(&(slots.first, 0)).map(|entry| entry.0);
        entries.take_while(move |(slot, _)| *slot <= slots.last).map(|(_, id)| id)
    }

    /// The records with keys above this one, or all, in the order of their keys.
    pub fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = DocumentId> + use<'_> {
        let own = usize::from(key.is_some_and(|key| self.id(key).is_some()));
        self.starting_at(key.unwrap_or_default()).skip(own)
    }

    /// The records from this key on, in the order of their keys.
    pub fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = DocumentId> + use<'_> {
        self.by_key.iter_from(&key.into()).map(|entry| entry.1)
    }

    /// All records in the order of their slots.
    pub fn by_slot(&self) -> impl Iterator<Item = DocumentId> {
        self.by_slot.iter().map(|((_, id), ())| *id)
    }

    /// The count of its numbers, with the free ones.
    pub fn id_count(&self) -> DocumentId {
        self.records.len() as DocumentId
    }

    /// The first pass of a load: adds a record. False if it is out of order.
    pub fn push_by_slot(&mut self, id: DocumentId, record: Record, expiry: UnixTime) -> bool {
        let slot = key_slot(record.key());
        self.key_bytes += CompactBytes::heap_bytes(record.key().len());
        self.set(id, record, expiry);
        self.by_slot.push((slot, id), ())
    }

    /// The second pass: adds the keys of records. False if they are out of order.
    pub fn push_by_key(&mut self, ids: &[DocumentId]) -> bool {
        let records = ids.iter().filter_map(|id| self.records[*id as usize].as_ref());
        let keys: Vec<&[u8]> = records.map(Record::key).collect();
        keys.into_iter().zip(ids).all(|(key, id)| self.by_key.push(key.into(), *id))
    }

    /// The third pass: notes a number without a record.
    pub fn push_free(&mut self, id: DocumentId) {
        if id < self.id_count() {
            self.free.push(id);
        }
    }

    /// True if a load has brought the key of each record.
    pub fn is_whole(&self) -> bool {
        self.by_key.len() == self.by_slot.len()
    }

    /// The number that the next new key gets.
    pub fn next_id(&self) -> DocumentId {
        // The memory of a node ends long before the numbers do.
        let unused = self.records.len() as DocumentId;
        self.free.len().checked_sub(1).map_or(unused, |last| self.free[last])
    }

    /// Gives a new key a number. [`Table::set`] must follow.
    pub fn add(&mut self, key: &[u8]) {
        let id = self.next_id();
        self.free.pop();
        self.by_key.insert(key.into(), id);
        self.by_slot.insert((key_slot(key), id), ());
        self.key_bytes += CompactBytes::heap_bytes(key.len());
    }

    pub fn set(&mut self, id: DocumentId, record: Record, expiry: UnixTime) {
        self.add_value(record.value_weight());
        let old = self.records.entry(id as usize).replace(record);
        self.remove_value(old.map_or(0, |old| old.value_weight()));
        self.set_expiry(id, expiry);
    }

    fn add_value(&mut self, weight: usize) {
        self.value_bytes += weight;
        self.long_value_bytes += if weight >= COLD_LEN_MIN { weight } else { 0 };
    }

    fn remove_value(&mut self, weight: usize) {
        self.value_bytes -= weight;
        self.long_value_bytes -= if weight >= COLD_LEN_MIN { weight } else { 0 };
    }

    pub fn remove(&mut self, id: DocumentId) {
        let Some(record) = self.records[id as usize].take() else { return };
        self.by_key.remove(&record.key().into());
        self.by_slot.remove(&(key_slot(record.key()), id));
        self.key_bytes -= CompactBytes::heap_bytes(record.key().len());
        self.remove_value(record.value_weight());
        self.set_expiry(id, FOREVER);
        self.free.push(id);
    }

    fn set_expiry(&mut self, id: DocumentId, expiry: UnixTime) {
        let old = self.expiry(id);
        if old == expiry {
            return;
        }
        self.by_expiry.remove(&(old, id));
        if expiry != FOREVER {
            self.by_expiry.insert((expiry, id), ());
        }
        *self.expiries.entry(id as usize) = !expiry.0;
    }

    /// The `k` documents of a set that have the lowest keys, in the order of their keys.
    pub fn first_by_key(
        &self,
        set: &RoaringBitmap,
        k: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<DocumentId>, Error> {
        let len = set.len() as usize;
        let k = k.min(len);
        // A walk in key order soon meets k members of a dense set, and reads no record. It gives up
        // at the cost of the other way, since the members may all have high keys.
        let steps_max = len.saturating_mul(RECORD_WORK as usize / 2);
        if k.saturating_mul(self.by_key.len()) <= steps_max.saturating_mul(len) {
            let mut first: Vec<DocumentId> = budget.list(k)?;
            for (_, id) in self.by_key.iter().take(steps_max) {
                if first.len() == k {
                    break;
                }
                budget.spend(2)?;
                first.extend(set.contains(*id).then_some(id));
            }
            if first.len() == k {
                return Ok(first);
            }
        }
        let bytes = len * size_of::<(&[u8], DocumentId)>();
        budget.hold(bytes)?;
        let mut keys = budget.list(len)?;
        for id in set {
            budget.spend(RECORD_WORK)?;
            keys.push((self.record(id).key(), id));
        }
        if k < len {
            keys.select_nth_unstable(k);
            keys.truncate(k);
        }
        budget.sort(&mut keys, &Ord::cmp)?;
        budget.release(bytes);
        budget.collect(keys.into_iter().map(|(_, id)| id))
    }

    /// The `k` documents of a set with the shortest keys, in order. Equally long keys ascend.
    pub fn first_by_key_len(
        &self,
        set: &RoaringBitmap,
        k: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<DocumentId>, Error> {
        let order = |a: &[u8], b: &[u8]| a.len().cmp(&b.len()).then_with(|| a.cmp(b));
        // For a dense set, a walk through all keys is cheaper than a look at each record.
        let is_dense = set.len() * RECORD_WORK >= 2 * self.by_key.len() as u64;
        let keys: &mut dyn Iterator<Item = (&[u8], DocumentId)> = if is_dense {
            &mut self.by_key.iter().map(|(key, id)| (&key[..], *id))
        } else {
            &mut set.iter().map(|id| (self.record(id).key(), id))
        };
        budget.hold(2 * k * size_of::<(&[u8], DocumentId)>())?;
        let mut first: Vec<(&[u8], DocumentId)> = Vec::new();
        let mut bound = None;
        for (key, id) in keys {
            budget.spend(if is_dense { 2 } else { RECORD_WORK })?;
            if bound.is_none_or(|bound| order(key, bound).is_lt()) && set.contains(id) {
                budget.push(&mut first, (key, id))?;
            }
            if first.len() > 2 * k {
                budget.sort(&mut first, &|a, b| order(a.0, b.0))?;
                bound = Some(first[k].0);
                first.truncate(k);
            }
        }
        budget.sort(&mut first, &|a, b| order(a.0, b.0))?;
        budget.collect(first.into_iter().take(k).map(|(_, id)| id))
    }
}
