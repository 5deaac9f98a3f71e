//! A snapshot whose records are stored apart from its other sections, as `persistence` keeps them.

use std::io::{self, Read};
use std::mem;
use std::sync::Arc;

use nodesync_base::codec::Malformed;
use nodesync_base::types::{Record, Spill};

use super::records::{self, SlotsBuilder};
use super::section::SectionWriter;
use super::{RECORDS, Snapshot, SnapshotError};
use crate::accounting::changed_keys::ChangedKeys;
use crate::records::map::Map;

/// The records of one slot of a snapshot. Until they are dropped, the store writes beside them.
pub struct SlotRecords {
    /// The slot, counted through all databases.
    pub slot: u32,
    map: Map,
}

impl SlotRecords {
    /// The record of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.map.get(key)
    }

    /// The records in a random order.
    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.map.iter()
    }

    /// The records in the order of their keys.
    pub fn sorted(&self) -> impl Iterator<Item = &Record> {
        records::by_key(&self.map)
    }
}

impl Snapshot {
    /// Stands in the code of a record whose object goes on in the next record.
    pub const MORE: u8 = records::MORE;

    /// Takes out the slots that have records, in ascending order. [`Snapshot::write`] then writes
    /// all other sections, with the counts and the digest of the whole state.
    pub fn take_slots(&mut self) -> Vec<SlotRecords> {
        let slots = mem::take(&mut self.slots).into_iter().filter(|(_, map)| !map.is_empty());
        slots.map(|(slot, map)| SlotRecords { slot: slot as u32, map }).collect()
    }

    /// Drops the records for which `stays` is false. Counts and digest remain those of the whole
    /// state, so only a reader that has the other records can use the byte form.
    pub fn retain_records(&mut self, stays: &mut dyn FnMut(&Record) -> bool) {
        let mut records = Vec::new();
        for (_, map) in self.slots.iter_mut().filter(|(_, map)| !map.is_empty()) {
            records.extend(map.iter().filter(|record| stays(record)).cloned());
            *map = records.drain(..).collect();
        }
    }

    /// Removes the keys whose cold values are damaged from the state, and returns their records.
    pub fn drop_unreadable(&mut self) -> Vec<Record> {
        let mut dropped: Vec<Record> = Vec::new();
        for (_, map) in &mut self.slots {
            let start = dropped.len();
            dropped.extend(map.iter().filter(|record| !record.is_readable()).cloned());
            for record in &dropped[start..] {
                map.remove(record.key());
                self.totals.remove(record);
                self.parts.change(record.key(), |part| part.remove(record));
            }
        }
        dropped
    }

    /// Takes out the keys that have changed since an earlier snapshot, if they are known.
    pub fn take_changed_keys(&mut self) -> Option<ChangedKeys> {
        self.changed_keys.take()
    }

    /// The offset of the records in the byte form.
    pub fn records_offset(&self) -> io::Result<u64> {
        let mut sink = SectionWriter { out: &mut io::sink(), offset: 0 };
        self.write_before_records(&mut sink)?;
        Ok(sink.offset)
    }

    /// Moves encoded records into a section at the end of `out`. From feature level 9 on, a record
    /// may go on in the next section.
    pub fn put_records_section(content: &mut Vec<u8>, out: &mut Vec<u8>) -> io::Result<()> {
        SectionWriter { out, offset: 0 }.section(RECORDS, content)
    }
}

/// Puts a snapshot together from its records and its other sections.
#[derive(Default)]
pub struct SnapshotBuilder<'a>(pub(super) SlotsBuilder<'a>);

impl<'a> SnapshotBuilder<'a> {
    /// A builder that keeps no record, and shows each to `see` until that returns false.
    pub fn that_shows(see: &'a mut dyn FnMut(&Record) -> bool) -> SnapshotBuilder<'a> {
        SnapshotBuilder(SlotsBuilder::that_shows(see))
    }

    /// Gives each value of the byte form to `spill` as it arrives, a collection page by page.
    pub fn spilling(mut self, spill: Arc<dyn Spill>) -> SnapshotBuilder<'a> {
        self.0.spill = Some(spill);
        self
    }

    /// Drops the pages of collections instead of spilling them, where it can. The records that it
    /// shows are then good only for their metadata.
    pub fn dropping_pages(mut self) -> SnapshotBuilder<'a> {
        self.0.drops_pages = true;
        self
    }

    /// The target of [`SnapshotBuilder::spilling`], unless the builder only verifies.
    pub fn spill(&self) -> Option<Arc<dyn Spill>> {
        self.0.spill.clone().filter(|_| !self.0.drops_pages)
    }

    /// Adds records that the byte form counts but lacks. They are in the order of slots and keys.
    pub fn merging(mut self, records: Vec<Record>) -> SnapshotBuilder<'a> {
        self.0.merged = records.into_iter();
        self
    }

    /// Takes the next record, in the order of slots and keys.
    pub fn push(&mut self, record: Record) -> Result<(), Malformed> {
        self.0.push(record)
    }

    /// Reads the rest of the byte form, and verifies the counts and the digest of all records.
    pub fn finish(self, rest: &mut dyn Read) -> Result<Snapshot, SnapshotError> {
        Snapshot::read_into(self.0, rest)
    }
}
