//! A walk that shows all allocations of the slots to a [`Placement`].

use std::ops::AddAssign;

use nodesync_base::types::Record;
use nodesync_base::values::{Placement, Relocation};

use crate::accounting::tombstones::Tombstones;
use crate::records::map::Map;
use crate::records::slot::slots_of;
use crate::records::slots::Slots;
use crate::writer::Writer;

/// The position of a walk. Writes between its steps may make it miss a record, or see one twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefragCursor {
    slot: usize,
    /// The bucket in the slot's table.
    bucket: usize,
    /// The entry in that bucket's value.
    entry: usize,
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
    /// The walk has passed the last slot.
    Ended,
}

impl DefragCursor {
    /// The slot of the next step; `None` at the end.
    pub fn next_slot(&self, slots: &Slots) -> Option<usize> {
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
        relocation: &mut Relocation<'_>,
        counts: &mut DefragCounts,
    ) {
        if (self.bucket, self.entry) == (0, 0) {
            map.relocate_table(relocation);
        }
        while self.bucket < map.buckets() {
            let (moved, record) = (relocation.moved, map.bucket_mut(self.bucket));
            let is_key = record.as_deref().is_some_and(Record::has_value);
            let stopped_at = relocation.value(self.entry, |relocation| match record {
                Some(record) if is_key => record.relocate(relocation),
                Some(tombstone) => relocate_tombstone(tombstone, tombstones, relocation),
                None => {}
            });
            counts.key_hits += u64::from(is_key && relocation.moved > moved);
            counts.key_misses += u64::from(is_key && relocation.moved == moved);
            self.bucket += usize::from(stopped_at.is_none());
            self.entry = stopped_at.unwrap_or(0);
            if relocation.is_spent() {
                return;
            }
        }
        self.skip_slot();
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
    /// Takes one step of a walk, between two entries. It locks one slot, and looks at some hundred
    /// allocations or copies about 64 KB.
    pub fn defrag_step(
        &mut self,
        cursor: &mut DefragCursor,
        placement: &mut dyn Placement,
        counts: &mut DefragCounts,
    ) -> DefragStep {
        let Some(number) = cursor.next_slot(&self.store.slots) else { return DefragStep::Ended };
        if number != cursor.slot {
            *cursor = DefragCursor { slot: number, ..DefragCursor::default() };
        }
        let mut slot = self.store.slots[number].write();
        let Some(map) = slot.base.unshared_map() else { return DefragStep::Shared };
        let mut relocation = Relocation::new(placement);
        cursor.walk_table(map, &mut self.accounting.tombstones, &mut relocation, counts);
        counts.hits += relocation.moved;
        counts.misses += relocation.seen.saturating_sub(relocation.moved);
        DefragStep::Advanced
    }
}
