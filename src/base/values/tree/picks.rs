//! Scattered entries of a tree, as a tree of their own.

use super::{Found, Node, Order, Path, Tree};
use crate::values::page::PageRef;
use crate::values::paging::Tracked;

/// Entries that stay in the pages of another tree.
#[derive(Clone, Debug)]
pub(super) struct Picks {
    source: Tree,
    /// Their numbers there.
    numbers: Vec<u32>,
}

impl Picks {
    /// The entry with this number and those that follow it in both trees, as a page.
    #[cold]
    pub(super) fn at(&self, number: usize) -> Found<'_> {
        let number = number.min(self.numbers.len() - 1);
        let first = self.numbers[number] as usize;
        let Found { page, before, .. } = self.source.at(first);
        let pairs = self.numbers[number..].iter().zip(first..before + page.count);
        let count = pairs.take_while(|(picked, next)| **picked as usize == *next).count();
        let (skipped, width) = (first - before, self.source.width);
        let bytes = &page.bytes[page.place(skipped, width)..];
        let len = PageRef { bytes, count: page.count - skipped }.place(count, width);
        let page = PageRef { bytes: &bytes[..len], count };
        Found { page, before: number, path: Path::default() }
    }
}

impl Tree {
    /// The entries with these numbers, of which there is at least one. The result copies none of
    /// them, keeps this whole tree in memory, and can only be read by [`Tree::at`].
    pub fn into_picks(mut self, numbers: Vec<u32>) -> Tree {
        self.promote();
        let (count, huge_len, width) = (numbers.len(), self.huge_len, self.width);
        let root = Tracked::new(Node::Picks(Box::new(Picks { source: self, numbers })));
        Tree { root, count, cold_bytes: 0, huge_len, width, order: Order::Place }
    }

    /// True if another version shares the middle page, and so probably most pages.
    pub fn seems_shared(&self) -> bool {
        let mut node = &self.root;
        while Tracked::strong_count(node) == 1 {
            let Node::Branch(children) = &**node else { return false };
            node = &children[children.len() / 2].node;
        }
        true
    }
}
