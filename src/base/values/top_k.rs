//! Top-k: the most frequent items of a stream, by HeavyKeeper (Gong, Yang and others, 2018).
//!
//! An item has one bucket in each row, with a fingerprint and a count. An item that finds another
//! one there decays its count, the less likely the higher that is. So rare items lose their buckets
//! and frequent ones keep them. A min-heap holds the `k` items with the highest estimates.
//!
//! The encoding is a header, the buckets row by row (fingerprint u32, count u32), and the heap:
//!
//! | field | |
//! |---|---|
//! | magic | `NSTK` |
//! | k u32, width u64, depth u64, decay f64 | the [`TopKOptions`] |
//! | additions u64 | the seed of the next decay |
//!
//! **The draws and the moves in the heap are a part of the format**: replicas of all versions must
//! agree on them.

mod heap;
mod keeper;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Reverse;

use heap::{COPIED_PER_SLOT, Heap};
pub use heap::{ITEM_BYTES, ITEM_LEN_MAX, SLOT_BYTES};
use keeper::Keeper;
pub use keeper::{DRAWS_MAX, K_MAX, TopKLayout, TopKOptions};

use super::sketch::{
    BadChunk, DUMP_CHUNK_LEN, HEADER_ITERATOR, ItemHash, Layout, Loadable, load_command,
    replay_chunk, table_memory,
};
use super::{CommandWords, PageSink, PageSource, ValueType};
use crate::codec::pieces::Pieces;
use crate::codec::{Malformed, StreamReader};

/// The levels of the largest heap: the most slots that one item changes.
pub const HEAP_LEVELS_MAX: usize = K_MAX.ilog2() as usize + 1;

/// The most bytes that a clone copies for one item in the heap.
pub const HEAP_COPIED_MAX: usize = HEAP_LEVELS_MAX * COPIED_PER_SLOT;

/// The slots of the heap in one chunk, which stays below a megabyte.
const CHUNK_SLOTS: usize = 8;

/// The shortest encoding of a free slot and of a taken one.
const FREE_SLOT_LEN: u64 = 4;
const TAKEN_SLOT_LEN: u64 = 8;

/// A top-k.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopK {
    keeper: Keeper,
    heap: Box<Heap>,
}

impl TopK {
    /// The options with which it was created.
    pub fn options(&self) -> TopKOptions {
        self.keeper.layout.options()
    }

    fn k(&self) -> usize {
        self.options().k as usize
    }

    /// Counts occurrences of an item of at most [`ITEM_LEN_MAX`] bytes. Returns the item that it
    /// has expelled from the leading ones.
    pub fn add(&mut self, item: &[u8], increment: u32) -> Option<Vec<u8>> {
        if increment == 0 {
            return None;
        }
        let hash = ItemHash::of(item);
        let count = self.keeper.occur(hash, increment);
        self.heap.offer(hash, item, count).map(|expelled| expelled.bytes.to_vec())
    }

    /// The occurrences of an item, or fewer. Only a collision of fingerprints gives more.
    pub fn estimate(&self, item: &[u8]) -> u32 {
        self.keeper.highest_count(ItemHash::of(item))
    }

    /// True if the item is one of the leading ones.
    pub fn is_leading(&self, item: &[u8]) -> bool {
        self.heap.position(ItemHash::of(item)).is_some()
    }

    /// The leading items with their counts, the most frequent first.
    pub fn leading(&self) -> Vec<(&[u8], u32)> {
        let mut items: Vec<_> = self.heap.items().collect();
        items.sort_by_key(|(_, count)| Reverse(*count));
        items
    }

    /// The iterator of the heap's first chunk. The iterators after the table's count slots.
    fn heap_iterator(&self) -> u64 {
        HEADER_ITERATOR + self.keeper.table.len() as u64 + 1
    }
}

impl Loadable for TopK {
    type Layout = TopKLayout;

    fn new(layout: TopKLayout) -> TopK {
        let heap = Box::new(Heap::new(layout.options().k as usize));
        TopK { keeper: Keeper::new(layout), heap }
    }

    fn load_chunk(&mut self, iterator: u64, chunk: &[u8]) -> Result<(), BadChunk> {
        let Some(first) = iterator.checked_sub(self.heap_iterator()) else {
            return self.keeper.load_chunk(iterator, chunk);
        };
        let first = usize::try_from(first).ok().filter(|first| *first < self.k());
        // A clone takes the slots, because an error must change nothing.
        let mut heap = self.heap.clone();
        heap.load(first.ok_or(BadChunk::Outside)?, CHUNK_SLOTS, &mut StreamReader::new(chunk))
            .map_err(|_| BadChunk::Malformed)?;
        self.heap = heap;
        Ok(())
    }

    fn growth_by_chunk(len: usize) -> u64 {
        (len + CHUNK_SLOTS * ITEM_BYTES) as u64
    }
}

impl ValueType for TopK {
    const NAME: &'static str = Keeper::NAME;
    const TAG: u8 = Keeper::TAG;
    const LEVEL: u8 = Keeper::LEVEL;
    const REWRITE_COMMANDS: &'static [&'static str] = Keeper::REWRITE_COMMANDS;

    fn encoded_len(&self) -> usize {
        self.keeper.encoded_len() + self.heap.encoded_len()
    }

    fn pieces(&self) -> Pieces<'_> {
        let slots = move |first| Cow::Owned(self.heap.encode(first, CHUNK_SLOTS));
        Box::new(self.keeper.pieces().chain((0..self.k()).step_by(CHUNK_SLOTS).map(slots)))
    }

    fn read(input: &mut StreamReader<'_>) -> Result<TopK, Malformed> {
        let keeper = Keeper::take(input)?;
        let k = keeper.layout.options().k as usize;
        let mut heap = Box::new(Heap::new(k));
        heap.load(0, k, input)?;
        Ok(TopK { keeper, heap })
    }

    fn show_pages(&self, sink: &mut dyn PageSink) {
        self.keeper.show_pages(sink);
        self.heap.show_pages(sink);
    }

    fn load_pages(source: &mut dyn PageSource) -> Result<TopK, Malformed> {
        let keeper = Keeper::load_pages(source)?;
        let heap = Box::new(Heap::load_pages(source, keeper.layout.options().k as usize)?);
        Ok(TopK { keeper, heap })
    }

    fn digest(&self) -> u64 {
        self.keeper.digest().wrapping_add(self.heap.digest())
    }

    fn memory(&self) -> usize {
        self.keeper.memory() + self.heap.items_memory()
    }

    fn memory_bound(encoded_len: u64) -> u64 {
        let slots = |slot_len: u64| (encoded_len / slot_len).min(K_MAX.into());
        let heap =
            slots(FREE_SLOT_LEN) * SLOT_BYTES as u64 + slots(TAKEN_SLOT_LEN) * ITEM_BYTES as u64;
        table_memory(encoded_len) + heap
    }

    fn count(&self) -> usize {
        self.keeper.count()
    }

    fn copied_per_element(&self) -> usize {
        self.keeper.copied_per_element() + HEAP_COPIED_MAX
    }

    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        let keeper_commands = 1 + self.keeper.layout.table_len().div_ceil(DUMP_CHUNK_LEN);
        let firsts = (0..self.k()).step_by(CHUNK_SLOTS).skip(from.saturating_sub(keeper_commands));
        self.keeper.rewrite(key, from).chain(firsts.map(move |first| {
            let chunk = self.heap.encode(first, CHUNK_SLOTS);
            load_command::<TopKLayout>(key, self.heap_iterator() + first as u64, chunk)
        }))
    }

    fn replay(built: Option<TopK>, command: &[Vec<u8>]) -> Result<TopK, Malformed> {
        replay_chunk(built, command)
    }
}
