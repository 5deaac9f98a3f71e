//! Chooses and writes the records of an incremental snapshot: the keys that have changed, and the
//! next slots of the *lap*, complete.
//!
//! A complete copy of a slot makes all its older entries dead, so after one lap every older file
//! can go. The copy comes from memory: no file is ever read in order to be compacted.
//!
//! A snapshot rewrites about 7/8 as many bytes as have changed, which keeps the key files at a
//! little over twice the size of the data. It writes all keys when it cannot build on the previous
//! snapshot: after FLUSHALL, a failed snapshot or damage, or when the list of changed keys has
//! grown too long.

use std::io;
use std::ops::Range;

use nodesync_base::types::{Record, SnapshotMeta};
use nodesync_store::slot::{SLOTS, slot_of};
use nodesync_store::{ChangedKey, ChangedKeys, SlotRecords, Snapshot};

use super::files::{FileSink, Limits, Tiering};
use super::key_file::{ENTRY_HEAD_LEN, EntryKind, KeyFileWriter, RECORD_HEAD_LEN};
use super::manifest::Manifest;
use super::value_files::{AllRecords, Context, Placement, ValueFiles, ValueWriter};

/// The lap rewrites this many eighths of the bytes that were changed or deleted. So a write costs
/// less than three times its length with the log, and the files hold up to 15/7 times the data.
const LAP_EIGHTHS: u64 = 7;

/// A lap takes at most about this many snapshots, each of which leaves a file.
const LAP_SNAPSHOTS_MAX: u64 = 1024;

/// With tiering, snapshots are short and frequent, and writers wait for them. So the least bytes of
/// a lap's step are divided by this, and so is the length of a lap, which bounds the files.
const TIERED_LAP_PART: u64 = 8;

const ALL_SLOTS: Range<u32> = 0..u32::MAX;

/// The latest snapshot in key files, on which the next one builds.
#[derive(Default)]
pub(super) struct Previous {
    pub meta: SnapshotMeta,
    pub manifest: Manifest,
    pub values: ValueFiles,
    /// True if the store may know other blocks than the files name, so that nothing builds on it.
    pub is_outdated: bool,
}

impl Previous {
    /// The basis of a snapshot that writes all keys. No list of changes begins at its index, 0.
    pub fn started_over(&self) -> Previous {
        Previous { values: self.values.started_over(), ..Previous::default() }
    }
}

impl AllRecords for Vec<SlotRecords> {
    fn find(&self, key: &[u8]) -> Option<&Record> {
        self[self.binary_search_by_key(&(slot_of(key) as u32), |it| it.slot).ok()?].get(key)
    }

    fn visit(&self, see: &mut dyn FnMut(&Record)) {
        self.iter().flat_map(SlotRecords::iter).for_each(see);
    }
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
    previous: Previous,
    sink: &dyn FileSink,
    limits: Limits,
    context: Context<'_>,
    tiering: Option<Tiering>,
) -> io::Result<Previous> {
    let mut changed = snapshot.take_changed_keys();
    changed.take_if(|it| it.since != previous.meta || previous.is_outdated);
    let Previous { mut manifest, values, .. } =
        if changed.is_some() { previous } else { previous.started_over() };
    let slots = snapshot.take_slots();
    let mut rewrite = |key: &[u8]| {
        if let Some(changed) = &mut changed {
            changed.push(key);
        }
    };
    let values = ValueWriter::begin(values, sink, &slots, context, tiering, &mut rewrite);
    let keys = KeyFileWriter::new(sink, limits.file_bytes);
    let mut out = RecordWriter { keys, values, body: Vec::new() };
    let deleted = manifest.data_bytes.saturating_sub(data_bytes(snapshot));
    if let Some(changed) = changed {
        let keys = changed.sorted();
        let changed_len = out.changed_len(&slots, &changed, &keys);
        manifest.credit += lap_credit(&manifest, changed_len, deleted, limits, tiering.is_some());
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
    Ok(Previous { meta: snapshot.meta(), manifest, values, is_outdated: false })
}

/// The bytes that a snapshot adds to the lap, for these changed entries and deleted data.
fn lap_credit(
    of: &Manifest,
    changed: u64,
    mut deleted: u64,
    limits: Limits,
    is_tiered: bool,
) -> u64 {
    let (stored, mut part): (u64, u64) = (of.key_files.iter().map(|it| it.file.len).sum(), 1);
    if is_tiered {
        // Most of the deleted bytes lay in value files.
        deleted /= (of.data_bytes / stored.max(1)).max(1);
        part = TIERED_LAP_PART;
    }
    let least = (limits.lap_bytes_min / part).max(stored * part / LAP_SNAPSHOTS_MAX);
    ((changed + deleted) / 8 * LAP_EIGHTHS).max(least)
}

/// Measures records, and writes them.
struct RecordWriter<'a> {
    keys: KeyFileWriter<'a>,
    values: ValueWriter<'a>,
    /// The root or the stub of the current record.
    body: Vec<u8>,
}

impl RecordWriter<'_> {
    fn put(&mut self, slot: u32, record: &Record) -> io::Result<()> {
        match self.values.put(record, &mut self.body)? {
            Placement::Inline => self.keys.put_inline(slot, record),
            Placement::Whole => self.keys.put_apart(EntryKind::Stub, slot, record, &self.body),
            Placement::Paged => self.keys.put_apart(EntryKind::Paged, slot, record, &self.body),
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
        let body_len = record.map_or(0, |record| RECORD_HEAD_LEN + self.values.body_len(record));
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
