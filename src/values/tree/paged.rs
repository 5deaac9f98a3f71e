//! A tree as the parts of `values::paging`. It is loaded with the pages and branches that it was
//! written with, so that they keep their blocks.

use super::{CHILDREN_MAX, Child, LEVELS_MAX, Node, Order, Single, Tree};
use crate::codec::Malformed;
use crate::values::page::{Entries, Page, Width};
use crate::values::paging::{BAD_PARTS, BlockCell, BlockId, PageSink, PageSource, Part, Tracked};
use crate::values::score::Score;

/// Shows a page with these packed entries to a sink: as a leaf, or as a branch that begins with
/// plain bytes.
type ShowPage<'a> = &'a dyn Fn(&BlockCell, &[u8], &mut dyn PageSink);

/// Gets the first bytes of a page that was shown as a branch, and reads that branch to its end.
/// Returns the packed entries.
type LoadPage<'a> = &'a mut dyn FnMut(Vec<u8>, &mut dyn PageSource) -> Result<Vec<u8>, Malformed>;

// With its count and its block a node fits the allocator's class of 48 bytes.
const _: () = assert!(size_of::<Node>() <= 32);

impl Tree {
    /// Shows its branches to `sink`, and each page by `show`.
    pub fn show_pages(&self, sink: &mut dyn PageSink, show: ShowPage<'_>) {
        show_node(&self.root, sink, show);
    }

    /// Reads the parts of [`Tree::show_pages`]. The caller checks the order of the entries.
    pub fn load_pages(
        source: &mut dyn PageSource,
        width: Width,
        order: Order,
        load_page: LoadPage<'_>,
    ) -> Result<Tree, Malformed> {
        let mut loader = Loader { width, order, load_page, leaf_depth: None };
        let Child { node, count, .. } = loader.node(source.next_part()?, 0, source)?;
        Ok(Tree { huge_len: node.huge_len(), root: node, count, width, order })
    }
}

fn show_node(node: &Tracked<Node>, sink: &mut dyn PageSink, show: ShowPage<'_>) {
    match &**node {
        Node::Leaf(page) => show(node.cell(), page.as_ref().bytes, sink),
        Node::Single(bytes) => show(node.cell(), bytes, sink),
        Node::Picks(_) => unreachable!("no key holds a reply"),
        Node::Branch(children) => {
            if sink.enter(node.cell()) {
                for child in children {
                    show_node(&child.node, sink, show);
                }
                sink.leave(node.cell());
            }
        }
    }
}

struct Loader<'a> {
    width: Width,
    order: Order,
    load_page: LoadPage<'a>,
    /// All leaves must have the depth of the first one.
    leaf_depth: Option<usize>,
}

impl Loader<'_> {
    /// Reads the node that begins with `part`.
    fn node(
        &mut self,
        part: Part,
        depth: usize,
        source: &mut dyn PageSource,
    ) -> Result<Child, Malformed> {
        let block = match part {
            Part::Leaf(block, packed) => return self.leaf(block, packed, depth),
            Part::Branch(block) if depth < LEVELS_MAX => block,
            _ => return Err(BAD_PARTS),
        };
        let mut children: Vec<Child> = Vec::new();
        loop {
            match source.next_part()? {
                Part::Bytes(first) if children.is_empty() => {
                    let packed = (self.load_page)(first, source)?;
                    return self.leaf(block, packed, depth);
                }
                Part::End if (1..=CHILDREN_MAX).contains(&children.len()) => break,
                part => children.push(self.node(part, depth + 1, source)?),
            }
        }
        children.shrink_to_fit();
        let (count, mark) = (children.iter().map(|child| child.count).sum(), children[0].mark);
        Ok(Child { node: Tracked::loaded(block, Node::Branch(children)), count, mark })
    }

    fn leaf(&mut self, block: BlockId, packed: Vec<u8>, depth: usize) -> Result<Child, Malformed> {
        let count = Entries::check(&packed, self.width)?;
        let first = Entries::new(&packed, self.width).next().ok_or(BAD_PARTS)?;
        let has_mark = self.order != Order::Score || Score::is_packed(first.second);
        if *self.leaf_depth.get_or_insert(depth) != depth || !has_mark {
            return Err(BAD_PARTS);
        }
        let mark = self.order.mark(first);
        let node = if count == 1 && Single::is_for(first, self.order) {
            Node::Single(packed.into())
        } else {
            Node::Leaf(Page::of_packed(packed, count))
        };
        Ok(Child { node: Tracked::loaded(block, node), count, mark })
    }
}
