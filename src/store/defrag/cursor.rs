//! A walk that shows all allocations of the slots and of the indexes to a [`Placement`].

use std::ops::AddAssign;

use nodesync_base::types::Record;
use nodesync_base::values::{PathCopy, Placement, Relocation};

use crate::accounting::tombstones::Tombstones;
use crate::indexes::{DocumentMoves, Indexes};
use crate::records::map::Map;
use crate::records::slot::slots_of;
use crate::records::slots::Slots;
use crate::writer::Writer;

/// The position of a walk. Writes between its steps may make it miss a record, or see one twice.
#[derive(Clone, Debug, Default)]
pub struct DefragCursor {
    slot: usize,
    /// The bucket in the slot's table.
    bucket: usize,
    /// The entry in that bucket's value.
    entry: usize,
    /// The number of the index, once the walk has passed the last slot.
    index: Option<usize>,
    /// The way to the next part of an indexed document, or of that index.
    path: Vec<usize>,
}

/// The work of walks, as Redis counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragCounts {
    /// The allocations that have moved.
    pub hits: u64,
    /// Those that have stayed.
    pub misses: u64,
    /// The keys of which something has moved. A large value counts in each of its steps.
    pub key_hits: u64,
    /// The other keys.
    pub key_misses: u64,
}

impl AddAssign for DefragCounts {
    fn add_assign(&mut self, other: DefragCounts) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.key_hits += other.key_hits;
        self.key_misses += other.key_misses;
    }
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragStep {
    /// The cursor has advanced.
    Advanced,
    /// A snapshot or a reader shares the slot. Try again later, or [skip](DefragCursor::skip_slot).
    Shared,
    /// An index is in use, or has yet to take the documents that have moved. Try again later.
    Busy,
    /// The walk has passed the last index.
    Ended,
}

impl DefragCursor {
    /// The slot of the next step; `None` after the last one.
    pub fn next_slot(&self, slots: &Slots) -> Option<usize> {
        if self.index.is_some() {
            return None;
        }
        let ranges = slots.databases().map(slots_of).filter(|range| range.end > self.slot);
        ranges.flat_map(|range| slots.occupied_from(range.start.max(self.slot))).next()
    }

    /// Goes on behind the slot of the latest step.
    pub fn skip_slot(&mut self) {
        *self = DefragCursor { slot: self.slot + 1, ..DefragCursor::default() };
    }

    fn walk_table(
        &mut self,
        map: &mut Map,
        tombstones: &mut Tombstones,
        documents: &mut DocumentMoves,
        relocation: &mut Relocation<'_>,
        counts: &mut DefragCounts,
    ) {
        if (self.bucket, self.entry) == (0, 0) && self.path.is_empty() {
            map.relocate_table(relocation);
        }
        while self.bucket < map.buckets() {
            let (moved, record) = (relocation.moved, map.bucket_mut(self.bucket));
            let is_key = record.as_deref().is_some_and(Record::has_value);
            let is_document = record.as_deref().is_some_and(|it| documents.covers(it));
            // A write may have brought another record to this bucket since the latest step.
            if is_document {
                self.entry = 0;
            } else {
                self.path.clear();
            }
            let stopped_at = relocation.value(self.entry, |relocation| match record {
                Some(record) if is_document => {
                    relocate_document(record, &mut self.path, documents, relocation);
                }
                Some(record) if is_key => record.relocate(relocation),
                Some(tombstone) => relocate_tombstone(tombstone, tombstones, relocation),
                None => {}
            });
            counts.key_hits += u64::from(is_key && relocation.moved > moved);
            counts.key_misses += u64::from(is_key && relocation.moved == moved);
            self.bucket += usize::from(stopped_at.is_none() && self.path.is_empty());
            self.entry = stopped_at.unwrap_or(0);
            if relocation.is_spent() {
                return;
            }
        }
        self.skip_slot();
    }

    fn walk_index(&mut self, indexes: &Indexes, relocation: &mut Relocation<'_>) -> DefragStep {
        if self.index.is_none() {
            self.path.clear();
        }
        let number = self.index.get_or_insert(0);
        match indexes.relocate(*number, &mut self.path, relocation) {
            Some(true) => *number += usize::from(self.path.is_empty()),
            Some(false) => return DefragStep::Busy,
            None => return DefragStep::Ended,
        }
        DefragStep::Advanced
    }
}

fn relocate_document(
    record: &mut Record,
    path: &mut Vec<usize>,
    documents: &mut DocumentMoves,
    relocation: &mut Relocation<'_>,
) {
    let former_bytes = relocation.moved_bytes;
    if let Some(copy) = PathCopy::step(relocation, path, |walk| record.relocated_document(walk)) {
        documents.note(copy.clone(), relocation.moved_bytes - former_bytes);
        *record = copy;
    }
}

fn relocate_tombstone(
    tombstone: &mut Record,
    tombstones: &mut Tombstones,
    relocation: &mut Relocation<'_>,
) {
    if relocation.should_move(tombstone.allocation()) {
        // The order of age shares the record, and would keep the old one.
        tombstones.remove(tombstone);
        tombstone.reallocate(relocation);
        tombstones.insert(tombstone);
    }
}

impl Writer {
    /// Takes one step of a walk, between two entries. It locks one slot or one index, and looks at
    /// some hundred allocations or copies about 64 KB.
    pub fn defrag_step(
        &mut self,
        cursor: &mut DefragCursor,
        placement: &mut dyn Placement,
        counts: &mut DefragCounts,
    ) -> DefragStep {
        let mut relocation = Relocation::new(placement);
        let step = match cursor.next_slot(&self.store.slots) {
            Some(number) => self.defrag_slot(number, cursor, &mut relocation, counts),
            None => cursor.walk_index(&self.store.indexes, &mut relocation),
        };
        counts.hits += relocation.moved;
        counts.misses += relocation.seen.saturating_sub(relocation.moved);
        step
    }

    fn defrag_slot(
        &mut self,
        number: usize,
        cursor: &mut DefragCursor,
        relocation: &mut Relocation<'_>,
        counts: &mut DefragCounts,
    ) -> DefragStep {
        if number != cursor.slot {
            *cursor = DefragCursor { slot: number, ..DefragCursor::default() };
        }
        let Some(mut documents) = self.store.indexes.begin_moves() else { return DefragStep::Busy };
        let mut slot = self.store.slots[number].write();
        let Some(map) = slot.base.unshared_map() else { return DefragStep::Shared };
        cursor.walk_table(map, &mut self.accounting.tombstones, &mut documents, relocation, counts);
        drop(slot);
        self.store.indexes.end_moves(documents);
        DefragStep::Advanced
    }
}
