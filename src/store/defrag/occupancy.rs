//! The live bytes in each of mimalloc's pages, computed from addresses and lengths alone.
//!
//! mimalloc has no safe way to ask for a page's occupancy. Its layout is simple, though: a page is
//! aligned to its length, and that length follows from the size of its allocations. A wrong guess,
//! as under another allocator, only wastes copies until the schedule backs off.
//!
//! mimalloc fills one page of a size before it turns to the next, and sparse pages come before new
//! ones. So a page that has received a copy is about to fill up, and keeps its allocations. After
//! one walk each formerly sparse page is either full or empty.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use nodesync_base::values::{Allocation, Placement};

/// The longest allocation in each kind of page, with the length of that page
/// (`MI_SMALL_MAX_OBJ_SIZE`, `MI_MEDIUM_MAX_OBJ_SIZE`). A longer one has a page to itself.
const PAGE_KINDS: [(usize, usize); 2] = [(10 << 10, 64 << 10), (80 << 10, 512 << 10)];

/// A page is sparse below this many sixteenths. A full page of the longest allocations has 14.
const SPARSE_SIXTEENTHS: usize = 13;

/// Moves must promise the live bytes divided by this, …
const GAIN_PART: usize = 32;

/// … and at least this many bytes.
const GAIN_BYTES_MIN: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct HeapPage {
    start: usize,
    len: usize,
}

impl HeapPage {
    fn of(allocation: Allocation) -> Option<HeapPage> {
        let (_, len) = PAGE_KINDS.into_iter().find(|(len_max, _)| allocation.len <= *len_max)?;
        Some(HeapPage { start: allocation.address & !(len - 1), len })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct PageUse {
    live_bytes: usize,
    /// True once it has received a copy.
    is_filling: bool,
}

impl PageUse {
    fn is_sparse(self, page: HeapPage) -> bool {
        self.live_bytes < page.len / 16 * SPARSE_SIXTEENTHS
    }
}

/// The bytes that mimalloc gives to an allocation: it has four sizes between two powers of two.
fn rounded_len(allocation: Allocation) -> usize {
    allocation.len.next_multiple_of((allocation.len.next_power_of_two() / 8).max(16))
}

/// The pages that hold the store. It counts during the first walk of a cycle, and chooses during
/// the second. It takes about 50 bytes for each page of 64 KB.
#[derive(Debug, Default)]
pub struct Occupancy {
    /// No client chooses addresses, so the hash needs no seed.
    pages: HashMap<HeapPage, PageUse, FixedState>,
    is_moving: bool,
    /// The length of all pages that were emptied, less that of the new ones.
    freed_bytes: isize,
    /// The least gain that is worth a walk.
    gain_bytes_min: usize,
}

impl Occupancy {
    /// Ends a walk. True if a further one should follow, because this one has counted much waste.
    pub fn end_walk(&mut self) -> bool {
        if self.is_moving {
            return false;
        }
        let live: usize = self.pages.values().map(|usage| usage.live_bytes).sum();
        let sparse = self.pages.iter().filter(|(page, usage)| usage.is_sparse(**page));
        let waste: usize = sparse.map(|(page, usage)| page.len - usage.live_bytes).sum();
        self.gain_bytes_min = (live / GAIN_PART).max(GAIN_BYTES_MIN);
        self.is_moving = waste >= 2 * self.gain_bytes_min;
        self.is_moving
    }

    /// True from the second walk on.
    pub fn is_moving(&self) -> bool {
        self.is_moving
    }

    /// True if the moves have emptied enough pages to be worth their time.
    pub fn has_gained(&self) -> bool {
        self.is_moving && self.freed_bytes >= self.gain_bytes_min.cast_signed()
    }
}

impl Placement for Occupancy {
    fn should_move(&mut self, allocation: Allocation) -> bool {
        let Some(page) = HeapPage::of(allocation) else { return false };
        if !self.is_moving {
            self.pages.entry(page).or_default().live_bytes += rounded_len(allocation);
            return false;
        }
        // A page that is unknown or was emptied holds only what has been written since.
        self.pages.get(&page).is_some_and(|usage| !usage.is_filling && usage.is_sparse(page))
    }

    fn note_move(&mut self, from: Allocation, to: Allocation) {
        if let Some(page) = HeapPage::of(to) {
            let usage = self.pages.entry(page).or_insert_with(|| {
                self.freed_bytes -= page.len.cast_signed();
                PageUse::default()
            });
            usage.live_bytes += rounded_len(to);
            usage.is_filling = true;
        }
        if let Some(page) = HeapPage::of(from)
            && let Some(usage) = self.pages.get_mut(&page)
        {
            // Writes since the first walk may have brought allocations that it has not counted.
            usage.live_bytes = usage.live_bytes.saturating_sub(rounded_len(from));
            if usage.live_bytes == 0 {
                self.pages.remove(&page);
                self.freed_bytes += page.len.cast_signed();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An allocation of 4 KB. A page holds 16 of them.
    fn at(page: usize, place: usize) -> Allocation {
        Allocation { address: (page << 16) + (place << 12), len: 4_000 }
    }

    /// After the first walk over 64 pages, each with this many allocations.
    fn counted(per_page: usize) -> Occupancy {
        let mut occupancy = Occupancy::default();
        for page in 0..64 {
            assert!((0..per_page).all(|place| !occupancy.should_move(at(page, place))));
        }
        occupancy
    }

    #[test]
    fn dense_pages_need_no_second_walk() {
        let mut occupancy = counted(14);
        assert!(!occupancy.end_walk() && !occupancy.has_gained());
    }

    #[test]
    fn sparse_pages_empty_into_those_that_the_allocator_fills() {
        let mut occupancy = counted(1);
        assert!(occupancy.end_walk());
        let mut holes = (60..64).flat_map(|page| (1..16).map(move |place| at(page, place)));
        for page in 0..60 {
            assert!(occupancy.should_move(at(page, 0)));
            occupancy.note_move(at(page, 0), holes.next().unwrap());
        }
        assert!((60..64).all(|page| !occupancy.should_move(at(page, 0))));
        assert!(!occupancy.should_move(Allocation { address: 0, len: 100 << 10 }));
        assert!(!occupancy.end_walk() && occupancy.has_gained());
        assert_eq!(occupancy.freed_bytes, 60 << 16);
    }

    #[test]
    fn moves_into_as_many_new_pages_gain_nothing() {
        let mut occupancy = counted(1);
        assert!(occupancy.end_walk());
        (0..64).for_each(|page| occupancy.note_move(at(page, 0), at(100 + page, 0)));
        assert!(!occupancy.has_gained());
    }
}
