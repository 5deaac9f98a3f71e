//! The choice of pages to empty, against a model of mimalloc under seeded loads.

use std::collections::BTreeMap;

use nodesync_base::rng::Rng;
use nodesync_base::values::{Allocation, Placement};

use crate::Occupancy;

/// The addresses of one page of the model. Both kinds of pages are aligned to it.
const PAGE_STRIDE: usize = 512 << 10;

/// The block that mimalloc gives to this length: four sizes lie between two powers of two.
fn block_len(len: usize) -> usize {
    let step = (1 << (len - 1).ilog2() >> 2).max(16);
    len.next_multiple_of(step)
}

fn page_len(block_len: usize) -> usize {
    if block_len <= 10 << 10 { 64 << 10 } else { 512 << 10 }
}

struct Page {
    block_len: usize,
    /// The addresses of its free blocks.
    free: Vec<usize>,
}

impl Page {
    fn live_bytes(&self) -> usize {
        (page_len(self.block_len) / self.block_len - self.free.len()) * self.block_len
    }

    fn is_sparse(&self) -> bool {
        self.live_bytes() < page_len(self.block_len) * 3 / 4
    }
}

/// It fills one page of a size, then any other one with a free block, and only then a new one.
struct Heap {
    rng: Rng,
    /// By their addresses divided by the stride.
    pages: BTreeMap<usize, Page>,
    /// The numbers of the pages with a free block, by the length of their blocks. The last one is
    /// being filled.
    open: BTreeMap<usize, Vec<usize>>,
    /// The numbers of the pages that were given back. Any size may get them.
    returned: Vec<usize>,
    live: Vec<Allocation>,
}

impl Heap {
    fn new(seed: u64) -> Heap {
        let (pages, open, returned, live) = Default::default();
        Heap { rng: Rng::new(seed), pages, open, returned, live }
    }

    fn allocate(&mut self, len: usize) -> Allocation {
        let block_len = block_len(len);
        let open = self.open.entry(block_len).or_default();
        if open.is_empty() {
            let number = self.returned.pop().unwrap_or(self.pages.len());
            let blocks = 0..page_len(block_len) / block_len;
            let free = blocks.map(|block| number * PAGE_STRIDE + block * block_len).collect();
            self.pages.insert(number, Page { block_len, free });
            open.push(number);
        }
        let page = self.pages.get_mut(open.last().unwrap()).unwrap();
        let address = page.free.pop().unwrap();
        if page.free.is_empty() {
            open.pop();
        }
        Allocation { address, len }
    }

    fn free(&mut self, allocation: Allocation) {
        let number = allocation.address / PAGE_STRIDE;
        let page = self.pages.get_mut(&number).unwrap();
        let open = self.open.get_mut(&page.block_len).unwrap();
        if page.free.is_empty() {
            open.insert(self.rng.below(open.len().max(1) as u64) as usize, number);
        }
        page.free.push(allocation.address);
        if page.live_bytes() == 0 {
            open.retain(|other| *other != number);
            self.pages.remove(&number);
            self.returned.push(number);
        }
    }

    /// Adds 16 MB in allocations of nearly one length, from 256 bytes to 80 KB.
    fn fill(&mut self) {
        let least = 256 << self.rng.below(9);
        for _ in 0..(16 << 20) / least {
            let len = least + self.rng.below(least as u64 / 4) as usize;
            let allocation = self.allocate(len + 1);
            self.live.push(allocation);
        }
    }

    /// Frees about this part of all allocations. The others end up in the order of a hash table.
    fn delete(&mut self, percent: usize) {
        let mut all = std::mem::take(&mut self.live);
        while !all.is_empty() {
            let allocation = all.swap_remove(self.rng.below(all.len() as u64) as usize);
            if self.rng.chance(percent as u64, 100) {
                self.free(allocation);
            } else {
                self.live.push(allocation);
            }
        }
    }

    /// Runs a cycle. Clients replace `writes_percent` values for each hundred that it looks at.
    fn cycle(&mut self, writes_percent: u64) -> Occupancy {
        let mut occupancy = Occupancy::default();
        loop {
            for at in 0..self.live.len() {
                let from = self.live[at];
                if occupancy.should_move(from) {
                    occupancy.note_move(from, self.replace(at));
                }
                if self.rng.chance(writes_percent, 100) {
                    let written = self.rng.below(self.live.len() as u64) as usize;
                    self.replace(written);
                }
            }
            if !occupancy.end_walk() {
                return occupancy;
            }
        }
    }

    fn replace(&mut self, at: usize) -> Allocation {
        let old = self.live[at];
        self.live[at] = self.allocate(old.len);
        self.free(old);
        self.live[at]
    }

    fn resident_bytes(&self) -> usize {
        self.pages.values().map(|page| page_len(page.block_len)).sum()
    }

    /// The free bytes in the sparse pages that the allocator is not filling.
    fn wasted_bytes(&self) -> usize {
        let others = self.open.values().flat_map(|open| open.iter().rev().skip(1));
        let sparse = others.map(|number| &self.pages[number]).filter(|page| page.is_sparse());
        sparse.map(|page| page_len(page.block_len) - page.live_bytes()).sum()
    }
}

#[test]
fn one_cycle_empties_the_sparse_pages() {
    for seed in 0..12 {
        let mut heap = Heap::new(seed);
        heap.fill();
        assert!(!heap.cycle(0).is_moving(), "seed {seed}: nothing was deleted");
        for round in 0..3 {
            let percent = 60 + heap.rng.below(36) as usize;
            heap.delete(percent);
            let before = heap.resident_bytes();
            assert!(heap.cycle(0).has_gained(), "seed {seed}, round {round}");
            assert_eq!(heap.wasted_bytes(), 0, "seed {seed}, round {round}");
            assert!(heap.resident_bytes() + (1 << 20) <= before, "seed {seed}, round {round}");
            // Otherwise the schedule would never rest.
            assert!(!heap.cycle(0).has_gained(), "seed {seed}, round {round}");
            heap.fill();
        }
    }
}

#[test]
fn cycles_beside_writes_still_return_most_of_the_waste() {
    for seed in 0..12 {
        let mut heap = Heap::new(seed);
        heap.fill();
        heap.fill();
        heap.delete(90);
        let before = heap.wasted_bytes();
        let gainful_cycles = (0..10).take_while(|_| heap.cycle(20).has_gained()).count();
        assert!((1..10).contains(&gainful_cycles), "seed {seed}: {gainful_cycles}");
        assert!(heap.wasted_bytes() < before / 4, "seed {seed}");
    }
}
