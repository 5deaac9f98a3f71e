//! Children that are on disk.
//!
//! A cold child takes the place of one leaf, or of one branch of leaves, so the shape of a tree
//! does not depend on its residency. A search that reaches it loads it, and all versions that share
//! the child then have its content. A change first puts that content in the child's place.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

use super::{CHILDREN_MAX, Child, HUGE_LEN_MIN, Node, Order, PAGE_LEN_MAX, Path, Single, Tree};
use crate::codec::Malformed;
use crate::values::cold::{self, BlockRef};
use crate::values::cold_page::{ColdPage, NAME_LEN_MAX, Summary};
use crate::values::page::{Entries, Page, Width};
use crate::values::paging::{BAD_PARTS, Tracked};
use crate::values::score::Score;

/// The memory of a cold child: its place in a branch, its node and its `ColdPage`.
const COLD_CHILD_BYTES: usize = 24 + 48 + 96;

/// What the entries of a tree look like.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub width: Width,
    pub order: Order,
}

/// A cold child.
#[derive(Debug)]
pub(super) struct Cold {
    pub page: ColdPage,
    /// Readers borrow from it, so only a new child gives this memory back.
    content: OnceLock<Tracked<Node>>,
}

/// The clone is not loaded.
impl Clone for Cold {
    fn clone(&self) -> Cold {
        Cold { page: self.page.clone(), content: OnceLock::new() }
    }
}

impl Drop for Cold {
    fn drop(&mut self) {
        if self.content.get().is_some() {
            self.page.block().file.count_loaded(-(self.loaded_bytes() as i64));
        }
    }
}

impl Cold {
    pub fn node(page: ColdPage) -> Tracked<Node> {
        Tracked::new(Node::Cold(Cold { page, content: OnceLock::new() }))
    }

    /// The length of its packed entries.
    pub fn len(&self) -> usize {
        self.page.summary().len as usize
    }

    /// About the memory of its content.
    pub fn loaded_bytes(&self) -> usize {
        self.len() + self.len() / 8
    }

    /// Its content, if that is in memory.
    pub fn loaded(&self) -> Option<&Tracked<Node>> {
        self.content.get()
    }

    /// Its content, which stays in memory.
    #[inline(never)]
    pub fn load(&self, layout: Layout) -> &Tracked<Node> {
        self.page.set_used(true);
        self.loaded().unwrap_or_else(|| {
            cold::charge(self.loaded_bytes());
            self.keep(layout.read(&[self]).swap_remove(0))
        })
    }

    /// Keeps content that was read, unless another thread was faster.
    pub fn keep(&self, content: Tracked<Node>) -> &Tracked<Node> {
        self.page.set_used(true);
        self.content.get_or_init(|| {
            self.page.block().file.count_loaded(self.loaded_bytes() as i64);
            content
        })
    }

    /// True if its first entry comes after this one. `None` if only its content can tell.
    pub fn begins_after(&self, order: Order, mark: u64, first: &[u8]) -> Option<bool> {
        let Summary { mark: own_mark, name, .. } = self.page.summary();
        if *own_mark != mark {
            return Some(*own_mark > mark);
        }
        let may_be_cut = order == Order::Hash || name.len() == NAME_LEN_MAX;
        (!may_be_cut || !first.starts_with(name)).then(|| **name > *first)
    }

    pub fn huge_len(&self) -> u32 {
        if self.len() >= HUGE_LEN_MIN { self.page.summary().len } else { 0 }
    }
}

impl Layout {
    /// The weight that a page of this length takes out of the memory by going cold. It is never 0,
    /// so the sum also tells whether a tree has cold children.
    pub fn cold_bytes(self, len: usize) -> usize {
        let weight = if self.is_queue() { len } else { len / 2 * 3 };
        weight.saturating_sub(COLD_CHILD_BYTES).max(1)
    }

    /// True for a list or a stream.
    pub fn is_queue(self) -> bool {
        matches!(self.order, Order::Place | Order::Bytes)
    }

    /// Reads the content of cold children, and does not keep it.
    pub fn read(self, children: &[&Cold]) -> Vec<Tracked<Node>> {
        let mut nodes = vec![None; children.len()];
        self.read_each(children, &mut |at, node| nodes[at] = Some(node));
        nodes.into_iter().flatten().collect()
    }

    /// Shows the position and the content of each child as soon as it is read, in any order.
    pub fn read_each(self, children: &[&Cold], see: &mut dyn FnMut(usize, Tracked<Node>)) {
        let blocks: Vec<BlockRef> = children.iter().map(|child| child.page.block()).collect();
        let read = cold::read_each(&blocks, &mut |at, packed| match self
            .unpack(children[at].page.summary(), packed)
        {
            Ok(node) => see(at, Tracked::new(node)),
            Err(_) => cold::raise(blocks[at].damaged("the page does not match its summary")),
        });
        read.unwrap_or_else(|failure| cold::raise(failure));
    }

    /// The node in the block of a page with this summary.
    pub fn unpack(self, summary: &Summary, packed: Cow<'_, [u8]>) -> Result<Node, Malformed> {
        let len = packed.len();
        let (node, count) =
            if summary.is_branch { self.branch(&packed)? } else { self.leaf(packed.into_owned())? };
        let is_sound = (count, len) == (summary.count as usize, summary.len as usize);
        if is_sound { Ok(node) } else { Err(BAD_PARTS) }
    }

    /// The leaf of these packed entries, and their number.
    pub fn leaf(self, mut packed: Vec<u8>) -> Result<(Node, usize), Malformed> {
        let count = Entries::check(&packed, self.width)?;
        let first = Entries::new(&packed, self.width).next().ok_or(BAD_PARTS)?;
        if self.order == Order::Score && !Score::is_packed(first.second) {
            return Err(BAD_PARTS);
        }
        if count == 1 && Single::is_for(first, self.order) {
            return Ok((Node::Single(packed.into()), count));
        }
        packed.shrink_to_fit();
        Ok((Node::Leaf(Page::of_packed(packed, count)), count))
    }

    /// Cuts packed entries into the leaves of one branch. Returns their number too.
    fn branch(self, mut packed: &[u8]) -> Result<(Node, usize), Malformed> {
        let (mut children, mut total) = (Vec::with_capacity(CHILDREN_MAX), 0);
        while !packed.is_empty() {
            // The leaves were at most `CHILDREN_MAX`, but some may have been overlong. The last one
            // takes all the rest then, so that a step of a path still fits into its byte.
            let len_max = if children.len() < 2 * CHILDREN_MAX { PAGE_LEN_MAX } else { usize::MAX };
            let (mut entries, mut len) = (Entries::new(packed, self.width), 0);
            while entries.next().is_some() {
                let end = packed.len() - entries.rest_len();
                if len > 0 && end > len_max {
                    break;
                }
                len = end;
            }
            let (leaf, count) = self.leaf(packed[..len].to_vec())?;
            let mark = leaf.first_mark(self);
            children.push(Child::new(Tracked::new(leaf), count, mark));
            (packed, total) = (&packed[len..], total + count);
        }
        Ok((Node::Branch(children), total))
    }
}

/// Sees a leaf or a cold child with the numbers of its entries. False ends the walk.
pub(super) type SeeLeaf<'s, 't> = &'s mut dyn FnMut(&'t Tracked<Node>, Range<usize>) -> bool;

/// Shows the leaves and cold children that have entries in `wanted`, below a node with `numbers`.
pub(super) fn walk<'t>(
    node: &'t Tracked<Node>,
    mut numbers: Range<usize>,
    wanted: &Range<usize>,
    is_reversed: bool,
    see: SeeLeaf<'_, 't>,
) -> bool {
    let Node::Branch(children) = &**node else { return see(node, numbers) };
    let overlaps = |it: &Range<usize>| it.start < wanted.end && wanted.start < it.end;
    let mut children = children.iter();
    while overlaps(&numbers)
        && let Some(child) = if is_reversed { children.next_back() } else { children.next() }
    {
        let own = if is_reversed {
            numbers.end -= child.count();
            numbers.end..numbers.end + child.count()
        } else {
            numbers.start += child.count();
            numbers.start - child.count()..numbers.start
        };
        if overlaps(&own) && !walk(&child.node, own, wanted, is_reversed, see) {
            return false;
        }
    }
    true
}

/// The position of the child with the entry of this number. The number then counts in that child.
fn child_with(children: &[Child], number: &mut usize) -> usize {
    let mut at = 0;
    while *number >= children[at].count() {
        (*number, at) = (*number - children[at].count(), at + 1);
    }
    at
}

impl Node {
    pub(super) fn as_cold(&self) -> Option<&Cold> {
        if let Node::Cold(cold) = self { Some(cold) } else { None }
    }

    /// The cold child, if its content is not in memory.
    pub(super) fn as_unloaded(&self) -> Option<&Cold> {
        self.as_cold().filter(|cold| cold.loaded().is_none())
    }

    /// The packed entries of a leaf. Any other node has none of its own.
    pub(super) fn packed(&self) -> &[u8] {
        match self {
            Node::Leaf(page) => page.as_ref().bytes,
            Node::Single(bytes) => bytes,
            Node::Branch(_) | Node::Picks(_) | Node::Cold(_) => &[],
        }
    }

    /// The length of all packed entries below it.
    pub(super) fn len(&self) -> usize {
        match self {
            Node::Branch(children) => children.iter().map(|child| child.node.len()).sum(),
            Node::Cold(cold) => cold.len(),
            leaf => leaf.packed().len(),
        }
    }

    /// Its part of [`Tree::cold_bytes`].
    pub(super) fn cold_bytes(&self, layout: Layout) -> usize {
        match self {
            Node::Branch(children) => children.iter().map(|it| it.node.cold_bytes(layout)).sum(),
            Node::Cold(cold) => layout.cold_bytes(cold.len()),
            Node::Leaf(_) | Node::Single(_) | Node::Picks(_) => 0,
        }
    }

    /// The first leaf or cold child.
    pub(super) fn first_leaf(&self) -> &Node {
        let mut node = self;
        while let Node::Branch(children) = node {
            node = &children[0].node;
        }
        node
    }

    /// The exact mark of the first entry.
    pub(super) fn first_mark(&self, layout: Layout) -> u64 {
        match self.first_leaf() {
            Node::Cold(cold) => cold.page.summary().mark,
            leaf => leaf.first_entry(layout.width).map_or(0, |entry| layout.order.mark(entry)),
        }
    }

    fn children_mut(node: &mut Tracked<Node>) -> &mut [Child] {
        let Node::Branch(children) = Tracked::make_mut(node) else {
            unreachable!("the caller has seen a branch")
        };
        children
    }
}

impl Tree {
    pub(super) fn layout(&self) -> Layout {
        Layout { width: self.width, order: self.order }
    }

    /// The part of its weight that is on disk. A read does not change it.
    #[inline]
    pub fn cold_bytes(&self) -> usize {
        self.cold_bytes
    }

    /// Shows the leaves and cold children that have entries with these numbers.
    pub(super) fn walk<'t>(
        &'t self,
        wanted: Range<usize>,
        is_reversed: bool,
        see: SeeLeaf<'_, 't>,
    ) {
        if wanted.start < wanted.end.min(self.count) {
            walk(&self.root, 0..self.count, &wanted, is_reversed, see);
        }
    }

    /// True unless its first or its last entry is in a cold child.
    pub fn has_resident_end(&self, is_last: bool) -> bool {
        let mut node = &*self.root;
        while let Node::Branch(children) = node {
            node = &children[if is_last { children.len() - 1 } else { 0 }].node;
        }
        node.as_cold().is_none()
    }

    /// The leaf or cold child with an entry, and the numbers of all its entries.
    pub(super) fn leaf_with(&self, number: usize) -> (&Tracked<Node>, Range<usize>) {
        let mut found = (&self.root, 0..self.count);
        self.walk(number..number + 1, number > self.count / 2, &mut |node, numbers| {
            found = (node, numbers);
            false
        });
        found
    }

    /// The content of a cold child, and any other node itself.
    pub(super) fn content<'t>(&self, node: &'t Tracked<Node>) -> &'t Tracked<Node> {
        node.as_cold().map_or(node, |cold| cold.load(self.layout()))
    }

    /// Replaces the cold child that has the entry with this number. Returns the way to it.
    pub(super) fn replace_cold(&mut self, mut number: usize, content: Tracked<Node>) -> Path {
        let (layout, mut path) = (self.layout(), Path::default());
        let mut node = &mut self.root;
        while node.as_cold().is_none() {
            let children = Node::children_mut(node);
            let at = child_with(children, &mut number);
            path.steps[path.len] = at as u8;
            path.len += 1;
            node = &mut children[at].node;
        }
        self.cold_bytes -= node.cold_bytes(layout);
        *node = content;
        path
    }

    /// Prepares a change of the page at the end of `steps`, which the caller has read: replaces a
    /// cold child on the way by its content. Returns the number of the page's first entry if the
    /// change leaves no entry there.
    pub(super) fn warm(&mut self, steps: &[u8], lost_entries: usize) -> Option<usize> {
        let (mut node, mut count, mut content) = (&self.root, self.count, None);
        for depth in 0..=steps.len() {
            if node.as_cold().is_some() {
                node = self.content(node);
                content = Some(Tracked::clone(node));
            }
            if let (Node::Branch(children), Some(step)) = (&**node, steps.get(depth)) {
                let child = &children[usize::from(*step)];
                (node, count) = (&child.node, child.count());
            }
        }
        if let Some(content) = content {
            self.replace_cold(self.number_at(steps), content);
        }
        (count == lost_entries).then(|| self.number_at(steps))
    }

    /// The number of the first entry of the leaf or cold child to which these steps lead.
    fn number_at(&self, steps: &[u8]) -> usize {
        let (mut node, mut number) = (&self.root, 0);
        for step in steps {
            let Node::Branch(children) = &**node else { break };
            let (before, rest) = children.split_at(usize::from(*step));
            number += before.iter().map(Child::count).sum::<usize>();
            node = &rest[0].node;
        }
        number
    }

    /// Makes the mark exact of the child that begins with this entry, after the page before it has
    /// gone. A mark that is too low would lead the search for a stream's groups to a cold page.
    pub(super) fn correct_mark(&mut self, mut number: usize) {
        if self.order != Order::Bytes || number >= self.count {
            return;
        }
        let layout = self.layout();
        let mut node = &mut self.root;
        while number > 0 && matches!(**node, Node::Branch(_)) {
            let children = Node::children_mut(node);
            let at = child_with(children, &mut number);
            let child = &mut children[at];
            child.mark = child.node.first_mark(layout);
            node = &mut child.node;
        }
    }
}
