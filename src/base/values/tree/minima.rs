//! A stream's pending entries are ordered by id, but a claim wants those with the oldest time. A
//! second order would cost every delivery a further row, also in groups that never claim.
//!
//! So each child of a branch remembers the lowest *value* among its entries, and a search opens
//! only the children that can hold a result. The first search computes these minima. A change
//! forgets those on its path, so a later search recomputes about one page for each change.
//!
//! The minima are derived from the entries. They are never stored, and no result depends on them.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::atomic::{self, AtomicU64};

use super::{CHILDREN_MAX, Child, Node, Tree};
use crate::values::page::{Entries, Entry, PageRef, Width};
use crate::values::paging::Tracked;
use crate::values::steps;

/// The number of a child's entries, and their lowest value once a search has computed it.
///
/// Both share one word, so that other collections pay no memory for the minimum. A word with its
/// top bit set has the count in its low [`COUNT_BITS`], and the minimum above them. Any other word
/// is a plain count.
///
/// Readers that share the child may add the minimum at the same time. They compute the same word
/// from entries that no longer change, so relaxed accesses suffice.
#[derive(Debug)]
pub(super) struct Counted(AtomicU64);

/// A child with more entries than these bits can count remembers no minimum. Its children do.
const COUNT_BITS: u32 = 21;

const HAS_MINIMUM: u64 = 1 << 63;

/// A higher minimum is remembered as this one. As a time in milliseconds, it is in the year 2109.
const MINIMUM_MAX: u64 = (HAS_MINIMUM - 1) >> COUNT_BITS;

impl Counted {
    #[inline]
    pub fn new(count: usize) -> Counted {
        Counted(AtomicU64::new(count as u64))
    }

    #[inline]
    fn word(&self) -> u64 {
        self.0.load(atomic::Ordering::Relaxed)
    }

    #[inline]
    pub fn count(&self) -> usize {
        let word = self.word();
        (if word < HAS_MINIMUM { word } else { word % (1 << COUNT_BITS) }) as usize
    }

    /// No entry has a lower value.
    fn minimum(&self) -> Option<u64> {
        self.word().checked_sub(HAS_MINIMUM).map(|both| both >> COUNT_BITS)
    }

    fn remember(&self, minimum: u64) {
        let count = self.count() as u64;
        if count < 1 << COUNT_BITS {
            let word = HAS_MINIMUM | minimum.min(MINIMUM_MAX) << COUNT_BITS | count;
            self.0.store(word, atomic::Ordering::Relaxed);
        }
    }
}

impl Clone for Counted {
    fn clone(&self) -> Counted {
        Counted(AtomicU64::new(self.word()))
    }
}

/// A search for the entries with low values.
#[derive(Clone, Debug)]
pub struct LowSearch {
    /// The numbers of the entries to search.
    pub numbers: Range<usize>,
    /// The value of an entry. All searches of one tree must use the same function.
    pub value_of: fn(Entry<'_>) -> u64,
    /// The highest value that is wanted.
    pub value_max: u64,
    /// True for the lowest value first. Otherwise, and among equal values, the lowest number.
    pub is_by_value: bool,
}

/// The numbers of the entries that a [`LowSearch`] finds.
#[derive(Debug)]
pub struct LowEntries<'t> {
    /// `None` for a single page.
    tree: Option<&'t Tree>,
    search: LowSearch,
    candidates: BinaryHeap<Reverse<Candidate<'t>>>,
}

/// A wanted entry, or a child that may have some. None of its entries comes before its `rank`.
#[derive(Debug)]
struct Candidate<'t> {
    /// The value, or 0 in a search by number; and the number of its first entry.
    rank: (u64, usize),
    child: Option<&'t Child>,
}

impl Ord for Candidate<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank.cmp(&other.rank)
    }
}

impl PartialOrd for Candidate<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}

impl Eq for Candidate<'_> {}

impl<'t> LowEntries<'t> {
    /// Searches a collection that is one page.
    pub fn of_page(page: PageRef<'_>, width: Width, search: LowSearch) -> LowEntries<'t> {
        let mut found = LowEntries { tree: None, search, candidates: BinaryHeap::new() };
        found.add_entries(page.entries(width), 0);
        found
    }

    /// Begins to search a tree.
    pub fn of_tree(tree: &'t Tree, search: LowSearch) -> LowEntries<'t> {
        let mut found = LowEntries { tree: Some(tree), search, candidates: BinaryHeap::new() };
        if !found.search.numbers.is_empty() {
            // The paths to both ends of the range bring the children of a few branches.
            found.candidates.reserve(4 * CHILDREN_MAX);
            found.open(tree, &tree.root, 0);
        }
        found
    }

    fn add(&mut self, value: u64, number: usize, child: Option<&'t Child>) {
        if value <= self.search.value_max {
            let rank = (if self.search.is_by_value { value } else { 0 }, number);
            self.candidates.push(Reverse(Candidate { rank, child }));
        }
    }

    /// Adds the entries of a page, whose first one has the number `first`.
    fn add_entries(&mut self, entries: Entries<'_>, first: usize) {
        for (number, entry) in (first..self.search.numbers.end).zip(entries) {
            if number >= self.search.numbers.start {
                self.add((self.search.value_of)(entry), number, None);
            }
        }
    }

    /// Adds the entries or the children of a node, whose first entry has the number `first`.
    fn open(&mut self, tree: &'t Tree, node: &'t Tracked<Node>, mut first: usize) {
        let node = tree.content(node);
        let Node::Branch(children) = &**node else {
            return self.add_entries(Entries::new(node.packed(), tree.width), first);
        };
        steps::count(1);
        let Range { start, end } = self.search.numbers;
        for child in children {
            let own = first..first + child.count();
            if start <= own.start && own.end <= end {
                self.add(tree.minimum(child, self.search.value_of), first, Some(child));
            } else if start < own.end && own.start < end {
                // Its entries outside of the range may have no value, or may be on disk.
                self.add(0, first, Some(child));
            }
            first = own.end;
        }
    }
}

impl Iterator for LowEntries<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        loop {
            let Reverse(Candidate { rank: (_, number), child }) = self.candidates.pop()?;
            let (Some(child), Some(tree)) = (child, self.tree) else { return Some(number) };
            self.open(tree, &child.node, number);
        }
    }
}

impl Tree {
    /// A lower bound on the values of a child's entries, which is exact for any real time.
    fn minimum(&self, child: &Child, value_of: fn(Entry<'_>) -> u64) -> u64 {
        if let Some(known) = child.counted.minimum() {
            return known;
        }
        let minimum = match &**self.content(&child.node) {
            Node::Branch(children) => children.iter().map(|it| self.minimum(it, value_of)).min(),
            leaf => Entries::new(leaf.packed(), self.width).map(value_of).min(),
        };
        let minimum = minimum.unwrap_or(u64::MAX);
        child.counted.remember(minimum);
        minimum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minimum_never_changes_the_count_and_is_never_too_high() {
        let largest = (1 << COUNT_BITS) - 1;
        for (count, minimum, remembered) in [
            (0, 0, Some(0)),
            (largest, MINIMUM_MAX, Some(MINIMUM_MAX)),
            (7, u64::MAX, Some(MINIMUM_MAX)),
            (largest + 1, 5, None),
            (1 << 40, 5, None),
        ] {
            let counted = Counted::new(count);
            assert_eq!(counted.minimum(), None);
            counted.remember(minimum);
            assert_eq!((counted.count(), counted.minimum()), (count, remembered));
        }
    }
}
