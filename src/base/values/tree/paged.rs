//! A tree as the parts of `values::paging`. It is loaded with the pages and branches that it was
//! written with, so that they keep their blocks.

use std::borrow::Cow;
use std::ops::Range;

use super::cold::{Cold, Layout};
use super::totals::Adder;
use super::{Child, LEVELS_MAX, Node, Order, Tree};
use crate::codec::Malformed;
use crate::values::cold;
use crate::values::cold_page::{ColdPage, NAME_LEN_MAX, Summary};
use crate::values::page::Width;
use crate::values::paging::{
    BAD_PARTS, BlockCell, BlockId, PageSink, PageSource, Part, ResidentPage, Tracked,
};

/// Shows a page with these packed entries to a sink: as a leaf, or as a branch that begins with
/// plain bytes.
type ShowPage<'a> = &'a dyn Fn(&BlockCell, &[u8], &mut dyn PageSink);

/// Gets the first bytes of a page that was shown as a branch, and reads that branch to its end.
/// Returns the packed entries.
type LoadPage<'a> = &'a mut dyn FnMut(Vec<u8>, &mut dyn PageSource) -> Result<Vec<u8>, Malformed>;

/// A longer branch of a queue is stored leaf by leaf. One with short elements has 64 KB.
pub const BLOCK_LEN_MAX: usize = 1 << 20;

/// The entries of a stream have marks from this one on, and its other rows have lower ones.
pub const ENTRY_MARK_MIN: u64 = 0xf0 << 56;

// With its count and its block a node fits the allocator's class of 48 bytes.
const _: () = assert!(size_of::<Node>() <= 32);

/// A node that a cold child may replace: a leaf, or in a queue a branch of leaves.
pub(super) struct Candidate<'t> {
    pub node: &'t Tracked<Node>,
    layout: Layout,
    count: usize,
    is_at_end: bool,
}

impl<'t> Candidate<'t> {
    /// The node with these `numbers` in a tree of `total` entries, if it is a candidate.
    pub fn of(
        node: &'t Tracked<Node>,
        layout: Layout,
        numbers: Range<usize>,
        total: usize,
    ) -> Option<Candidate<'t>> {
        let has_form = match &**node {
            Node::Leaf(_) | Node::Single(_) => true,
            Node::Branch(children) => layout.is_queue() && !children[0].node.is_branch(),
            Node::Picks(_) | Node::Cold(_) => false,
        };
        // Each command on a stream reads its head or its groups, so only its entries go cold.
        let is_needed = || layout.order == Order::Bytes && node.first_mark(layout) < ENTRY_MARK_MIN;
        let (count, is_at_end) = (numbers.len(), numbers.start == 0 || numbers.end == total);
        (has_form && !is_needed()).then_some(Candidate { node, layout, count, is_at_end })
    }

    pub fn digest(&self) -> u64 {
        Adder::run(self.node, self.count, self.layout, 0..self.count, true).digest
    }

    /// The packed entries of all leaves of a branch.
    fn join(&self, leaves: &[Child]) -> Option<Vec<u8>> {
        let cold: Vec<&Cold> = leaves.iter().filter_map(|leaf| leaf.node.as_cold()).collect();
        let read = cold::catch(|| self.layout.read(&cold)).ok()?;
        let (mut read, mut packed) = (read.iter(), Vec::with_capacity(self.node.len()));
        for Child { node, .. } in leaves {
            let leaf = if node.as_cold().is_some() { read.next()? } else { node };
            packed.extend_from_slice(leaf.packed());
        }
        Some(packed)
    }
}

impl ResidentPage for Candidate<'_> {
    fn pack(&self) -> Option<(Cow<'_, [u8]>, Summary)> {
        let content = match &**self.node {
            // A queue changes at its ends. There a push or a pop should cost only one leaf.
            Node::Branch(_) if self.is_at_end || self.node.len() > BLOCK_LEN_MAX => return None,
            Node::Branch(leaves) => Cow::Owned(self.join(leaves)?),
            leaf => Cow::Borrowed(leaf.packed()),
        };
        Some((content, self.summary(self.digest())))
    }

    fn summary(&self, digest: u64) -> Summary {
        let Candidate { node, layout, count, .. } = *self;
        let name: &[u8] = match (layout.order, node.first_leaf()) {
            // No search needs it: an equal hash nearly always means that this page is wanted.
            (Order::Place | Order::Hash, _) => &[],
            (_, Node::Cold(cold)) => &cold.page.summary().name,
            (_, leaf) => leaf.first_entry(layout.width).map_or(&[], |entry| entry.first),
        };
        Summary {
            digest,
            mark: node.first_mark(layout),
            name: name[..name.len().min(NAME_LEN_MAX)].into(),
            count: count as u32,
            len: u32::try_from(node.len()).expect("no request has an entry of 4 GB"),
            is_branch: node.is_branch(),
        }
    }
}

impl Node {
    /// True for a branch, also for a cold one.
    fn is_branch(&self) -> bool {
        matches!(self, Node::Branch(_))
            || self.as_cold().is_some_and(|it| it.page.summary().is_branch)
    }
}

impl Tree {
    /// Shows its branches to `sink`. A tree that must stay in memory has a `show` for its pages.
    pub fn show_pages(&self, sink: &mut dyn PageSink, show: Option<ShowPage<'_>>) {
        self.show_node(&self.root, 0..self.count, sink, show);
    }

    fn show_node(
        &self,
        node: &Tracked<Node>,
        numbers: Range<usize>,
        sink: &mut dyn PageSink,
        show: Option<ShowPage<'_>>,
    ) {
        let mut start = numbers.start;
        if show.is_none()
            && let Some(page) = Candidate::of(node, self.layout(), numbers, self.count)
            && sink.page(node.cell(), &page)
        {
            return;
        }
        match (&**node, show) {
            (Node::Picks(_), _) => unreachable!("no key holds a reply"),
            (Node::Cold(cold), _) => sink.cold_page(&cold.page),
            (Node::Branch(children), _) => {
                if sink.enter(node.cell()) {
                    for child in children {
                        self.show_node(&child.node, start..start + child.count(), sink, show);
                        start += child.count();
                    }
                    sink.leave(node.cell());
                }
            }
            (leaf, Some(show)) => show(node.cell(), leaf.packed(), sink),
            (leaf, None) => sink.leaf(node.cell(), leaf.packed()),
        }
    }

    /// True if it is partly cold, or unchanged since it was stored. A root that is the root of
    /// `other` too may have got its block there.
    pub fn is_stored_beside(&self, other: &Tree) -> bool {
        let has_block = self.root.cell().get() != BlockId::default();
        self.cold_bytes > 0 || has_block && !Tracked::ptr_eq(&self.root, &other.root)
    }

    /// Reads the parts of [`Tree::show_pages`]. A tree that must stay in memory has a `load_page`.
    /// The caller checks the order of the entries.
    pub fn load_pages(
        source: &mut dyn PageSource,
        width: Width,
        order: Order,
        load_page: Option<LoadPage<'_>>,
    ) -> Result<Tree, Malformed> {
        let layout = Layout { width, order };
        let mut loader = Loader { layout, load_page, leaf_depth: None, demoted: 0 };
        let root = loader.node(source.next_part()?, 0, source)?;
        let (count, node) = (root.count(), root.node);
        let (huge_len, cold_bytes) = (node.huge_len(), node.cold_bytes(layout));
        Ok(Tree { huge_len, cold_bytes, root: node, count, width, order })
    }
}

struct Loader<'a> {
    layout: Layout,
    load_page: Option<LoadPage<'a>>,
    /// All leaves must have the depth of the first one.
    leaf_depth: Option<usize>,
    /// The number of plain leaves that have gone cold.
    demoted: usize,
}

impl Loader<'_> {
    /// Reads the node that begins with `part`.
    fn node(
        &mut self,
        part: Part,
        depth: usize,
        source: &mut dyn PageSource,
    ) -> Result<Child, Malformed> {
        let may_be_cold = self.load_page.is_none();
        let (count, node) = match part {
            Part::Branch(block) if depth + 1 < LEVELS_MAX => {
                return self.branch(block, depth, source);
            }
            Part::Leaf(block, packed) => {
                let (leaf, count) = self.layout.leaf(packed)?;
                let mut node = Tracked::loaded(block, leaf);
                if may_be_cold
                    && let Some(page) = Candidate::of(&node, self.layout, 0..count, count)
                    && let Some(block) = source.block_to_demote(block)
                {
                    node = Cold::node(ColdPage::new(page.summary(page.digest()), block));
                    self.demoted += 1;
                }
                (count, node)
            }
            Part::Page(block, summary, packed) if may_be_cold => {
                let node = self.layout.unpack(&summary, packed.into())?;
                (summary.count as usize, Tracked::loaded(block, node))
            }
            Part::Cold(page) if may_be_cold => (page.summary().count as usize, Cold::node(page)),
            _ => return Err(BAD_PARTS),
        };
        let depth = depth + usize::from(node.is_branch());
        if *self.leaf_depth.get_or_insert(depth) != depth {
            return Err(BAD_PARTS);
        }
        let mark = node.first_mark(self.layout);
        Ok(Child::new(node, count, mark))
    }

    fn branch(
        &mut self,
        block: BlockId,
        depth: usize,
        source: &mut dyn PageSource,
    ) -> Result<Child, Malformed> {
        let (mut children, demoted_before) = (Vec::<Child>::new(), self.demoted);
        loop {
            match source.next_part()? {
                Part::Bytes(first) if children.is_empty() => {
                    let packed = self.load_page.as_mut().ok_or(BAD_PARTS)?(first, source)?;
                    return self.node(Part::Leaf(block, packed), depth, source);
                }
                // A step of a path has one byte.
                Part::End if (1..usize::from(u8::MAX)).contains(&children.len()) => break,
                part => children.push(self.node(part, depth + 1, source)?),
            }
        }
        children.shrink_to_fit();
        let (count, mark) = (children.iter().map(Child::count).sum(), children[0].mark);
        // Its block lacks the new summaries. It is written again, so the next start reads no leaf.
        let block = if self.demoted == demoted_before { block } else { BlockId::default() };
        Ok(Child::new(Tracked::loaded(block, Node::Branch(children)), count, mark))
    }
}
