//! Loads several cold children at once: for all readers, or into a private copy of the tree.

use std::ops::Range;

use super::cold::{Cold, Layout};
use super::{Child, Node, Tree};
use crate::values::cold;
use crate::values::paging::Tracked;

/// Pages of a queue that its consumers will reach soon. It does not share the collection, so edits
/// stay in place meanwhile.
#[derive(Debug)]
pub struct ReadAhead {
    children: Vec<Tracked<Node>>,
    layout: Layout,
}

impl ReadAhead {
    /// Loads the pages.
    pub fn run(self) {
        let children: Vec<&Cold> = self.children.iter().filter_map(|it| it.as_unloaded()).collect();
        // A failure has been reported, and the command that needs the page reads it again.
        _ = cold::catch(|| load_all(&children, self.layout));
    }
}

fn load_all(children: &[&Cold], layout: Layout) {
    if children.is_empty() {
        return;
    }
    cold::charge(children.iter().map(|child| child.loaded_bytes()).sum());
    layout.read_each(children, &mut |at, content| _ = children[at].keep(content));
}

/// The same node with cold children of its own, which are not loaded.
fn detached(node: &Tracked<Node>) -> Tracked<Node> {
    match &**node {
        Node::Cold(cold) => {
            cold.page.release();
            Cold::node(cold.page.clone())
        }
        Node::Branch(children) => {
            let child =
                |child: &Child| Child::new(detached(&child.node), child.count(), child.mark);
            Tracked::loaded(node.cell().get(), Node::Branch(children.iter().map(child).collect()))
        }
        Node::Leaf(_) | Node::Single(_) | Node::Picks(_) => Tracked::clone(node),
    }
}

/// The cold bytes below a node whose children another version has too.
fn shared_cold_bytes(node: &Tracked<Node>, layout: Layout) -> usize {
    match &**node {
        _ if Tracked::strong_count(node) > 1 => node.cold_bytes(layout),
        Node::Branch(children) => {
            children.iter().map(|it| shared_cold_bytes(&it.node, layout)).sum()
        }
        _ => 0,
    }
}

/// The pages at one end of a range of entries.
struct Stretch<'t> {
    /// The part of the range that they hold.
    numbers: Range<usize>,
    /// Those that are not in memory, and the number of the first entry of each.
    unloaded: Vec<&'t Cold>,
    starts: Vec<usize>,
}

impl Tree {
    /// The pages at one end of `wanted`, up to the one that brings them to `len` bytes.
    fn stretch(&self, wanted: Range<usize>, is_reversed: bool, len: usize) -> Stretch<'_> {
        let (unloaded, starts, mut total) = (Vec::new(), Vec::new(), 0);
        let mut stretch = Stretch { numbers: wanted.clone(), unloaded, starts };
        self.walk(wanted.clone(), is_reversed, &mut |leaf, own| {
            if let Some(cold) = leaf.as_unloaded() {
                stretch.unloaded.push(cold);
                stretch.starts.push(own.start);
            }
            if is_reversed {
                stretch.numbers.start = own.start.max(wanted.start);
            } else {
                stretch.numbers.end = own.end.min(wanted.end);
            }
            total += leaf.len();
            total < len
        });
        stretch
    }

    /// True if the entries with these numbers can be read without the disk.
    pub fn is_loaded(&self, numbers: Range<usize>) -> bool {
        let mut is_loaded = true;
        if self.cold_bytes > 0 {
            let is_reversed = numbers.start > self.count / 2;
            self.walk(numbers, is_reversed, &mut |leaf, _| {
                is_loaded = leaf.as_unloaded().is_none();
                is_loaded
            });
        }
        is_loaded
    }

    /// Loads the entries with these numbers for all readers. If their pages have more than about
    /// `len_max` bytes, it loads nothing and returns false.
    pub fn load(&self, numbers: Range<usize>, len_max: usize) -> bool {
        let stretch = self.stretch(numbers.clone(), numbers.start > self.count / 2, len_max);
        let fits = stretch.numbers == numbers;
        if fits {
            load_all(&stretch.unloaded, self.layout());
        }
        fits
    }

    /// A copy in which about `len` bytes at one end of `wanted` are in memory, and their numbers.
    /// The pages that were read go with the copy. With `promotes`, those of a range that fits stay
    /// for all readers from their second read on.
    pub fn window(
        &self,
        wanted: Range<usize>,
        is_reversed: bool,
        len: usize,
        promotes: bool,
    ) -> (Tree, Range<usize>) {
        let Stretch { numbers, unloaded, starts } = self.stretch(wanted.clone(), is_reversed, len);
        let mut copy = self.clone();
        for (at, content) in self.layout().read(&unloaded).into_iter().enumerate() {
            if promotes && numbers == wanted {
                if unloaded[at].page.is_used() {
                    unloaded[at].keep(Tracked::clone(&content));
                }
                unloaded[at].page.set_used(true);
            }
            copy.replace_cold(starts[at], content);
        }
        (copy, numbers)
    }

    /// The part of [`Tree::cold_bytes`] that other versions share.
    pub fn shared_cold_bytes(&self) -> usize {
        shared_cold_bytes(&self.root, self.layout())
    }

    /// Stops sharing its cold children with other versions.
    pub fn detach_cold(&mut self) {
        if self.cold_bytes > 0 {
            self.root = detached(&self.root);
        }
    }

    /// Replaces each cold child by its content.
    pub fn promote(&mut self) {
        if self.cold_bytes == 0 {
            return;
        }
        let (mut copy, _) = self.window(0..self.count, false, usize::MAX, false);
        copy.clone().walk(0..self.count, false, &mut |leaf, own| {
            if leaf.as_cold().is_some() {
                copy.replace_cold(own.start, Tracked::clone(self.content(leaf)));
            }
            true
        });
        *self = copy;
    }

    /// Up to about `len` bytes of the pages in `ahead`, which a consumer enters at one end. `None`
    /// while the first three quarters are in memory or on their way, so that the reads are long.
    pub fn read_ahead(
        &self,
        ahead: Range<usize>,
        is_reversed: bool,
        len: usize,
    ) -> Option<ReadAhead> {
        let is_due = |leaf: &Node| leaf.as_unloaded().is_some_and(|cold| cold.page.claim());
        let margin = ahead.len() / 4;
        let probed = if is_reversed { ahead.start + margin } else { ahead.end - 1 - margin };
        let (probe, _) = self.leaf_with(probed);
        if !is_due(probe) {
            return None;
        }
        let (mut children, mut total) = (Vec::new(), 0);
        self.walk(ahead, is_reversed, &mut |leaf, _| {
            // The demotion must spare the pages that an earlier read-ahead has loaded.
            if let Some(cold) = leaf.as_cold() {
                cold.page.set_used(true);
            }
            if Tracked::ptr_eq(leaf, probe) || is_due(leaf) {
                children.push(Tracked::clone(leaf));
            }
            total += leaf.len();
            total < len
        });
        Some(ReadAhead { children, layout: self.layout() })
    }
}
