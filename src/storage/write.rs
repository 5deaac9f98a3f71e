//! Chooses and writes the records of an incremental snapshot: the keys that have changed, and the
//! next slots of the *lap*, complete.
//!
//! A complete copy of a slot makes all its older entries dead, so after one lap every older file
//! can go. The copy comes from memory: no file is ever read in order to be compacted.

use std::io;
use std::ops::Range;

use super::files::{FileSink, Limits};
use super::key_file::{ENTRY_HEAD_LEN, KeyFileWriter, RECORD_HEAD_LEN};
use super::manifest::Manifest;
use super::value_files::{ValueFiles, ValueWriter};
use crate::store::slot::SLOTS;
use crate::store::{ChangedKey, ChangedKeys, SlotRecords, Snapshot};
use crate::types::{Record, SnapshotMeta};

/// The lap rewrites this many eighths of the bytes that were changed or deleted. So a write costs
/// less than three times its length with the log, and the files hold up to 15/7 times the data.
const LAP_EIGHTHS: u64 = 7;

/// A lap takes at most about this many snapshots, each of which leaves a file.
const LAP_SNAPSHOTS_MAX: u64 = 1024;

const ALL_SLOTS: Range<u32> = 0..u32::MAX;

/// The latest snapshot in key files, on which the next one builds.
#[derive(Default)]
pub(super) struct Previous {
    pub meta: SnapshotMeta,
    pub manifest: Manifest,
    pub values: ValueFiles,
}

/// About the length of a snapshot's records in an image.
pub(super) fn data_bytes(snapshot: &Snapshot) -> u64 {
    let stats = snapshot.stats();
    stats.bytes + (stats.keys + stats.tombstones) * (Record::ENCODED_LEN_MIN as u64 + 4)
}

/// Moves the records of `snapshot` into durable files. It writes all of them, unless it knows the
/// changes since `previous`.
pub(super) fn write_records(
    snapshot: &mut Snapshot,
    previous: Option<Previous>,
    sink: &dyn FileSink,
    limits: Limits,
) -> io::Result<Previous> {
    let known = previous.zip(snapshot.take_changed_keys());
    let (previous, changed) = known.filter(|(it, changed)| it.meta == changed.since).unzip();
    let Previous { mut manifest, values, .. } = previous.unwrap_or_default();
    let (memory, file_bytes) = (snapshot.stats().memory(), limits.file_bytes);
    let values = ValueWriter::begin(values, sink, &mut snapshot.records(), memory, file_bytes);
    let slots = snapshot.take_slots();
    let mut out = RecordWriter { keys: KeyFileWriter::new(sink, file_bytes), values };
    let deleted = manifest.data_bytes.saturating_sub(data_bytes(snapshot));
    if let Some(mut changed) = changed {
        out.values.moved_keys().iter().for_each(|key| changed.push(key));
        let keys = changed.sorted();
        let garbage = deleted + out.changed_len(&slots, &changed, &keys);
        let stored: u64 = manifest.key_files.iter().map(|it| it.file.len).sum();
        manifest.credit +=
            (garbage / 8 * LAP_EIGHTHS).max(limits.lap_bytes_min).max(stored / LAP_SNAPSHOTS_MAX);
        let mut complete = out.advance_lap(&mut manifest, &slots);
        for database in &changed.flushed {
            let first = u32::from(database.0) * SLOTS as u32;
            complete.push(first..first + SLOTS as u32);
        }
        complete.iter().for_each(|range| manifest.forget(range));
        out.put_changes(slots, &complete, &changed, &keys)?;
    } else {
        slots.into_iter().try_for_each(|slot| out.put_slot(slot))?;
    }
    manifest.key_files.extend(out.keys.finish()?);
    let values = out.values.finish()?;
    manifest.value_files = values.files().to_vec();
    manifest.data_bytes = data_bytes(snapshot);
    manifest.records_offset = snapshot.records_offset()?;
    Ok(Previous { meta: snapshot.meta(), manifest, values })
}

/// Measures records, and writes them.
struct RecordWriter<'a> {
    keys: KeyFileWriter<'a>,
    values: ValueWriter<'a>,
}

impl RecordWriter<'_> {
    fn put(&mut self, slot: u32, record: &Record) -> io::Result<()> {
        match self.values.put(record)? {
            Some(root) => self.keys.put_paged(slot, record, &root),
            None => self.keys.put_inline(slot, record),
        }
    }

    /// Writes a slot, and releases it.
    fn put_slot(&mut self, slot: SlotRecords) -> io::Result<()> {
        slot.sorted().try_for_each(|record| self.put(slot.slot, record))
    }

    /// Writes the `complete` slots, and the changed keys of the others.
    fn put_changes(
        &mut self,
        mut slots: Vec<SlotRecords>,
        complete: &[Range<u32>],
        changed: &ChangedKeys,
        keys: &[ChangedKey],
    ) -> io::Result<()> {
        let is_complete = |slot: u32| complete.iter().any(|range| range.contains(&slot));
        // The store changes the other slots in place again.
        slots.retain(|it| {
            is_complete(it.slot) || keys.binary_search_by_key(&it.slot, |key| key.slot).is_ok()
        });
        let mut slots = slots.into_iter().peekable();
        for key in keys.iter().filter(|key| !is_complete(key.slot)) {
            while let Some(earlier) = slots.next_if(|it| it.slot < key.slot) {
                if is_complete(earlier.slot) {
                    self.put_slot(earlier)?;
                }
            }
            let name = changed.name(*key);
            match slots.peek().and_then(|slot| slot.get(name)) {
                Some(record) => self.put(key.slot, record)?,
                None => self.keys.put_removal(key.slot, name)?,
            }
        }
        slots.filter(|it| is_complete(it.slot)).try_for_each(|slot| self.put_slot(slot))
    }

    /// About the length of a key's entry.
    fn entry_len(&self, key: &[u8], record: Option<&Record>) -> u64 {
        let value_len = |it: &Record| self.values.root_len(it).unwrap_or_else(|| it.value_weight());
        let body_len = record.map_or(0, |record| RECORD_HEAD_LEN + value_len(record));
        (ENTRY_HEAD_LEN + key.len() + body_len) as u64
    }

    fn changed_len(&self, slots: &[SlotRecords], all: &ChangedKeys, keys: &[ChangedKey]) -> u64 {
        let (mut slots, mut len) = (slots.iter().peekable(), 0);
        for key in keys {
            while slots.next_if(|it| it.slot < key.slot).is_some() {}
            let name = all.name(*key);
            len += self.entry_len(name, slots.peek().and_then(|slot| slot.get(name)));
        }
        len
    }

    /// Spends the credit on the next slots in turn, and returns them.
    fn advance_lap(&self, manifest: &mut Manifest, slots: &[SlotRecords]) -> Vec<Range<u32>> {
        let start = manifest.next_slot;
        let (behind, ahead) = slots.split_at(slots.partition_point(|it| it.slot < start));
        for slot in ahead.iter().chain(behind) {
            let pay =
                |credit: u64, it: &Record| credit.checked_sub(self.entry_len(it.key(), Some(it)));
            let Some(left) = slot.iter().try_fold(manifest.credit, pay) else {
                manifest.next_slot = slot.slot;
                let has_wrapped = slot.slot < start;
                let (end, rest) =
                    if has_wrapped { (ALL_SLOTS.end, slot.slot) } else { (slot.slot, 0) };
                return vec![start..end, 0..rest];
            };
            manifest.credit = left;
        }
        manifest.credit = 0;
        vec![ALL_SLOTS]
    }
}
