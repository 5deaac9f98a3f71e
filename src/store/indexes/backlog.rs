//! The changes that an index does not have yet.

use std::sync::Arc;

use nodesync_base::types::groups::{Layout, SlotSet};
use nodesync_base::types::{Index, Record, UnixTime};

use crate::records::base::Base;
use crate::records::map::Map;
use crate::records::slot::slot_number;

/// The state of the store after an entry, as far as a query depends on it.
#[derive(Clone, Debug, Default)]
pub struct LogPosition {
    /// The index of the entry.
    pub applied: Index,
    /// The [revision](crate::SharedLocks::revision) of the locks. A transaction unlocks its
    /// keys in the middle of an entry, so `applied` alone does not tell if its writes are included.
    pub locks_revision: u64,
    /// True if the store has only a part of a source's full copy.
    pub is_copying: bool,
    /// The [memory](crate::Stats::memory) of all records.
    pub data_bytes: u64,
    /// The time of the log.
    pub time: UnixTime,
    /// `None` while the cluster has one group.
    pub layout: Option<Arc<Layout>>,
}

impl LogPosition {
    /// True if it includes all that `wanted` does.
    pub fn has_reached(&self, wanted: &LogPosition) -> bool {
        self.applied >= wanted.applied && self.locks_revision >= wanted.locks_revision
    }
}

/// Slots whose documents are replaced as a whole.
#[derive(Debug)]
pub(super) struct Reload {
    pub slots: SlotSet,
    /// Shares of those among them that have records.
    pub bases: Vec<(u16, Base)>,
    /// The size of all records at that time.
    pub data_bytes: u64,
}

/// The changes since the builder has last taken them.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// In order, and before all of `changed`.
    pub reloads: Vec<Arc<Reload>>,
    /// The latest record of each key that was written, a tombstone too.
    pub changed: Map,
    /// The latest crossing among these changes, or 0: see `IndexVersion::crossed_at`.
    pub crossed_at: Index,
    /// At least the weight of the values in `changed`.
    changed_bytes: u64,
    /// The bytes by which the entries with these changes have enlarged the data.
    pub data_growth: u64,
    /// Each turn takes these, also one that leaves the rest.
    pub moves: Moves,
}

/// The records that defragmentation has moved, of keys that have no change in the backlog.
#[derive(Debug, Default)]
pub(super) struct Moves {
    pub records: Map,
    /// The memory of their originals, which the index still keeps.
    pub bytes: usize,
}

impl Backlog {
    /// The backlog of a new index.
    pub fn of_reloads(reloads: Vec<Arc<Reload>>, crossed_at: Index) -> Backlog {
        Backlog { reloads, crossed_at, ..Backlog::default() }
    }

    /// Adds the latest record of a key.
    pub fn put(&mut self, record: Record) {
        if !self.moves.records.is_empty() {
            self.moves.records.remove(record.key());
        }
        self.changed_bytes += record.value_weight() as u64;
        let replaced = self.changed.put(record).map_or(0, |it| it.value_weight() as u64);
        self.changed_bytes = self.changed_bytes.saturating_sub(replaced);
    }

    /// Adds the copy of a key's latest record, of which this many bytes have moved.
    pub fn put_moved(&mut self, record: Record, bytes: usize) {
        if self.changed.contains(record.key()) {
            self.changed.put(record);
        } else {
            self.moves.records.put(record);
            self.moves.bytes += bytes;
        }
    }

    /// About the bytes by which it enlarges the documents of its index. Each figure alone is too
    /// high: for a short change of a long document, or for an entry that writes other keys too.
    pub fn added_bytes(&self) -> u64 {
        self.changed_bytes.min(self.data_growth)
    }

    pub fn is_empty(&self) -> bool {
        self.reloads.is_empty() && self.changed.is_empty()
    }

    /// Adds a reload, which supersedes the earlier writes to its slots.
    pub fn reload(&mut self, reload: Arc<Reload>) {
        remove_slots(&mut self.changed, &reload.slots);
        remove_slots(&mut self.moves.records, &reload.slots);
        self.reloads.push(reload);
    }
}

/// Removes the records of some slots.
pub(super) fn remove_slots(records: &mut Map, slots: &SlotSet) {
    if !records.is_empty() {
        records.remove_if(|record| slots.get(slot_number(record.key())));
    }
}
