//! Trees that are made at once, from entries in order.

use triomphe::Arc;

use super::{CHILDREN_MAX, Child, Node, Order, PAGE_LEN_MAX, Single, Tree, child_of};
use crate::values::hash;
use crate::values::page::{Entries, Entry, Page, Width};

/// A new tree leaves room in its pages for some more entries.
const PAGE_LEN_FILLED: usize = PAGE_LEN_MAX / 8 * 7;

/// The leaves of a new tree.
struct Leaves {
    done: Vec<Child>,
    /// The entries after them.
    page: Page,
    width: Width,
    order: Order,
}

impl Leaves {
    fn new(width: Width, order: Order) -> Leaves {
        Leaves { done: Vec::new(), page: Page::default(), width, order }
    }

    /// Appends an entry. `single` is its leaf, if it has one of its own.
    fn push(&mut self, entry: Entry<'_>, single: Option<&Arc<Node>>) {
        if single.is_some() || self.page.len() + entry.packed_len(self.width) > PAGE_LEN_FILLED {
            self.end_page();
        }
        match single.cloned() {
            Some(node) => self.done.push(Child { node, count: 1, mark: self.order.mark(entry) }),
            None => self.page.push(entry, self.width),
        }
    }

    fn end_page(&mut self) {
        if self.page.count() > 0 {
            self.done.push(child_of(std::mem::take(&mut self.page), self.width, self.order));
        }
    }

    fn into_tree(mut self) -> Tree {
        if self.done.is_empty() {
            return Tree::of_page(self.page, self.width, self.order);
        }
        self.end_page();
        let mut level = self.done;
        while level.len() > 1 {
            let branch = |children: &[Child]| Child {
                count: children.iter().map(|child| child.count).sum(),
                mark: children[0].mark,
                node: Arc::new(Node::Branch(children.to_vec())),
            };
            level = level.chunks(CHILDREN_MAX / 8 * 7).map(branch).collect();
        }
        let Child { node, count, .. } = level.pop().expect("one node is left");
        Tree { root: node, count, width: self.width, order: self.order }
    }
}

/// An entry with the hash of its first field, and its leaf if it has one of its own.
type Hashed<'t> = (u64, Entry<'t>, Option<&'t Arc<Node>>);

/// Appends the entries below a node.
fn gather<'t>(node: &'t Arc<Node>, width: Width, hashed: &mut Vec<Hashed<'t>>) {
    let (entries, single) = match &**node {
        Node::Leaf(page) => (page.as_ref().entries(width), None),
        Node::Single(bytes) => (Entries::new(bytes, width), Some(node)),
        Node::Branch(children) => {
            return children.iter().for_each(|child| gather(&child.node, width, hashed));
        }
    };
    hashed.extend(entries.map(|entry| (hash(entry.first), entry, single)));
}

impl Tree {
    /// A tree of entries that are in order.
    pub fn build(entries: &mut dyn Iterator<Item = Entry<'_>>, width: Width, order: Order) -> Tree {
        let mut leaves = Leaves::new(width, order);
        for entry in entries {
            let single = match order {
                Order::Score => Single::of_member(entry),
                _ => Single::of_entry(entry, width),
            };
            leaves.push(entry, single.as_ref().map(Single::node));
        }
        leaves.into_tree()
    }

    /// The same entries in the order of the hashes of their first fields. Both trees share the
    /// leaves of long entries.
    pub fn by_hash(&self) -> Tree {
        let mut hashed = Vec::with_capacity(self.count);
        gather(&self.root, self.width, &mut hashed);
        hashed.sort_unstable_by_key(|(hash, entry, _)| (*hash, entry.first));
        let mut leaves = Leaves::new(self.width, Order::Hash);
        for (_, entry, single) in hashed {
            leaves.push(entry, single);
        }
        leaves.into_tree()
    }
}
