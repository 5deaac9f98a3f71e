//! Leaves with one long entry. Such a leaf never changes: a new neighbour goes into another leaf,
//! and a new value or score makes a new leaf. That serves two purposes.
//!
//! - A change of a page moves or copies its bytes. Beside a value of 100 MB, the change of a short
//!   entry would cost as much as that value.
//! - A large sorted set has each entry in two trees. Two copies of a short entry take less memory
//!   than the pointers to one copy would, but both trees point to the one leaf of a long entry.

use super::{Child, Found, Node, Order, Splice, Tree, child_of, join_if_small, shrink_if_sparse};
use crate::values::page::{Entry, Page, Width, put_field};
use crate::values::paging::Tracked;

/// From this length on any entry has a leaf of its own, as a list's element has in Redis.
const ENTRY_LEN_MIN: usize = 8 << 10;

/// From this length on a member of a sorted set has a leaf of its own. The leaf and its places in
/// two branches take some 130 bytes, and it cuts the page of its neighbours in two.
const MEMBER_LEN_MIN: usize = 192;

/// From this length on an entry or a string is huge: a node may lack the memory for one copy of it.
pub const HUGE_LEN_MIN: usize = 16 << 20;

/// A leaf with one entry.
#[derive(Debug)]
pub struct Single(Tracked<Node>);

impl Single {
    /// A leaf for an entry, if that is long.
    #[inline]
    pub fn of_entry(entry: Entry<'_>, width: Width) -> Option<Single> {
        (entry.first.len() + entry.second.len() >= ENTRY_LEN_MIN).then(|| Single::new(entry, width))
    }

    /// A leaf for both trees of a sorted set, if the member is long.
    #[inline]
    pub fn of_member(entry: Entry<'_>) -> Option<Single> {
        (entry.first.len() >= MEMBER_LEN_MIN).then(|| Single::new(entry, Width::Two))
    }

    /// True if an entry gets a leaf of its own in a tree of this order.
    pub(super) fn is_for(entry: Entry<'_>, order: Order) -> bool {
        match order {
            Order::Score => entry.first.len() >= MEMBER_LEN_MIN,
            _ => entry.first.len() + entry.second.len() >= ENTRY_LEN_MIN,
        }
    }

    pub(super) fn new(entry: Entry<'_>, width: Width) -> Single {
        let mut bytes = Vec::with_capacity(entry.packed_len(width));
        put_field(&mut bytes, entry.first);
        if width == Width::Two {
            put_field(&mut bytes, entry.second);
        }
        Single(Tracked::new(Node::Single(bytes.into())))
    }

    pub(super) fn node(&self) -> &Tracked<Node> {
        &self.0
    }
}

impl Tree {
    /// The leaf of the first entry, if it has one of its own.
    pub fn first_single(&self) -> Option<Single> {
        let mut node = &self.root;
        while let Node::Branch(children) = &**node {
            node = &children.first()?.node;
        }
        matches!(**node, Node::Single(_)).then(|| Single(Tracked::clone(node)))
    }

    /// [`Tree::insert`] of an entry that has this leaf in another list.
    pub fn insert_single(&mut self, number: usize, entry: Entry<'_>, single: &Single) {
        let (Found { page, before, path }, width) = (self.at(number), self.width);
        let (at, entry, single) = (page.place(number - before, width), Some(entry), Some(single));
        let splice = Splice { place: at..at, removed: 0, entry, single, width, order: self.order };
        self.apply(&path, &splice);
    }

    /// Gives each long entry a leaf of its own. A sorted set that was written straight to the disk
    /// has several in one page, because each cold leaf takes memory. No page may be cold.
    pub fn separate_long_entries(&mut self) {
        let Tree { width, order, .. } = *self;
        let mut number = 0;
        while number < self.count {
            let (leaf, numbers) = self.leaf_with(number);
            let long = match &**leaf {
                Node::Leaf(page) => page.as_ref().find(width, |it| Single::is_for(it, order)),
                _ => None,
            };
            let Some((at, place, entry)) = long else {
                number = numbers.end;
                continue;
            };
            let (single, path) = (Single::new(entry, width), self.at(number).path);
            let (entry, single) = (single.0.first_entry(width), Some(&single));
            self.apply(&path, &Splice { place, removed: 1, entry, single, width, order });
            number = numbers.start + at + 1;
        }
    }

    /// The length of the longest entry if that is huge, or else 0.
    pub fn huge_len(&self) -> usize {
        self.huge_len as usize
    }

    /// Call it after a change.
    #[cold]
    pub(super) fn update_huge_len(&mut self, splice: &Splice<'_>) {
        self.huge_len = match splice.single {
            _ if splice.place.len() >= HUGE_LEN_MIN => self.root.huge_len(),
            Some(Single(node)) => self.huge_len.max(node.huge_len()),
            None => self.huge_len,
        };
    }
}

impl Node {
    /// The length of its longest huge entry, or 0. It visits all leaves.
    pub(super) fn huge_len(&self) -> u32 {
        match self {
            Node::Single(bytes) if bytes.len() >= HUGE_LEN_MIN => {
                u32::try_from(bytes.len()).unwrap_or(u32::MAX)
            }
            Node::Single(_) | Node::Leaf(_) | Node::Picks(_) => 0,
            Node::Cold(cold) => cold.huge_len(),
            Node::Branch(children) => {
                children.iter().fold(0, |len, it| len.max(it.node.huge_len()))
            }
        }
    }
}

impl Splice<'_> {
    /// True if the change brings a single, or if its leaf is one.
    #[inline]
    pub(super) fn meets_single(&self, leaf: &Node) -> bool {
        self.single.is_some() || matches!(leaf, Node::Single(_))
    }
}

/// Makes a change that meets a single, at the leaf `at`.
pub(super) fn splice(leaves: &mut Vec<Child>, at: usize, splice: &Splice<'_>) {
    let Splice { width, order, removed, .. } = *splice;
    let new = splice.entry.map(|entry| match splice.single {
        Some(Single(node)) => Child::new(Tracked::clone(node), 1, order.mark(entry)),
        None => {
            let mut page = Page::default();
            page.push(entry, width);
            child_of(page, width, order)
        }
    });
    let (old, place) = (&mut leaves[at], splice.place.clone());
    let changed = match &*old.node {
        _ if removed == old.count() => {
            let changed = usize::from(new.is_some());
            leaves.splice(at..=at, new);
            shrink_if_sparse(leaves);
            changed
        }
        Node::Single(_) if place.start > 0 => {
            leaves.splice(at + 1..at + 1, new);
            2
        }
        Node::Single(_) => {
            // The old mark is only a lower bound, and may lie below that of the new entry.
            old.mark = old.node.first_entry(width).map_or(0, |entry| order.mark(entry));
            leaves.splice(at..at, new);
            2
        }
        _ => {
            let Node::Leaf(page) = Tracked::make_mut(&mut old.node) else {
                unreachable!("it is a leaf")
            };
            // Cut the page at the new entry. A part without entries is removed below.
            page.splice(place.clone(), removed, None, width);
            let count = page.as_ref().number_at(place.start, width);
            let right = child_of(page.split_off(count, place.start), width, order);
            old.set_count(count);
            leaves.splice(at + 1..at + 1, new.into_iter().chain([right]));
            3
        }
    };
    // Short pages join their neighbours, also two that a single has kept apart. From the right,
    // because a join moves the leaves after it.
    for at in (at..leaves.len().min(at + changed.max(1))).rev() {
        join_if_small(leaves, at);
    }
}
