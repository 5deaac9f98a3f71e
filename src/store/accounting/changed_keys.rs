//! The keys that have changed since a snapshot, so that the next one can write only those.
//!
//! The accounting notes them where it updates the digest. So no write can miss this list and leave
//! the digest right. The list holds names, because a clone of a record would end its edits in
//! place. It is dropped if it grows too long, or if the process has no memory for it. The next
//! snapshot then writes all records.

use std::sync::Arc;

use nodesync_base::codec::{Reader, put_bytes};
use nodesync_base::types::{Database, Record, SnapshotMeta, Version, WorkingMemory};

use crate::optional_memory;
use crate::records::slot::slot_of;

/// The names may take the memory of the data divided by this, within the following bounds. As a
/// rule they stay far below, because they are shorter than the log since the snapshot. So if they
/// do overflow, the complete snapshot is at most a few times as long as that log.
const MEMORY_PART: u64 = 4;
const NAMES_LEN_MIN: u64 = 1 << 20;
const NAMES_LEN_MAX: u64 = 1 << 30;

/// The keys that were written or removed since a snapshot.
#[derive(Clone, Debug)]
pub struct ChangedKeys {
    /// That snapshot.
    pub since: SnapshotMeta,
    /// The databases that were flushed since. The keys that they had are not listed.
    pub flushed: Vec<Database>,
    /// No record of that snapshot has a later version.
    latest: Version,
    /// Each name behind its length u32. A name may be repeated.
    names: Vec<u8>,
    names_len_max: usize,
    memory: Arc<WorkingMemory>,
}

/// A name in [`ChangedKeys`].
#[derive(Clone, Copy, Debug)]
pub struct ChangedKey {
    /// Its slot, counted through all databases.
    pub slot: u32,
    offset: u32,
}

impl ChangedKeys {
    pub(crate) fn new(
        since: SnapshotMeta,
        latest: Version,
        data_bytes: u64,
        memory: &Arc<WorkingMemory>,
    ) -> ChangedKeys {
        let memory = Arc::clone(memory);
        let names_len_max = (data_bytes / MEMORY_PART).clamp(NAMES_LEN_MIN, NAMES_LEN_MAX) as usize;
        ChangedKeys { since, flushed: Vec::new(), latest, names: Vec::new(), names_len_max, memory }
    }

    /// True if the record was written after the snapshot, so that its key is listed. An older
    /// version proves nothing: an expiry keeps the version, and a merge may bring an old one.
    #[inline]
    pub(crate) fn has_listed(&self, record: &Record) -> bool {
        record.version() > self.latest
    }

    /// Lists a key. False if the list is full.
    pub(crate) fn try_push(&mut self, key: &[u8]) -> bool {
        let len = self.names.len() + size_of::<u32>() + key.len();
        if len > self.names.capacity() && !self.try_grow(len) {
            return false;
        }
        self.push(key);
        true
    }

    #[cold]
    fn try_grow(&mut self, len: usize) -> bool {
        let capacity = (2 * len).min(self.names_len_max);
        len <= capacity && optional_memory::try_grow(&mut self.names, capacity, &self.memory)
    }

    /// Reserves the memory for this many further names with this total length, beside the `needed`
    /// bytes of their command. False if the list cannot hold them.
    pub(crate) fn try_reserve(&mut self, count: usize, names_len: usize, needed: usize) -> bool {
        let added = count * size_of::<u32>() + names_len;
        let len = self.names.len() + added;
        let fits = len <= self.names.capacity()
            || len <= self.names_len_max && optional_memory::try_take(&self.memory, len, needed);
        if fits {
            self.names.reserve_exact(added);
        }
        fits
    }

    /// Lists a key that must be written again although it has not changed.
    pub fn push(&mut self, key: &[u8]) {
        put_bytes(&mut self.names, key);
    }

    /// Each key once, in the order of slots and names.
    pub fn sorted(&self) -> Vec<ChangedKey> {
        let mut keys = Vec::new();
        let mut offset = 0;
        let end = u32::try_from(self.names.len()).expect("the list is bounded");
        while offset < end {
            let name = self.name(ChangedKey { slot: 0, offset });
            keys.push(ChangedKey { slot: slot_of(name) as u32, offset });
            offset += (size_of::<u32>() + name.len()) as u32;
        }
        let order = |a: &ChangedKey, b: &ChangedKey| {
            a.slot.cmp(&b.slot).then_with(|| self.name(*a).cmp(self.name(*b)))
        };
        keys.sort_unstable_by(order);
        keys.dedup_by(|a, b| order(a, b).is_eq());
        keys
    }

    /// The stored name of a key.
    pub fn name(&self, key: ChangedKey) -> &[u8] {
        let name = Reader::new(&self.names[key.offset as usize..]).bytes("key");
        name.expect("a name begins at each offset")
    }
}
