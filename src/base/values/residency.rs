//! Collections that are partly on disk: which parts are, and how they leave and enter the memory.
//!
//! The expiries of a hash's fields always stay in memory, and so do all rows of a table but its
//! entries. Nearly each command asks for them, also under the lock of a slot.

#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;

use super::cold::BlockRef;
use super::pages::Pages;
use super::paging::StoredPages;
use super::tree::{BLOCK_LEN_MAX, ColdMatches, Demotion, PAGE_LEN_MAX, PutBlock, ReadAhead, Tree};
use super::{Collection, CollectionRef, Kind, hash};

/// Any consumer is read ahead by this many bytes, and a queue keeps as many at each end, …
const READ_AHEAD_LEN_MAX: usize = 4 << 20;

/// … but at most its length divided by this: a node may have thousands of queues.
const READ_AHEAD_PARTS: usize = 64;

/// A fast consumer is read ahead by this many of its bursts. The reads start only after a burst,
/// and the next one may be longer.
const READ_AHEAD_BURSTS: usize = 8;

/// The leaves in one block of a queue.
const BLOCK_LEAVES: usize = 64;

/// The elements that consumers have just taken from a queue at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueBurst {
    /// Their number.
    pub count: usize,
    /// The most bytes to which they extend the read-ahead.
    pub len_max: usize,
}

impl Collection {
    /// Drops pages that are on disk, without I/O. Returns the freed bytes.
    pub fn demote(&mut self, mut order: Demotion<'_>) -> usize {
        if !self.as_ref().may_be_cold() {
            return 0;
        }
        let all = 0..self.entries.count();
        let allowed = if order.spares_hot { self.as_ref().middle() } else { all };
        // Callers may simply count.
        order.seed = hash(&order.seed.to_le_bytes());
        let mut trees = [Some(&mut self.entries), self.members.as_mut()];
        trees.rotate_left((order.seed >> 63) as usize);
        let mut freed = 0;
        for tree in trees.into_iter().flatten() {
            let bytes = order.bytes.saturating_sub(freed);
            freed += tree.demote(Demotion { bytes, ..order }, allowed.clone());
        }
        freed
    }

    /// Writes the pages that are not cold yet, and drops them. After an error some are still in
    /// memory.
    pub fn spill(&mut self, put: PutBlock<'_>) -> io::Result<()> {
        if !self.is_large() || !self.as_ref().may_be_cold() {
            return Ok(());
        }
        let count = self.entries.count();
        self.entries.spill(0..count, put)?;
        self.members.as_mut().map_or(Ok(()), |members| members.spill(0..count, put))
    }

    /// Separates it from its other versions. One that is held for long would otherwise keep each
    /// page in memory that a reader of another one loads.
    pub fn detach_cold(&mut self) {
        self.entries.detach_cold();
        self.members.iter_mut().for_each(Tree::detach_cold);
    }

    /// Loads all cold pages for good. They count as changed, until a snapshot writes them again.
    pub fn promote(&mut self) {
        let was_cold = self.as_ref().is_partly_cold();
        self.entries.promote();
        // Each tree of a sorted set would load its own copy of a long member.
        if was_cold && self.members.take().is_some() {
            self.index_members();
        }
    }
}

impl<'a> CollectionRef<'a> {
    /// The part of its [weight](CollectionRef::weight) that is on disk. A page that a read has
    /// loaded still counts: its [reader](super::cold::BlockReader) has the sum of those.
    #[inline]
    pub fn cold_bytes(self) -> usize {
        let Pages::Tree(entries) = self.entries else { return 0 };
        entries.cold_bytes() + self.members.map_or(0, Tree::cold_bytes)
    }

    /// True if a read of it may need the disk.
    #[inline]
    pub fn is_partly_cold(self) -> bool {
        self.cold_bytes() > 0
    }

    /// True if another version shares most of its cold pages: see [`Collection::detach_cold`]. It
    /// visits each page.
    pub fn shares_cold_pages(self) -> bool {
        self.trees().map(Tree::shared_cold_bytes).sum::<usize>() > self.cold_bytes() / 2
    }

    /// Shows the block of each cold page.
    pub fn cold_blocks(self, see: &mut dyn FnMut(&BlockRef)) {
        for tree in self.trees().filter(|tree| tree.cold_bytes() > 0) {
            tree.cold_blocks(see);
        }
    }

    /// The bytes that [`Collection::demote`] can free while it spares the ends of a queue. It
    /// visits each page.
    pub fn demotable_bytes(self, stored: &dyn StoredPages) -> usize {
        let trees = self.trees().filter(|_| self.may_be_cold());
        trees.map(|tree| tree.demotable_bytes(stored, &self.middle())).sum()
    }

    /// True if the entries with these numbers can be read without the disk.
    #[inline]
    pub fn is_loaded(self, numbers: Range<usize>) -> bool {
        self.cold_entries().is_none_or(|tree| tree.is_loaded(numbers))
    }

    /// True unless its first or its last entry is in a cold page, even in a loaded one.
    #[inline]
    pub fn has_resident_end(self, is_last: bool) -> bool {
        self.cold_entries().is_none_or(|tree| tree.has_resident_end(is_last))
    }

    /// Loads a short range of entries for all readers. False for a long one, which stays as it is.
    pub fn load(self, numbers: Range<usize>) -> bool {
        self.cold_entries().is_none_or(|tree| tree.load(numbers, READ_AHEAD_LEN_MAX))
    }

    /// The pages to load for a consumer that goes on from this number, if any are due.
    pub fn read_ahead(
        self,
        from: usize,
        is_reversed: bool,
        burst: QueueBurst,
    ) -> Option<ReadAhead> {
        let (tree, len_max) = (self.cold_entries()?, burst.len_max.max(READ_AHEAD_LEN_MAX));
        let count = burst.count.saturating_mul(READ_AHEAD_BURSTS).min(len_max / self.mean_len());
        let count = count.max(self.read_ahead_count());
        let ahead = if is_reversed {
            from.saturating_sub(count)..from
        } else {
            from..self.count().min(from + count)
        };
        tree.read_ahead(Some(ahead).filter(|it| !it.is_empty())?, is_reversed, len_max)
    }

    /// Searches the elements with these numbers, if the list is partly cold.
    pub fn cold_matches(
        self,
        element: &'a [u8],
        numbers: Range<usize>,
        is_reversed: bool,
    ) -> Option<ColdMatches<'a>> {
        Some(self.cold_entries()?.matches(element, numbers, is_reversed))
    }

    /// The packed length of the entries with these numbers. It reads at most two cold pages.
    pub fn len_of(self, numbers: Range<usize>) -> usize {
        if let Some(tree) = self.cold_entries() {
            return tree.len_of(numbers);
        }
        self.from(numbers.start).take(numbers.len()).map(|it| self.kind.packed_len(it)).sum()
    }

    /// The mean packed length of an entry.
    pub fn mean_len(self) -> usize {
        self.len.div_ceil(self.count().max(1)).max(1)
    }

    /// About the bytes that the change of one entry loads if all pages are cold. All replicas
    /// compute the same.
    pub fn bytes_per_load(self) -> usize {
        let leaf = self.mean_len().max(PAGE_LEN_MAX);
        match self.kind {
            kind if kind.is_queue() && leaf * BLOCK_LEAVES <= BLOCK_LEN_MAX => leaf * BLOCK_LEAVES,
            Kind::List | Kind::Stream | Kind::TimeSeries | Kind::Hash | Kind::Set => leaf,
            Kind::SortedSet => 2 * leaf,
        }
    }

    /// The tree of its entries, if that has cold children.
    #[inline]
    pub(super) fn cold_entries(self) -> Option<&'a Tree> {
        match self.entries {
            Pages::Tree(tree) if tree.cold_bytes() > 0 => Some(tree),
            _ => None,
        }
    }

    /// False for a small hash, set or sorted set, whose entries must stay one page.
    pub(super) fn may_be_cold(self) -> bool {
        self.kind.is_queue() || self.is_indexed()
    }

    pub(super) fn trees(self) -> impl Iterator<Item = &'a Tree> {
        let entries = if let Pages::Tree(tree) = self.entries { Some(tree) } else { None };
        entries.into_iter().chain(self.members)
    }

    fn read_ahead_count(self) -> usize {
        (self.len / READ_AHEAD_PARTS).min(READ_AHEAD_LEN_MAX) / self.mean_len()
    }

    /// The numbers of all entries but those at the ends of a queue.
    fn middle(self) -> Range<usize> {
        let end = if self.kind.is_queue() { self.read_ahead_count() } else { 0 };
        // A series continues its last chunk.
        end..self.count() - end.max(usize::from(self.kind == Kind::TimeSeries))
    }
}
