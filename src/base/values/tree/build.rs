//! Trees that are made at once, from entries in order.

use super::cold::Layout;
use super::{CHILDREN_MAX, Child, Found, Node, Order, PAGE_LEN_MAX, Single, Tree, child_of};
use crate::values::hash;
use crate::values::page::{Entries, Entry, Page, PageRef, Width};
use crate::values::paging::Tracked;

/// A new tree leaves space in its pages for some more entries.
const PAGE_LEN_FILLED: usize = PAGE_LEN_MAX / 8 * 7;

/// About the most entries that are sorted at a time. Each takes 48 bytes meanwhile, which is
/// several times the memory of a short entry.
const BUCKET_ENTRIES: usize = 16 << 10;

/// Beyond this number the buckets grow instead, so that their last pages stay in the cache.
const BUCKETS_MAX: usize = 256;

/// Builds a tree from entries that come in order.
pub struct TreeBuilder {
    /// The full leaves.
    done: Vec<Child>,
    /// The entries after them.
    page: Page,
    width: Width,
    order: Order,
}

impl TreeBuilder {
    /// A builder without entries.
    pub fn new(width: Width, order: Order) -> TreeBuilder {
        TreeBuilder { done: Vec::new(), page: Page::default(), width, order }
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: Entry<'_>) {
        let single = Single::is_for(entry, self.order).then(|| Single::new(entry, self.width));
        self.push_shared(entry, single.as_ref().map(Single::node));
    }

    /// Appends an entry. `single` is its leaf, if it has one of its own.
    fn push_shared(&mut self, entry: Entry<'_>, single: Option<&Tracked<Node>>) {
        if single.is_some() || self.page.len() + entry.packed_len(self.width) > PAGE_LEN_FILLED {
            self.end_page();
        }
        match single.cloned() {
            Some(node) => self.done.push(Child::new(node, 1, self.order.mark(entry))),
            None => self.page.push(entry, self.width),
        }
    }

    /// Appends short entries as a page of their own.
    pub fn push_page(&mut self, page: PageRef<'_>) {
        self.end_page();
        self.page = Page::copy_of(page);
    }

    fn end_page(&mut self) {
        if self.page.count() > 0 {
            self.done.push(child_of(std::mem::take(&mut self.page), self.width, self.order));
        }
    }

    /// Appends the entries of a tree in the order of the hashes of their first fields.
    fn extend_by_hash(&mut self, tree: &Tree) {
        let mut hashed = Vec::with_capacity(tree.count);
        visit(&tree.root, tree.layout(), &mut |entry, single| {
            hashed.push((hash(entry.first), entry, single));
        });
        hashed.sort_unstable_by_key(|(hash, entry, _)| (*hash, entry.first));
        for (_, entry, single) in hashed {
            self.push_shared(entry, single);
        }
    }

    /// The tree.
    pub fn finish(mut self) -> Tree {
        if self.done.is_empty() {
            return Tree::of_page(self.page, self.width, self.order);
        }
        self.end_page();
        let mut level = self.done;
        while level.len() > 1 {
            let branch = |children: &[Child]| {
                let count = children.iter().map(Child::count).sum();
                Child::new(Tracked::new(Node::Branch(children.to_vec())), count, children[0].mark)
            };
            level = level.chunks(CHILDREN_MAX / 8 * 7).map(branch).collect();
        }
        let root = level.pop().expect("one node is left");
        let (count, node) = (root.count(), root.node);
        let (width, order) = (self.width, self.order);
        Tree { huge_len: node.huge_len(), root: node, count, cold_bytes: 0, width, order }
    }
}

/// Builds a tree in the order of hashes from entries in any order: a bucket sort. Each bucket is
/// freed once it is sorted, so the sort needs little more memory than the tree.
pub struct HashSorter {
    /// Each has an equal range of the hashes.
    buckets: Vec<TreeBuilder>,
    sorted: TreeBuilder,
}

impl HashSorter {
    /// A sorter for about `count` entries.
    pub fn new(width: Width, count: usize) -> HashSorter {
        let buckets = 0..count.div_ceil(BUCKET_ENTRIES).clamp(1, BUCKETS_MAX);
        let buckets = buckets.map(|_| TreeBuilder::new(width, Order::Place)).collect();
        HashSorter { buckets, sorted: TreeBuilder::new(width, Order::Hash) }
    }

    /// Adds an entry.
    pub fn push(&mut self, entry: Entry<'_>) {
        self.bucket_of(entry).push(entry);
    }

    fn bucket_of(&mut self, entry: Entry<'_>) -> &mut TreeBuilder {
        let number = (u128::from(hash(entry.first)) * self.buckets.len() as u128) >> u64::BITS;
        &mut self.buckets[number as usize]
    }

    /// The tree.
    pub fn finish(mut self) -> Tree {
        for bucket in self.buckets {
            self.sorted.extend_by_hash(&bucket.finish());
        }
        self.sorted.finish()
    }
}

/// A leaf, if it has one entry that would fill most of a new page too. Trees can share it.
fn own_leaf(leaf: &Tracked<Node>) -> Option<&Tracked<Node>> {
    match &**leaf {
        Node::Leaf(page) if page.count() > 1 || page.len() <= PAGE_LEN_FILLED / 2 => None,
        _ => Some(leaf),
    }
}

/// Shows each entry below a node, with its leaf if it has one of its own.
fn visit<'t>(
    node: &'t Tracked<Node>,
    layout: Layout,
    see: &mut impl FnMut(Entry<'t>, Option<&'t Tracked<Node>>),
) {
    let width = layout.width;
    match &**node {
        Node::Cold(cold) => visit(cold.load(layout), layout, see),
        Node::Leaf(page) => {
            let single = own_leaf(node);
            page.as_ref().entries(width).for_each(|entry| see(entry, single));
        }
        Node::Single(bytes) => Entries::new(bytes, width).for_each(|entry| see(entry, Some(node))),
        Node::Branch(children) => children.iter().for_each(|it| visit(&it.node, layout, see)),
        Node::Picks(_) => unreachable!("a reply is only read by numbers"),
    }
}

impl Tree {
    /// A tree of entries that are in order.
    pub fn build(entries: &mut dyn Iterator<Item = Entry<'_>>, width: Width, order: Order) -> Tree {
        let mut builder = TreeBuilder::new(width, order);
        entries.for_each(|entry| builder.push(entry));
        builder.finish()
    }

    /// The entries whose flag is false. Both trees share the leaves of long entries.
    pub fn without(&self, is_removed: &[bool]) -> Tree {
        let (mut builder, mut flags) =
            (TreeBuilder::new(self.width, self.order), is_removed.iter());
        visit(&self.root, self.layout(), &mut |entry, single| {
            if flags.next() == Some(&false) {
                builder.push_shared(entry, single);
            }
        });
        builder.finish()
    }

    /// A list of the entries with these numbers. Both trees share the leaves of long entries.
    pub fn gather(&self, numbers: &mut dyn Iterator<Item = usize>) -> Tree {
        let mut builder = TreeBuilder::new(self.width, Order::Place);
        for number in numbers {
            let Found { page, before, path } = self.at(number);
            let mut leaf = self.content(&self.root);
            for step in &path.steps[..path.len] {
                let Node::Branch(children) = &**leaf else { unreachable!("a path ends at a leaf") };
                leaf = self.content(&children[usize::from(*step)].node);
            }
            let entry = page.entries_from(number - before, self.width).next();
            builder.push_shared(entry.expect("the tree has this number"), own_leaf(leaf));
        }
        builder.finish()
    }

    /// The same entries in the order of the hashes of their first fields. Both trees share the
    /// leaves of long entries.
    pub fn by_hash(&self) -> Tree {
        // Buckets cost a further copy of each entry, which a sort of a few megabytes is not worth.
        if self.count <= 4 * BUCKET_ENTRIES {
            let mut sorted = TreeBuilder::new(self.width, Order::Hash);
            sorted.extend_by_hash(self);
            return sorted.finish();
        }
        let mut sorter = HashSorter::new(self.width, self.count);
        visit(&self.root, self.layout(), &mut |entry, single| {
            sorter.bucket_of(entry).push_shared(entry, single);
        });
        sorter.finish()
    }
}
