//! Ranges of entries that are added up, compared or removed by the summaries of their cold pages.
//! Only a page that the range cuts is read.

use std::ops::Range;

use super::cold::{Layout, walk};
use super::{Node, Order, Tree};
use crate::values::cold::{self, BlockRef};
use crate::values::digest;
use crate::values::list_digest::{digest_of, moved_digest};
use crate::values::page::{Entries, Page};
use crate::values::paging::Tracked;

/// The sums of a range of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The digest that they would have as a collection.
    pub digest: u64,
    /// Their packed length.
    pub len: usize,
}

/// Adds up the entries in `wanted`.
pub(super) struct Adder {
    layout: Layout,
    wanted: Range<usize>,
    has_digest: bool,
    totals: Totals,
}

impl Adder {
    /// The totals of some of the `count` entries below a node. The digest is optional.
    pub fn run(
        node: &Tracked<Node>,
        count: usize,
        layout: Layout,
        wanted: Range<usize>,
        has_digest: bool,
    ) -> Totals {
        let mut adder = Adder { layout, wanted, has_digest, totals: Totals::default() };
        if !adder.wanted.is_empty() {
            adder.add_below(node, 0..count);
        }
        adder.totals
    }

    fn add_below(&mut self, node: &Tracked<Node>, numbers: Range<usize>) {
        walk(node, numbers, &self.wanted.clone(), false, &mut |leaf, numbers| {
            self.add(leaf, numbers);
            true
        });
    }

    fn add(&mut self, leaf: &Node, numbers: Range<usize>) {
        let Layout { width, order } = self.layout;
        let part = numbers.start.max(self.wanted.start)..numbers.end.min(self.wanted.end);
        let (sum, len) = match leaf {
            Node::Cold(cold) if part == numbers => (cold.page.summary().digest, cold.len()),
            Node::Cold(cold) => return self.add_below(cold.load(self.layout), numbers),
            _ => {
                let entries = Entries::new(leaf.packed(), width);
                let entries = entries.skip(part.start - numbers.start).take(part.len());
                let len = if part == numbers {
                    leaf.len()
                } else {
                    entries.clone().map(|entry| entry.packed_len(width)).sum()
                };
                match order {
                    _ if !self.has_digest => (0, len),
                    Order::Place => (digest_of(entries), len),
                    _ => (entries.map(digest).fold(0, u64::wrapping_add), len),
                }
            }
        };
        let place = if order == Order::Place { part.start - self.wanted.start } else { 0 };
        self.totals.digest = self.totals.digest.wrapping_add(moved_digest(sum, place));
        self.totals.len += len;
    }
}

impl Tree {
    /// The totals of the entries with these numbers. A tree in the order of places must be a list.
    pub fn totals(&self, numbers: Range<usize>) -> Totals {
        Adder::run(&self.root, self.count, self.layout(), numbers, true)
    }

    /// The packed length of the entries with these numbers.
    pub fn len_of(&self, numbers: Range<usize>) -> usize {
        Adder::run(&self.root, self.count, self.layout(), numbers, false).len
    }

    /// Removes the entries with these numbers, and returns their totals.
    pub fn discard(&mut self, numbers: Range<usize>) -> Totals {
        let (totals, first, mut left) =
            (self.totals(numbers.clone()), numbers.start, numbers.len());
        let mut has_lost_huge = false;
        while left > 0 {
            let (leaf, own) = self.leaf_with(first);
            let count = left.min(own.end - first);
            if let Some(cold) = leaf.as_cold().filter(|_| count == own.len()) {
                has_lost_huge |= cold.huge_len() > 0;
                // A page without bytes stands in for it, and goes like any page that is emptied.
                let stand_in = Tracked::new(Node::Leaf(Page::of_packed(Vec::new(), count)));
                let path = self.replace_cold(first, stand_in);
                self.splice(&path, 0..0, count, None);
            } else {
                self.remove(first, count, &mut |_| {});
            }
            left -= count;
        }
        if has_lost_huge {
            self.huge_len = self.root.huge_len();
        }
        totals
    }

    /// The number of entries of a cold child that begins at `number`, if `other` has the same ones
    /// from `start` on. It reads nothing, and returns `None` if only a read could tell.
    pub fn equal_cold_entries(&self, number: usize, other: &Tree, start: usize) -> Option<usize> {
        let (leaf, own) = self.leaf_with(number);
        let others = start..start + own.len();
        let child = leaf.as_cold().filter(|_| own.start == number && others.end <= other.count)?;
        let totals = Totals { digest: child.page.summary().digest, len: child.len() };
        (cold::without_reads(|| other.totals(others))? == totals).then_some(own.len())
    }

    /// Shows the numbers of each page's entries, with an address that tells the page from all
    /// others while this tree exists.
    pub fn for_each_page(&self, see: &mut dyn FnMut(*const u8, Range<usize>)) {
        self.walk(0..self.count, false, &mut |leaf, numbers| {
            let summary = leaf.as_cold().map(|cold| std::ptr::from_ref(cold.page.summary()));
            see(summary.map_or(leaf.packed().as_ptr(), |summary| summary.cast()), numbers);
            true
        });
    }

    /// Shows the block of each cold child.
    pub fn cold_blocks(&self, see: &mut dyn FnMut(&BlockRef)) {
        self.walk(0..self.count, false, &mut |leaf, _| {
            if let Some(cold) = leaf.as_cold() {
                see(&cold.page.block());
            }
            true
        });
    }
}
