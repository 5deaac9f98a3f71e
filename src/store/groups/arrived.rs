//! The destination's side of a copy.
//!
//! One slot may hold more than the memory of a node with tiering. Such a node *spills* the values
//! to value files as they arrive. Those files need not be durable: the log and the snapshots hold
//! the copy itself until the slots are owned.

use std::mem;
use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::codec::{ByteForm, Malformed, Reader, pieces};
use nodesync_base::types::{Discount, Key, Level, Record, Rules, Spill, UnixTime, Version};
use nodesync_base::values::BLOCK_LEN_MAX;

use super::copy::{SlotCopy, StubDigests, encode_record, weight};
use super::copy_reader::{CopyItem, CopyReader};
use super::copy_stream::encode_in_patches;
use crate::records::slot::slot_of;

/// The length of the pieces in which a snapshot holds a copy.
const PIECE_LEN: usize = 256 << 10;

/// From this length on, a snapshot holds a collection as patches, so that its reader can spill it.
const PATCHED_LEN_MIN: usize = 4 << 20;

/// Where arriving values go, and when.
#[derive(Clone)]
pub(crate) struct SpillRule {
    pub spill: Arc<dyn Spill>,
    /// Values are spilled each time their memory has grown by more than this.
    pub step_bytes: u64,
}

impl SpillRule {
    /// The rule with the smallest usual step. An ordinary portion is shorter, and stays resident.
    pub fn new(spill: Arc<dyn Spill>) -> SpillRule {
        SpillRule { spill, step_bytes: 8 << 20 }
    }
}

/// The part of a stream that has come to the destination. It is no part of the keyspace.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrived {
    /// The number of bytes.
    pub received: u64,
    pub copy: SlotCopy,
    copy_bytes: u64,
    /// The part of `copy_bytes` that is spilled.
    pub cold_bytes: u64,
    /// The part of it that resident collections with long entries do not need.
    weight_discount: Discount,
    /// The keys that have changed since the latest spill, …
    unspilled: Vec<Key>,
    /// … and the memory of the records after that spill.
    resident_before: u64,
    digests: StubDigests,
    reader: CopyReader,
}

impl Arrived {
    /// No records yet, of a stream of which this many bytes have come.
    pub fn after(received: u64) -> Arrived {
        Arrived { received, ..Arrived::default() }
    }

    /// Takes the next bytes. The records that they complete get `version`, if there is one.
    pub fn take(
        &mut self,
        mut bytes: &[u8],
        version: Option<Version>,
        rule: Option<&SpillRule>,
    ) -> Result<(), Malformed> {
        while let Some(item) = self.reader.read(&mut bytes)? {
            let record = match item {
                CopyItem::Record(record) => record,
                CopyItem::Patch(patch) => self.patched(&mut Reader::new(&patch))?,
            };
            let is_listed = self.unspilled.last().is_some_and(|key| key[..] == *record.key());
            if rule.is_some() && record.may_go_cold() && !is_listed {
                self.unspilled.push(record.key().into());
            }
            if record.has_value() || record.version() != Version::default() {
                let version = version.unwrap_or(record.version());
                self.put(record.stamped(version));
            } else {
                self.remove(record.key());
            }
        }
        let growth = (self.copy_bytes - self.cold_bytes).saturating_sub(self.resident_before);
        if let Some(rule) = rule.filter(|rule| growth > rule.step_bytes) {
            self.spill(&*rule.spill);
        }
        Ok(())
    }

    fn spill(&mut self, spill: &dyn Spill) {
        // A spill holds one block at a time, as leaves, as joined bytes and compressed.
        allocations::admit(3 * BLOCK_LEN_MAX as u64);
        for key in mem::take(&mut self.unspilled) {
            let Some(resident) = self.copy.get(&key).filter(|it| !it.is_stub()) else { continue };
            // On a full disk the values stay resident. Then they count as memory, and the leader
            // refuses further chunks.
            let Ok(spilled) = spill.spill(resident) else { break };
            if spilled.is_stub() {
                self.digests.note(&spilled, resident);
            }
            self.put(spilled);
        }
        self.resident_before = self.copy_bytes - self.cold_bytes;
    }

    /// Takes a record out of the copy, and returns it with this patch.
    fn patched(&mut self, patch: &mut Reader<'_>) -> Result<Record, Malformed> {
        let key = patch.bytes("key")?;
        let deadline = ByteForm::take(patch)?;
        // Without the old record no page is shared, so the patch changes them in place.
        let old = self.remove(key).map(Record::loaded);
        let old = old.and_then(|old| Some((old.version(), old.collection()?.to_owned())));
        let (version, mut collection) = old.ok_or(Malformed("key of a patch"))?;
        collection.patch(patch.rest())?;
        Ok(Record::of_collection(version, key, collection, deadline))
    }

    fn put(&mut self, record: Record) {
        self.copy_bytes += weight(&record);
        self.cold_bytes += record.cold_bytes() as u64;
        self.weight_discount += resident_discount(&record);
        if let Some(old) = self.copy.0.entry(slot_of(record.key())).or_default().put(record) {
            self.discount(&old);
        }
    }

    fn remove(&mut self, key: &[u8]) -> Option<Record> {
        let old = self.copy.0.get_mut(&slot_of(key))?.remove(key)?;
        self.discount(&old);
        Some(old)
    }

    fn discount(&mut self, old: &Record) {
        self.copy_bytes -= weight(old);
        self.cold_bytes -= old.cold_bytes() as u64;
        self.weight_discount -= resident_discount(old);
    }

    /// True unless a record has come in part.
    pub fn is_whole(&self) -> bool {
        self.reader.pending_len() == 0
    }

    /// The digest of the keys that exist at `time`, whatever their versions.
    pub fn digest(&self, time: UnixTime) -> u64 {
        self.copy.digest(time, &self.digests)
    }

    /// About its memory if nothing were spilled.
    pub fn memory(&self) -> u64 {
        self.copy_bytes + self.reader.pending_len() as u64
    }

    /// About the memory that it takes now, as these rules will count its records.
    pub fn resident_bytes(&self, rules: Rules) -> u64 {
        // Level 9 counts arriving hashes with their discount too.
        let rules = Rules { discounts_long_fields: true, ..rules };
        self.memory() - self.cold_bytes - self.weight_discount.at(rules)
    }

    /// Calls `put` with a stream that brings the same state to a program of this feature level.
    pub fn write_pieces<E>(
        &self,
        level: Level,
        mut put: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let nothing = SlotCopy::default();
        let time = UnixTime::default();
        let mut records = self.copy.changes_since(&nothing, time);
        records.extend(self.copy.tombstones_since(&nothing, time));
        // A restored group begins at the first level, but no length field holds more than 4 GiB.
        let len_min = if level.rules().has_key_files { PATCHED_LEN_MIN } else { u32::MAX as usize };
        let encode = |put: &mut dyn FnMut(&[u8])| {
            for record in &records {
                if record.encoded_len() >= len_min || record.is_partly_cold() {
                    encode_in_patches(record, PIECE_LEN, put);
                } else {
                    encode_record(record, put);
                }
            }
            self.reader.encode(put);
        };
        let last = pieces::in_parts(encode, PIECE_LEN, &mut put)?;
        if last.is_empty() { Ok(()) } else { put(&last) }
    }
}

/// The discount of a record, unless its cold bytes may include that.
fn resident_discount(record: &Record) -> Discount {
    if record.cold_bytes() > 0 { Discount::default() } else { record.weight_discount() }
}
