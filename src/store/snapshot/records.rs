//! Records in a snapshot: their byte form, their order, and the maps that are built from them.

use std::hint::black_box;
use std::io;
use std::sync::Arc;

use bytes::BufMut;
use nodesync_base::codec::{Malformed, Reader, StreamReader};
use nodesync_base::types::{Database, Record, Spill, UnixTime, Version};
use nodesync_base::values::cold::{Address, BlockReader, BlockRef, Unreadable, ValueFile};
use nodesync_base::values::{Collection, Kind, Object, ObjectType};

use crate::Stats;
use crate::accounting::keyspace::PerDatabase;
use crate::accounting::totals::Totals;
use crate::records::map::Map;
use crate::records::slot::{Maps, slot_of};

/// A slot's records in ascending order of their keys. Comparing two keys means waiting for the
/// memory of both. Each key is therefore read once, for its eight bytes behind the prefix that all
/// keys share, and as a rule these decide.
pub(super) fn by_key(slot: &Map) -> impl Iterator<Item = &Record> {
    slot.prefetch();
    black_box(slot.iter().fold(0, |sum, record| sum ^ record.touch_rest()));
    let mut records: Vec<(u64, &Record)> = slot.iter().map(|record| (0, record)).collect();
    let first = records.first().map_or(&[][..], |(_, record)| record.key());
    let alike = |key: &[u8]| key.iter().zip(first).take_while(|(a, b)| a == b).count();
    let common = records.iter().map(|(_, record)| alike(record.key())).min().unwrap_or(0);
    for (start, record) in &mut records {
        let rest = &record.key()[common..];
        let mut bytes = [0; 8];
        let len = rest.len().min(bytes.len());
        bytes[..len].copy_from_slice(&rest[..len]);
        *start = u64::from_be_bytes(bytes);
    }
    records.sort_unstable_by(|(a, first), (b, second)| {
        a.cmp(b).then_with(|| first.key().cmp(second.key()))
    });
    records.into_iter().map(|(_, record)| record)
}

/// Stands in the kind of a record that goes on in the next one.
pub(super) const MORE: u8 = 1 << 7;

/// Builds an object that comes in several parts.
type ReadLong<'a> =
    &'a mut dyn FnMut(ObjectType, &mut StreamReader<'_>) -> Result<Object, Malformed>;

/// Reads the next record with all its parts. `key` is a buffer.
pub(super) fn read(
    input: &mut StreamReader<'_>,
    key: &mut Vec<u8>,
    read_long: ReadLong<'_>,
) -> Result<Record, Malformed> {
    input.bytes("key")?.clone_into(key);
    let kind = input.u8("kind of a record")?;
    let code = kind & !MORE;
    let version = Version(input.u64("version")?);
    if kind & MORE == 0 {
        return Record::read_value(version, key, code, input);
    }
    let malformed = Malformed("part of a record");
    let object_type = Record::object_type_of(code)?.ok_or(malformed)?;
    // The kind of the part whose value comes next.
    let mut next_kind = Some(kind);
    let next_part = |buffer: &mut Vec<u8>| {
        let Some(kind) = next_kind.take() else { return Ok(false) };
        buffer.extend_from_slice(input.bytes("value")?);
        if kind & MORE > 0 {
            // All parts repeat key, code and version.
            let is_same_record = input.bytes("key")? == &key[..]
                && *next_kind.insert(input.u8("kind of a record")?) & !MORE == code
                && input.u64("version")? == version.0;
            if !is_same_record {
                return Err(malformed);
            }
        }
        Ok(true)
    };
    let object = StreamReader::over(next_part, |value| read_long(object_type, value))??;
    Ok(Record::of_object(version, key, object, Record::read_deadline(code, input)?))
}

impl Stats {
    /// Takes the counts with which the end of a snapshot begins.
    pub(super) fn read_counts(&mut self, end: &mut Reader<'_>) -> Result<(), Malformed> {
        self.keys = end.u64("count of keys")?;
        self.bytes = end.u64("count of bytes")?;
        self.tombstones = end.u64("count of tombstones")?;
        Ok(())
    }
}

impl Totals {
    /// Reads the records whose digests the totals lack.
    pub(super) fn encode(&self, unread: Vec<Record>, out: &mut Vec<u8>) {
        let Stats { keys, bytes, tombstones, .. } = self.stats;
        let floor = self.floor.0;
        let latest = self.latest.0;
        let time = self.time.0;
        let digest = self.digest(unread).get();
        let numbers = [keys, bytes, tombstones, floor, latest, digest, time];
        numbers.into_iter().for_each(|number| out.put_u64_le(number));
    }

    /// Compares the totals of all records that were read with the end of the snapshot, and takes
    /// floor, latest version and time from there.
    pub(super) fn check(
        mut self,
        end: &mut Reader<'_>,
        is_partial: bool,
    ) -> Result<Totals, Malformed> {
        let mut written = self.stats;
        written.read_counts(end)?;
        if self.stats != written && !is_partial {
            return Err(Malformed("records are missing"));
        }
        self.floor = Version(end.u64("floor")?);
        self.latest = Version(end.u64("latest version")?);
        // Checksums find damaged bytes; the digest finds a state that was wrong when it was
        // written.
        let is_sound = end.u64("digest")? == self.digest(Vec::new()).get();
        // A snapshot of an earlier format ends here: its log had no time.
        if !end.is_empty() {
            self.time = UnixTime(end.u64("time")?);
        }
        if is_sound || is_partial { Ok(self) } else { Err(Malformed("digest of the state")) }
    }
}

impl PerDatabase {
    /// True if the state uses more than database 0 and the floor of all databases.
    pub(super) fn are_needed(&self) -> bool {
        !self.floors.is_empty() || !self.totals.values().all(Totals::are_empty)
    }

    /// Appends the floors. A reader counts the totals itself.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for (database, floor) in &self.floors {
            out.put_u8(database.0);
            out.put_u64_le(floor.0);
        }
    }

    /// Reads the floors.
    pub(super) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        while !reader.is_empty() {
            let database = Database(reader.u8("database")?);
            if self.floors.last_key_value().is_some_and(|(last, _)| *last >= database) {
                return Err(Malformed("databases out of order"));
            }
            self.floors.insert(database, Version(reader.u64("floor")?));
        }
        Ok(())
    }
}

/// Stands for the file of pages that were only verified.
struct DroppedPages;

impl DroppedPages {
    fn block() -> BlockRef {
        let address = Address { offset: 0, len: 0, plain_len: 0, checksum: 0 };
        BlockRef { file: ValueFile::new(0, Box::new(DroppedPages)), address }
    }
}

impl BlockReader for DroppedPages {
    fn read(&self, _: Address) -> Result<Vec<u8>, String> {
        Err("a verification keeps no page".into())
    }

    fn count_loaded(&self, _: i64) {}

    fn report(&self, _: &Unreadable) {}

    fn count_blocking_read(&self) {}
}

/// Builds one slot's map after the other from sorted records.
#[derive(Default)]
pub(super) struct SlotsBuilder<'a> {
    /// The slots before the current one.
    finished: Maps,
    /// The slot of the records below.
    slot: usize,
    records: Vec<Record>,
    totals: Totals,
    databases: PerDatabase,
    /// Sees each record. Then none is kept but the latest one, and no map is built.
    see: Option<&'a mut dyn FnMut(&Record) -> bool>,
    /// True if nobody reads the elements of collections.
    pub drops_pages: bool,
    /// True if records are known to be missing, so that the counts and the digest prove nothing.
    pub is_partial: bool,
    /// Gets the values that are read.
    pub spill: Option<Arc<dyn Spill>>,
    /// Its error, which has ended the reading.
    pub spill_error: Option<io::Error>,
    /// The records that belong between those that are read.
    pub merged: std::vec::IntoIter<Record>,
}

impl<'a> SlotsBuilder<'a> {
    /// A builder that proves the records' order, adds them up, and shows them until `see` returns
    /// false.
    pub fn that_shows(see: &'a mut dyn FnMut(&Record) -> bool) -> SlotsBuilder<'a> {
        SlotsBuilder { see: Some(see), ..SlotsBuilder::default() }
    }

    pub fn push_all(&mut self, input: &mut StreamReader<'_>) -> Result<(), Malformed> {
        let mut key = Vec::new();
        while !input.has_ended() {
            let mut record = read(input, &mut key, &mut |of, value| self.read_long(of, value))?;
            let takes_memory = self.see.is_none() && !record.is_cold();
            if let Some(spill) = self.spill.as_ref().filter(|_| takes_memory) {
                let spilled = spill.spill(&record);
                record = spilled.map_err(|error| self.fail(error))?;
            }
            self.merge_before(Some(record.key()))?;
            self.push(record)?;
        }
        self.merge_before(None)
    }

    fn read_long(
        &mut self,
        of: ObjectType,
        value: &mut StreamReader<'_>,
    ) -> Result<Object, Malformed> {
        let (Some(kind), Some(spill)) = (of.kind(), &self.spill) else { return of.read(value) };
        // The reader of a sorted set needs its pages again, to find a repeated member.
        let dropped = (self.drops_pages && kind != Kind::SortedSet).then(DroppedPages::block);
        let mut put = |page: &[u8]| dropped.clone().map_or_else(|| spill.put_block(page), Ok);
        let read = Collection::read_cold(kind, value, &mut put);
        read.map_err(|error| self.fail(error))?.map(Object::Collection)
    }

    fn fail(&mut self, error: io::Error) -> Malformed {
        self.spill_error = Some(error);
        Malformed("not read to its end")
    }

    /// Pushes the merged records before this key, or all of them.
    fn merge_before(&mut self, key: Option<&[u8]>) -> Result<(), Malformed> {
        while let Some(next) = self.merged.as_slice().first().map(Record::key)
            && key.is_none_or(|key| (slot_of(next), next) < (slot_of(key), key))
            && let Some(record) = self.merged.next()
        {
            self.push(record)?;
        }
        Ok(())
    }

    pub fn push(&mut self, record: Record) -> Result<(), Malformed> {
        let slot = slot_of(record.key());
        // Strictly ascending: a repeated section or key is found here, and each map is built once.
        let is_ascending = match self.records.last() {
            Some(last) => (self.slot, last.key()) < (slot, record.key()),
            None => true,
        };
        if !is_ascending {
            return Err(Malformed("records out of order"));
        }
        if slot > self.slot {
            self.finish_slots(slot);
        }
        self.totals.add(&record);
        self.databases.change(record.key(), |part| part.add(&record));
        if let Some(see) = &mut self.see {
            self.records.clear();
            if !see(&record) {
                return Err(Malformed("not read to its end"));
            }
        }
        self.records.push(record);
        Ok(())
    }

    /// Builds the current slot's map, and goes on to slot `next`.
    fn finish_slots(&mut self, next: usize) {
        if self.see.is_some() {
            self.records.clear();
        } else if !self.records.is_empty() {
            self.finished.push((self.slot, self.records.drain(..).collect()));
        }
        self.slot = next;
    }

    pub fn finish(mut self) -> (Maps, Totals, PerDatabase) {
        self.finish_slots(self.slot);
        (self.finished, self.totals, self.databases)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_come_in_the_order_of_their_keys(
            common in prop::collection::vec(0..2_u8, 0..12),
            ends in prop::collection::btree_set(prop::collection::vec(0..3_u8, 0..12), 0..40),
        ) {
            let keys: Vec<_> = ends.iter().map(|end| [&common[..], end].concat()).collect();
            let map: Map = keys.iter().map(|key| Record::new(Version(1), key, None)).collect();
            let sorted: Vec<&[u8]> = by_key(&map).map(Record::key).collect();
            prop_assert_eq!(sorted, keys);
        }
    }
}
