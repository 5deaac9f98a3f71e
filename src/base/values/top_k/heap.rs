//! The leading items of a top-k: a binary min-heap of `k` slots, in pages that versions share.
//!
//! A slot's encoding is its count, u32. Unless that is 0 for a free slot, its item follows: the
//! length, u32, and the bytes.

use std::iter;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::{Malformed, StreamReader, put_bytes};
use crate::values::paging::{PageSink, PageSource, Tracked};
use crate::values::sketch::ItemHash;
use crate::values::{Collection, Entry, Kind, steps};

/// The most bytes of an item.
pub const ITEM_LEN_MAX: usize = 64 << 10;

/// The memory of a slot.
pub const SLOT_BYTES: usize = 16;

/// The further memory of an item beside its bytes: its hash, and its entry in the index.
pub const ITEM_BYTES: usize = 112;

const PAGE_SLOTS: usize = 256;

/// The most bytes that a clone copies to change one slot: its page, and one of the index.
pub const COPIED_PER_SLOT: usize = PAGE_SLOTS * SLOT_BYTES + (4 << 10);

#[derive(Debug, PartialEq, Eq)]
pub struct Item {
    hash: ItemHash,
    pub bytes: Box<[u8]>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Slot {
    count: u32,
    /// `None` if the count is 0.
    item: Option<Arc<Item>>,
}

impl Slot {
    fn new(hash: ItemHash, bytes: &[u8], count: u32) -> Slot {
        Slot { count, item: Some(Arc::new(Item { hash, bytes: bytes.into() })) }
    }
}

/// A heap that a client has loaded may be out of order. That causes wrong answers, but no panic.
#[derive(Clone, Debug)]
pub struct Heap {
    len: usize,
    pages: Vec<Tracked<Vec<Slot>>>,
    /// The position of each item by its hash. No move of a slot reads a long item that way.
    index: Collection,
    /// The bytes of all items.
    items_len: usize,
    /// The sum of the digests of the taken slots.
    digest: u64,
}

fn digest_of(position: usize, count: u32, item: &Item) -> u64 {
    xxh3_64_with_seed(&item.hash.0.to_le_bytes(), (position as u64) << 32 | u64::from(count))
}

impl Heap {
    /// A heap of `len` free slots; at least one.
    pub fn new(len: usize) -> Heap {
        let free = |count: usize| Tracked::new(vec![Slot::default(); count]);
        // The last page may be shorter, so it must not share the block of the others.
        let others = (len - 1) / PAGE_SLOTS;
        let last = free(len - others * PAGE_SLOTS);
        let pages = iter::repeat_n(free(len.min(PAGE_SLOTS)), others).chain([last]).collect();
        Heap { len, pages, index: Collection::new(Kind::Hash), items_len: 0, digest: 0 }
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The memory of the items.
    pub fn items_memory(&self) -> usize {
        self.index.as_ref().count() * ITEM_BYTES + self.items_len
    }

    pub fn encoded_len(&self) -> usize {
        4 * self.len + 4 * self.index.as_ref().count() + self.items_len
    }

    fn slot(&self, position: usize) -> &Slot {
        steps::count(1);
        &self.pages[position / PAGE_SLOTS][position % PAGE_SLOTS]
    }

    /// The items with their counts, in the order of the slots.
    pub fn items(&self) -> impl Iterator<Item = (&[u8], u32)> {
        let slots = (0..self.len).map(|position| self.slot(position));
        slots.filter_map(|slot| Some((&*slot.item.as_ref()?.bytes, slot.count)))
    }

    pub fn position(&self, hash: ItemHash) -> Option<usize> {
        let position = self.index.as_ref().value(&hash.0.to_le_bytes())?.first_chunk()?;
        Some(u32::from_le_bytes(*position) as usize)
    }

    /// Overwrites a slot, and returns the old one. The old item stays in the index.
    fn replace(&mut self, position: usize, new: Slot) -> Slot {
        let is_same_item =
            |item| self.slot(position).item.as_ref().is_some_and(|it| Arc::ptr_eq(it, item));
        if let Some(item) = &new.item {
            if !is_same_item(item) {
                let (hash, position) = (item.hash.0.to_le_bytes(), (position as u32).to_le_bytes());
                self.index.put(Entry { first: &hash, second: &position });
            }
            self.digest = self.digest.wrapping_add(digest_of(position, new.count, item));
            self.items_len += item.bytes.len();
        }
        let page = Tracked::make_mut(&mut self.pages[position / PAGE_SLOTS]);
        let old = std::mem::replace(&mut page[position % PAGE_SLOTS], new);
        if let Some(item) = &old.item {
            self.digest = self.digest.wrapping_sub(digest_of(position, old.count, item));
            self.items_len -= item.bytes.len();
        }
        old
    }

    /// Overwrites the slot at `position` by one whose count is no lower, and restores the order.
    fn sink(&mut self, mut position: usize, slot: Slot) {
        // The ties decide which item is expelled next. As in Redis, the left child goes first, and
        // a slot sinks below an equal one.
        while let Some(child) = (2 * position + 1..self.len.min(2 * position + 3))
            .min_by_key(|child| self.slot(*child).count)
            .filter(|child| self.slot(*child).count <= slot.count)
        {
            self.replace(position, self.slot(child).clone());
            position = child;
        }
        self.replace(position, slot);
    }

    /// Tells the heap an item's estimate. Returns the item that it has expelled.
    pub fn offer(&mut self, hash: ItemHash, item: &[u8], count: u32) -> Option<Arc<Item>> {
        if let Some(position) = self.position(hash) {
            // Other items may have decayed its buckets. No estimate is too high, so the best stays.
            if count > self.slot(position).count {
                self.sink(position, Slot { count, item: self.slot(position).item.clone() });
            }
            return None;
        }
        if count == 0 || count < self.slot(0).count {
            return None;
        }
        let expelled = self.slot(0).item.clone();
        self.sink(0, Slot::new(hash, item, count));
        expelled.inspect(|item| _ = self.index.remove(&item.hash.0.to_le_bytes()))
    }

    /// The encoding of up to `count` slots from `first` on.
    pub fn encode(&self, first: usize, count: usize) -> Vec<u8> {
        let mut out = Vec::new();
        for slot in (first..self.len).take(count).map(|position| self.slot(position)) {
            out.extend(slot.count.to_le_bytes());
            slot.item.iter().for_each(|item| put_bytes(&mut out, &item.bytes));
        }
        out
    }

    /// Shows each page as a branch with the encoding of its slots.
    pub fn show_pages(&self, sink: &mut dyn PageSink) {
        for (number, page) in self.pages.iter().enumerate() {
            if sink.enter(page.cell()) {
                sink.bytes(&self.encode(number * PAGE_SLOTS, PAGE_SLOTS));
                sink.leave(page.cell());
            }
        }
    }

    /// Reads the parts of [`Heap::show_pages`], which have `len` slots.
    pub fn load_pages(source: &mut dyn PageSource, len: usize) -> Result<Heap, Malformed> {
        let mut heap = Heap::new(len);
        for first in (0..len).step_by(PAGE_SLOTS) {
            let block = source.enter()?;
            heap.load(first, PAGE_SLOTS, &mut StreamReader::new(&source.bytes()?))?;
            source.leave()?;
            let page = &mut heap.pages[first / PAGE_SLOTS];
            *page = Tracked::loaded(block, page.to_vec());
        }
        Ok(heap)
    }

    /// Reads up to `count` slots from `first` on, which fill `input`. They must be free here. After
    /// an error some of them may have been taken.
    pub fn load(
        &mut self,
        first: usize,
        count: usize,
        input: &mut StreamReader<'_>,
    ) -> Result<(), Malformed> {
        for position in (first..self.len).take(count) {
            let count @ 1.. = input.u32("count of a top-k item")? else { continue };
            let item = input.bytes("top-k item")?;
            let hash = ItemHash::of(item);
            let is_new = self.slot(position).count == 0 && self.position(hash).is_none();
            if !is_new || item.len() > ITEM_LEN_MAX {
                return Err(Malformed("top-k item"));
            }
            self.replace(position, Slot::new(hash, item, count));
        }
        input.finish("end of the top-k items")
    }
}

/// The index follows from the slots, but the order of its entries does not.
impl PartialEq for Heap {
    fn eq(&self, other: &Heap) -> bool {
        self.len == other.len && self.pages.iter().zip(&other.pages).all(|(a, b)| **a == **b)
    }
}

impl Eq for Heap {}
