//! Shows the nodes of a tree to a [`Relocation`]. Cold pages stay on disk.

use super::{Child, Node, Tree};
use crate::values::page::{Entries, Page};
use crate::values::paging::Tracked;
use crate::values::path_copy::{PathCopy, Relocatable};
use crate::values::relocation::{Allocation, Relocation};

/// A longer entry has pages of the allocator to itself, and is not copied for the sake of its node.
const COPIED_ENTRY_LEN_MAX: usize = 128 << 10;

/// An empty leaf, which stays behind for a moment when a node moves.
impl Default for Node {
    fn default() -> Node {
        Node::Leaf(Page::default())
    }
}

impl Tree {
    /// Shows its allocations. `twin` is a sorted set's other tree, which shares its long members.
    pub fn relocate(&mut self, relocation: &mut Relocation<'_>, twin: Option<&mut Tree>) {
        // A search in a partly cold tree could read the disk.
        let twin = twin.filter(|twin| twin.cold_bytes == 0);
        relocation.part(self.count, |relocation| relocate_node(&mut self.root, relocation, twin));
    }

    /// The pointer to the leaf of a packed entry, unless another version shares the way to it.
    fn unshared_leaf_of(&mut self, packed: &[u8]) -> Option<&mut Tracked<Node>> {
        let entry = Entries::new(packed, self.width).next()?;
        let (_, path) = self.page_around(self.order.mark(entry), entry.first);
        path.steps[..path.len].iter().try_fold(&mut self.root, |node, &step| {
            let Node::Branch(children) = Tracked::unshared(node)? else { return None };
            Some(&mut children[usize::from(step)].node)
        })
    }
}

fn relocate_node(
    node: &mut Tracked<Node>,
    relocation: &mut Relocation<'_>,
    mut twin: Option<&mut Tree>,
) {
    match Tracked::relocate(node, relocation) {
        Some(Node::Leaf(page)) => page.relocate(relocation),
        Some(Node::Single(bytes)) => relocation.bytes(bytes),
        Some(Node::Branch(children)) => {
            relocation.vec(children);
            for child in children {
                relocation.part(child.count(), |relocation| {
                    relocate_node(&mut child.node, relocation, twin.as_deref_mut());
                });
            }
        }
        Some(Node::Picks(_) | Node::Cold(_)) => {}
        None => {
            if let Some(twin) = twin {
                relocate_member(node, relocation, twin);
            }
        }
    }
}

/// The node and the bytes of a long entry's leaf.
fn allocations_of(leaf: &Tracked<Node>) -> [Allocation; 2] {
    [Tracked::allocation(leaf), Allocation::of(leaf.packed())]
}

/// Moves the leaf of a long member in both trees, if only those two share it.
fn relocate_member(leaf: &mut Tracked<Node>, relocation: &mut Relocation<'_>, twin: &mut Tree) {
    if !matches!(**leaf, Node::Single(_)) || Tracked::strong_count(leaf) != 2 {
        return;
    }
    let from = allocations_of(leaf);
    // A long member is not copied for the sake of its node.
    let [_, should_move] = from.map(|allocation| relocation.should_move(allocation));
    if should_move
        && let Some(other) = twin.unshared_leaf_of(leaf.packed())
        && Tracked::ptr_eq(leaf, other)
    {
        *leaf = Tracked::loaded(leaf.cell().get(), Node::clone(leaf));
        *other = Tracked::clone(leaf);
        for (from, to) in from.into_iter().zip(allocations_of(leaf)) {
            relocation.note_move(from, to);
        }
    }
}

impl Relocatable for Tree {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Tree> {
        Some(Tree { root: relocated_node(&self.root, walk)?, ..*self })
    }
}

impl Relocatable for Child {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Child> {
        let node = relocated_node(&self.node, walk)?;
        Some(Child { node, counted: self.counted.clone(), mark: self.mark })
    }
}

impl Relocatable for Node {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Node> {
        match self {
            Node::Leaf(page) => page.relocated(walk).map(Node::Leaf),
            Node::Single(bytes) => {
                walk.leaf(bytes, |it| Allocation::of(&**it), || bytes.clone()).map(Node::Single)
            }
            Node::Branch(children) => children.relocated(walk).map(Node::Branch),
            Node::Picks(_) | Node::Cold(_) => None,
        }
    }
}

fn relocated_node(node: &Tracked<Node>, walk: &mut PathCopy<'_, '_>) -> Option<Tracked<Node>> {
    match &**node {
        Node::Single(bytes) if bytes.len() > COPIED_ENTRY_LEN_MAX => None,
        Node::Leaf(_) | Node::Single(_) | Node::Branch(_) => node.relocated(walk),
        Node::Picks(_) | Node::Cold(_) => None,
    }
}
