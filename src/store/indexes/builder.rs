//! Brings the changes of a backlog into an index, in turns of about a millisecond.

use std::mem;
use std::sync::Arc;

use super::backlog::{Backlog, LogPosition, remove_slots};
use crate::search::{Definition, Index, IndexFailure};
use crate::store::base::Base;
use crate::store::map::Map;
use crate::store::slot::slot_number;
use crate::types::Record;
use crate::types::groups::SlotSet;

/// A turn ends after records of this many bytes, …
const TURN_BYTES: usize = 128 << 10;

/// … where each record counts this much more.
const RECORD_BYTES: usize = 512;

/// An index with all changes up to the end of an entry. Later changes leave it alone.
#[derive(Clone)]
pub struct IndexVersion {
    /// The index.
    pub index: Arc<Index>,
    /// The entry.
    pub position: LogPosition,
}

/// Why there is no version of an index that is recent enough.
#[derive(Clone, Debug, PartialEq)]
pub enum Lag {
    /// The index reads existing keys, and has this fraction of them.
    Building(f64),
    /// It lacks recent writes.
    Behind,
    /// The indexes take all the memory that they may.
    OutOfMemory,
    /// The index has failed at this node.
    Failed(IndexFailure),
}

/// An index, and the changes that it is about to get.
pub(super) struct Builder {
    /// It reaches `position` once all records below are in it. They go in in this order.
    index: Arc<Index>,
    position: LogPosition,
    reading: Vec<Record>,
    unread: Vec<(u16, Base)>,
    changed: Map,
    /// The most slots that were unread during this build; 0 if there is no build.
    slots_to_read: usize,
    /// True if a query has missed a version since the latest one was complete.
    is_awaited: bool,
    /// That version. Under steady writes the next turn begins before such a query returns.
    kept: Option<IndexVersion>,
}

impl Builder {
    /// The builder of an index that has no version yet.
    pub fn new(definition: Arc<Definition>) -> Builder {
        Builder {
            index: Arc::new(Index::new(definition)),
            position: LogPosition::default(),
            reading: Vec::new(),
            unread: Vec::new(),
            changed: Map::default(),
            slots_to_read: 0,
            is_awaited: false,
            kept: None,
        }
    }

    /// The index as it is, which may be in the middle of an entry or of a build.
    pub fn current(&self) -> IndexVersion {
        IndexVersion { index: Arc::clone(&self.index), position: self.position.clone() }
    }

    /// The memory of all records at its position.
    pub fn data_bytes(&self) -> u64 {
        self.position.data_bytes
    }

    /// The last entry of its position.
    pub fn applied(&self) -> u64 {
        self.position.applied
    }

    pub fn memory(&self) -> usize {
        self.index.memory()
    }

    /// True if the index has reached its position.
    pub fn is_complete(&self) -> bool {
        let has_all = self.reading.is_empty() && self.unread.is_empty() && self.changed.is_empty();
        has_all && !self.index.is_due(self.position.time)
    }

    /// A complete version that has reached `wanted`.
    pub fn version(&self, wanted: &LogPosition) -> Option<IndexVersion> {
        // A new builder is complete too, but has not taken its first backlog.
        if self.is_complete() && self.position.applied > 0 && self.position.has_reached(wanted) {
            return Some(self.current());
        }
        self.kept.clone().filter(|kept| kept.position.has_reached(wanted))
    }

    /// Notes that a query will ask again. Returns the reason.
    pub fn note_miss(&mut self) -> Lag {
        self.is_awaited = true;
        match self.slots_to_read {
            0 => Lag::Behind,
            // The last slot may have all keys, so a build never shows as done.
            all => Lag::Building(((all - self.unread.len()) as f64 / all as f64).min(0.99)),
        }
    }

    /// Takes the changes up to `position`.
    pub fn take(&mut self, backlog: Backlog, position: LogPosition) {
        for reload in backlog.reloads {
            self.drop_slots(&reload.slots);
            self.unread.extend(reload.bases.iter().cloned());
            self.slots_to_read = self.slots_to_read.max(self.unread.len());
        }
        if self.changed.is_empty() {
            self.changed = backlog.changed;
        } else {
            backlog.changed.into_records().for_each(|record| _ = self.changed.put(record));
        }
        self.position = position;
    }

    fn drop_slots(&mut self, slots: &SlotSet) {
        self.reading.retain(|record| !slots.get(slot_number(record.key())));
        self.unread.retain(|(slot, _)| !slots.get(*slot));
        remove_slots(&mut self.changed, slots);
        if *slots == SlotSet::new(true) {
            self.index = Arc::new(Index::new(Arc::clone(self.index.definition())));
            self.slots_to_read = 0;
        } else {
            slots.ranges().for_each(|range| Arc::make_mut(&mut self.index).drop_slots(range));
        }
    }

    /// Removes the documents of keys that have changed. That frees memory while no document may be
    /// added.
    pub fn remove(&mut self, changed: &Map) {
        for record in changed.iter() {
            let tombstone = Record::new(record.version(), record.key(), None);
            Arc::make_mut(&mut self.index).put(tombstone, self.position.time);
        }
    }

    /// Works for one turn. With `may_grow` false it stops before the first document.
    /// A turn that `is_short` takes one document.
    pub fn work(&mut self, may_grow: bool, is_short: bool) {
        let (time, mut bytes) = (self.position.time, 0);
        while bytes < if is_short { RECORD_BYTES } else { TURN_BYTES } {
            if let Some(record) = self.reading.pop() {
                // A later record of its key follows. This one may be what has not fitted.
                if self.changed.contains(record.key()) {
                    continue;
                }
                if record.has_value() && !may_grow {
                    return self.reading.push(record);
                }
                bytes += record.value_weight() + RECORD_BYTES;
                Arc::make_mut(&mut self.index).put(record, time);
            } else if let Some((_, base)) = self.unread.pop() {
                let records = base.iter().inspect(|_| bytes += RECORD_BYTES / 16);
                let definition = self.index.definition();
                let is_covered = |it: &&Record| it.has_value() && definition.covers(it.key());
                self.reading.extend(records.filter(is_covered).cloned());
            } else if !self.changed.is_empty() {
                self.reading.extend(mem::take(&mut self.changed).into_records());
                // The simulator must repeat its runs, whatever the order of a hash table.
                if is_short {
                    self.reading.sort_unstable_by(|one, other| one.key().cmp(other.key()));
                }
            } else if self.index.is_due(time) {
                let weight = Arc::make_mut(&mut self.index).advance(time);
                bytes += weight.unwrap_or(0) + RECORD_BYTES;
            } else {
                return self.finish();
            }
        }
    }

    fn finish(&mut self) {
        (self.reading, self.unread, self.slots_to_read) = (Vec::new(), Vec::new(), 0);
        self.kept = mem::take(&mut self.is_awaited).then(|| self.current());
    }

    /// Call it once the index is complete and has no backlog. Returns true if there is work that no
    /// query waits for.
    pub fn rest(&mut self) -> bool {
        // Every query may have the index as it is.
        self.kept = None;
        self.index.has_work()
    }

    /// Does a step of that work.
    pub fn work_in_background(&mut self) {
        Arc::make_mut(&mut self.index).work();
    }
}
