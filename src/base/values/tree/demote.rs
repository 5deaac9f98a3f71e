//! Takes pages out of the memory. A pass builds new branches above the children that it replaces,
//! so other versions of the tree keep their pages.

use std::io;
use std::ops::Range;

use super::cold::{Cold, Layout};
use super::paged::Candidate;
use super::{Child, Node, Tree};
use crate::values::cold::BlockRef;
use crate::values::cold_page::ColdPage;
use crate::values::paging::{BlockId, ResidentPage, StoredPages, Tracked};

/// Writes a block that is readable at once.
pub type PutBlock<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<BlockRef>;

/// An order to free the memory of pages that are on disk.
#[derive(Clone, Copy)]
pub struct Demotion<'a> {
    /// The blocks of the pages.
    pub stored: &'a dyn StoredPages,
    /// The pass ends when it has freed this many bytes.
    pub bytes: usize,
    /// Chooses the page at which the pass begins.
    pub seed: u64,
    /// True if the ends of a queue stay, and the pages that were read since the previous pass.
    pub spares_hot: bool,
}

struct Pass<'a> {
    layout: Layout,
    count: usize,
    /// The entries whose pages it visits.
    visited: Range<usize>,
    /// A page with other entries than these stays.
    allowed: Range<usize>,
    /// Finds or writes the block of a page.
    store: &'a mut dyn FnMut(&Candidate<'_>) -> Option<ColdPage>,
    /// False if the pages get new blocks, which the blocks of their branches do not name.
    keeps_blocks: bool,
    spares_used: bool,
    wanted_bytes: usize,
    freed_bytes: usize,
    cold_bytes: usize,
}

impl Pass<'_> {
    fn run(&mut self, tree: &mut Tree) {
        if let Some(root) = self.replace(&tree.root, 0..tree.count) {
            (tree.root, tree.cold_bytes) = (root, self.cold_bytes);
        }
    }

    /// The node that takes the place of this one, if anything below it leaves the memory.
    fn replace(&mut self, node: &Tracked<Node>, numbers: Range<usize>) -> Option<Tracked<Node>> {
        let is_visited = numbers.start < self.visited.end && self.visited.start < numbers.end;
        if !is_visited || self.freed_bytes >= self.wanted_bytes {
            return None;
        }
        let is_allowed = self.allowed.start <= numbers.start && numbers.end <= self.allowed.end;
        if let Some(cold) = node.as_cold() {
            return if is_allowed { self.unload(cold) } else { None };
        }
        if is_allowed
            && let Some(page) = Candidate::of(node, self.layout, numbers.clone(), self.count)
            && let Some(page) = (self.store)(&page)
        {
            let new = Cold::node(page);
            let (before, after) = (node.cold_bytes(self.layout), new.cold_bytes(self.layout));
            self.cold_bytes = self.cold_bytes - before + after;
            self.freed_bytes += after.saturating_sub(before);
            return Some(new);
        }
        let Node::Branch(children) = &**node else { return None };
        // A running snapshot gives a branch its block after those of the children. So this block,
        // which is read first, never names newer blocks than the children are found to have.
        let block = if self.keeps_blocks { node.cell().get() } else { BlockId::default() };
        let (mut copy, mut start) = (None, numbers.start);
        for (at, child) in children.iter().enumerate() {
            let count = child.count();
            if let Some(node) = self.replace(&child.node, start..start + count) {
                let mark = node.first_mark(self.layout);
                copy.get_or_insert_with(|| children.clone())[at] = Child::new(node, count, mark);
            }
            start += count;
        }
        copy.map(|children| Tracked::loaded(block, Node::Branch(children)))
    }

    /// The CLOCK algorithm: a page that was used gets one more round.
    fn unload(&mut self, cold: &Cold) -> Option<Tracked<Node>> {
        cold.loaded()?;
        let stays = self.spares_used && cold.page.is_used();
        cold.page.set_used(false);
        if stays {
            return None;
        }
        cold.page.release();
        self.freed_bytes += cold.loaded_bytes();
        Some(Cold::node(cold.page.clone()))
    }
}

impl Tree {
    /// A pass over all pages that spares none.
    fn pass<'a>(&self, store: &'a mut dyn FnMut(&Candidate<'_>) -> Option<ColdPage>) -> Pass<'a> {
        Pass {
            layout: self.layout(),
            count: self.count,
            visited: 0..self.count,
            allowed: 0..self.count,
            store,
            keeps_blocks: false,
            spares_used: false,
            wanted_bytes: usize::MAX,
            freed_bytes: 0,
            cold_bytes: self.cold_bytes,
        }
    }

    /// Drops stored pages that have only entries in `allowed`. Returns the freed bytes.
    pub fn demote(&mut self, order: Demotion<'_>, allowed: Range<usize>) -> usize {
        let mut find = |page: &Candidate<'_>| {
            let (block, digest) = order.stored.find(page.node.cell())?;
            Some(ColdPage::new(page.summary(digest.unwrap_or_else(|| page.digest())), block))
        };
        let mut pass = self.pass(&mut find);
        (pass.allowed, pass.keeps_blocks) = (allowed, true);
        (pass.spares_used, pass.wanted_bytes) = (order.spares_hot, order.bytes);
        // The turn begins between two pages, so that it meets no page twice.
        let start = self.leaf_with((order.seed % self.count.max(1) as u64) as usize).1.start;
        for visited in [start..self.count, 0..start] {
            pass.visited = visited;
            pass.run(self);
        }
        pass.freed_bytes
    }

    /// The bytes that repeated calls of [`Tree::demote`] would free.
    pub fn demotable_bytes(&self, stored: &dyn StoredPages, allowed: &Range<usize>) -> usize {
        self.demotable_below(&self.root, 0..self.count, stored, allowed)
    }

    fn demotable_below(
        &self,
        node: &Tracked<Node>,
        numbers: Range<usize>,
        stored: &dyn StoredPages,
        allowed: &Range<usize>,
    ) -> usize {
        let (layout, mut end) = (self.layout(), numbers.start);
        if allowed.start <= numbers.start && numbers.end <= allowed.end {
            if let Some(cold) = node.as_cold() {
                return cold.loaded().map_or(0, |_| cold.loaded_bytes());
            }
            if Candidate::of(node, layout, numbers, self.count).is_some()
                && stored.find(node.cell()).is_some()
            {
                return layout.cold_bytes(node.len()).saturating_sub(node.cold_bytes(layout));
            }
        }
        let Node::Branch(children) = &**node else { return 0 };
        let below = |child: &Child| {
            end += child.count();
            self.demotable_below(&child.node, end - child.count()..end, stored, allowed)
        };
        children.iter().map(below).sum()
    }

    /// Writes the pages that end within `numbers`, and drops them.
    pub fn spill(&mut self, numbers: Range<usize>, put: PutBlock<'_>) -> io::Result<()> {
        let mut error = None;
        let mut write = |page: &Candidate<'_>| {
            let (content, summary) = if error.is_none() { page.pack()? } else { return None };
            let block = put(&content).map_err(|it| error = Some(it)).ok()?;
            Some(ColdPage::new(summary, block))
        };
        let mut pass = self.pass(&mut write);
        (pass.allowed, pass.visited) = (0..numbers.end, numbers);
        pass.run(self);
        error.map_or(Ok(()), Err)
    }
}
