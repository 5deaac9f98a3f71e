//! The records of a slot in two maps, by position. One hash tag may put all keys into one slot, so
//! a job must be able to begin anywhere in a slot, and to go on where it has stopped.
//!
//! The positions are the buckets of the older map, and then those of the newer one. A record keeps
//! its position until a table is resized, or the newer map is folded into the older one.

use std::ops::Range;

use nodesync_base::types::Record;

use super::map::Map;

/// A map, and the records that replace those of the same keys in it.
#[derive(Clone, Copy)]
pub(crate) struct Layers<'a> {
    older: &'a Map,
    newer: Option<&'a Map>,
}

impl<'a> Layers<'a> {
    pub fn new(older: &'a Map, newer: Option<&'a Map>) -> Layers<'a> {
        Layers { older, newer: newer.filter(|newer| !newer.is_empty()) }
    }

    /// The number of positions.
    pub fn positions(self) -> usize {
        self.older.buckets() + self.newer.map_or(0, Map::buckets)
    }

    /// The present records at these positions, each with its position.
    pub fn range(self, positions: Range<usize>) -> impl Iterator<Item = (usize, &'a Record)> {
        let Layers { older, newer } = self;
        let offset = older.buckets();
        let in_newer = positions.start.saturating_sub(offset)..positions.end.saturating_sub(offset);
        // The key of a stub costs another cache miss, so it is read only for a newer map.
        let is_replaced = move |it: &Record| newer.is_some_and(|newer| newer.contains(it.key()));
        let kept = older.in_buckets(positions).filter(move |(_, record)| !is_replaced(record));
        let added = newer.into_iter().flat_map(move |newer| newer.in_buckets(in_newer.clone()));
        kept.chain(added.map(move |(bucket, record)| (offset + bucket, record)))
    }

    /// All present records, from a position that `random` chooses.
    pub fn starting_anywhere(self, random: u64) -> impl Iterator<Item = &'a Record> {
        let end = self.positions();
        let first = (random % end.max(1) as u64) as usize;
        self.range(first..end).chain(self.range(0..first)).map(|(_, record)| record)
    }
}
