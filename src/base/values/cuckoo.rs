//! Cuckoo filters (Fan, Andersen, Kaminsky and Mitzenmacher, 2014), which can delete items.
//!
//! An item has a fingerprint of one byte, which stands in one of two buckets. A look-up compares it
//! with their slots, so a full sub-filter has an error rate of about `2 * bucket_size / 255`. If an
//! item finds no slot, the filter gets another sub-filter.
//!
//! The paper frees a slot by random evictions. Here a breadth-first search finds the shortest chain
//! of moves (Li, Andersen, Kaminsky and Freedman, 2014). It needs no chance, copies fewer shared
//! pages, and changes nothing if it fails.
//!
//! The encoding is a header and then the slots of all sub-filters, 0 for a free one:
//!
//! | field | |
//! |---|---|
//! | magic | `NSCF` |
//! | capacity u64, bucket size u8, max iterations u16, expansion u16 | the [`CuckooOptions`] |
//! | sub-filters u8, items u64, deleted u64 | the figures of CF.INFO |
//!
//! **The choice of a slot is a part of the format**: replicas of all versions must agree on it.

mod layout;
#[cfg(test)]
mod tests;

use std::ops::Range;

use layout::SubFilter;
pub use layout::{
    CuckooLayout, CuckooOptions, EXPANSION_MAX, FILTERS_MAX, MOVES_MAX, SEARCHED_MAX,
};

use super::sketch::{ItemHash, Layout, Sketch, below};
use super::steps;
use crate::rng::mix;

/// The most fingerprints that one compaction moves. That bounds its time.
pub const COMPACTED_MAX: usize = 1 << 16;

const FREE: u8 = 0;

/// A cuckoo filter.
pub type Cuckoo = Sketch<CuckooLayout>;

/// A fingerprint with one of its buckets. Each sub-filter uses as many low bits of `index` as it
/// needs, so items that collide in a large sub-filter also collide in all smaller ones.
#[derive(Clone, Copy)]
struct Probe {
    fingerprint: u8,
    index: usize,
}

impl Probe {
    fn of(item: &[u8]) -> Probe {
        let ItemHash(hash) = ItemHash::of(item);
        Probe { fingerprint: 1 + below((hash >> 64) as u64, 255) as u8, index: hash as usize }
    }

    /// The index of its other bucket, which follows from the fingerprint alone.
    fn other_index(self) -> usize {
        // The offset is odd, so that the two buckets differ in a sub-filter of any size.
        self.index ^ (mix(self.fingerprint.into()) as usize | 1)
    }

    fn buckets(self, filter: SubFilter) -> [Range<usize>; 2] {
        [self.index, self.other_index()].map(|index| filter.bucket(index))
    }
}

/// A full bucket that the search has reached.
#[derive(Clone, Copy)]
struct Reached {
    index: usize,
    /// The number of the earlier bucket, and its slot whose fingerprint could move here. `None` for
    /// the buckets of the new item.
    from: Option<(usize, usize)>,
    /// The moves that lead here.
    moves: u16,
}

impl Cuckoo {
    /// The slots of a bucket that hold this byte.
    fn slots_with(&self, byte: u8, mut bucket: Range<usize>) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            self.table.find(byte, bucket.clone()).inspect(|slot| bucket.start = slot + 1)
        })
    }

    /// The first slot with this byte in an item's buckets, from the last of `filters` to the first.
    fn find(&self, byte: u8, probe: Probe, filters: &[SubFilter]) -> Option<usize> {
        filters.iter().rev().find_map(|filter| {
            probe.buckets(*filter).into_iter().find_map(|bucket| self.table.find(byte, bucket))
        })
    }

    fn first_copy(&self, item: &[u8]) -> Option<usize> {
        let probe = Probe::of(item);
        self.find(probe.fingerprint, probe, &self.layout.filters)
    }

    /// False if the item is certainly not there.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.first_copy(item).is_some()
    }

    /// How often the item is there, or more.
    pub fn occurrences(&self, item: &[u8]) -> usize {
        let probe = Probe::of(item);
        let buckets = self.layout.filters.iter().flat_map(|filter| probe.buckets(*filter));
        buckets.map(|bucket| self.slots_with(probe.fingerprint, bucket).count()).sum()
    }

    /// Adds an item, also if it is there already. False if the filter is full and cannot grow: then
    /// nothing changes.
    pub fn add(&mut self, item: &[u8]) -> bool {
        let probe = Probe::of(item);
        if !self.place(probe, self.layout.filters.len()) {
            if !self.layout.expand() {
                return false;
            }
            self.table.resize(self.layout.table_len());
            self.table.set(self.layout.last().bucket(probe.index).start, &[probe.fingerprint]);
        }
        self.layout.items = self.layout.items.saturating_add(1);
        true
    }

    /// Puts a fingerprint into one of the first `filter_count` sub-filters, if it finds a slot.
    fn place(&mut self, probe: Probe, filter_count: usize) -> bool {
        let filters = &self.layout.filters[..filter_count];
        let (free, last) = (self.find(FREE, probe, filters), filters[filter_count - 1]);
        // The earlier sub-filters were full once, so only the last one is worth a search.
        let slot = free.or_else(|| self.free_slot(probe, last));
        slot.inspect(|slot| self.table.set(*slot, &[probe.fingerprint])).is_some()
    }

    /// Moves fingerprints to their other buckets, until a slot in the full buckets of `probe` may
    /// be overwritten. Returns that slot.
    fn free_slot(&mut self, probe: Probe, filter: SubFilter) -> Option<usize> {
        // In a small filter one pass costs less than a search, which meets each bucket many times.
        if filter.buckets <= SEARCHED_MAX {
            self.table.find(FREE, filter.slots())?;
        }
        let own = [probe.index, probe.other_index()];
        let mut reached = Vec::from(own.map(|index| Reached { index, from: None, moves: 0 }));
        let mut number = 0;
        while let Some(&Reached { index, moves, .. }) = reached.get(number)
            && moves < self.layout.options.max_iterations
            && reached.len() < SEARCHED_MAX
        {
            for slot in filter.bucket(index).take(SEARCHED_MAX - reached.len()) {
                let [fingerprint] = self.table.get(slot);
                let index = Probe { fingerprint, index }.other_index();
                let from = Some((number, slot));
                if let Some(free) = self.table.find(FREE, filter.bucket(index)) {
                    return Some(self.shift(free, from, &reached));
                }
                reached.push(Reached { index, from, moves: moves + 1 });
            }
            number += 1;
        }
        None
    }

    /// Makes the moves of a chain, from its end at the slot `free` back. Returns its first slot.
    fn shift(
        &mut self,
        mut free: usize,
        mut from: Option<(usize, usize)>,
        reached: &[Reached],
    ) -> usize {
        // A shortest chain has no bucket twice, so no move disturbs a later one.
        while let Some((number, slot)) = from {
            self.table.set(free, &self.table.get::<1>(slot));
            (free, from) = (slot, reached[number].from);
        }
        free
    }

    /// Deletes one copy of an item. False if there is none.
    pub fn delete(&mut self, item: &[u8]) -> bool {
        // The largest sub-filter comes first. If the fingerprint there is another item's, then that
        // item collides with this one in the smaller sub-filters too, and keeps this one's copy.
        let Some(slot) = self.first_copy(item) else { return false };
        self.table.set(slot, &[FREE]);
        self.layout.items = self.layout.items.saturating_sub(1);
        self.layout.deleted = self.layout.deleted.saturating_add(1);
        true
    }

    /// Moves up to [`COMPACTED_MAX`] fingerprints from the last sub-filters to earlier ones, and
    /// drops the sub-filters that it has emptied. Returns the number of moved fingerprints.
    pub fn compact(&mut self) -> usize {
        self.layout.deleted = 0;
        let mut moved = 0;
        while let earlier @ 1.. = self.layout.filters.len() - 1 {
            let last = self.layout.last();
            let mut rest = last.slots();
            while let Some(slot) = self.first_taken(rest.clone()) {
                let [fingerprint] = self.table.get(slot);
                let probe = Probe { fingerprint, index: (slot - last.start) / last.bucket_size };
                if moved == COMPACTED_MAX || !self.place(probe, earlier) {
                    return moved;
                }
                self.table.set(slot, &[FREE]);
                (moved, rest.start) = (moved + 1, slot + 1);
            }
            self.layout.filters.pop();
            self.table.resize(last.start);
        }
        moved
    }

    /// The first of these slots that is not free.
    fn first_taken(&self, mut slots: Range<usize>) -> Option<usize> {
        while !slots.is_empty() {
            let piece = self.table.piece(slots.start);
            let free = piece.iter().take_while(|byte| **byte == FREE).count();
            steps::count_bytes(free);
            slots.start += free;
            if free < piece.len() {
                break;
            }
        }
        slots.next()
    }
}
