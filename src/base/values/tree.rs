//! Entries in order under a tree that counts them: the form of large collections.
//!
//! A leaf is a page of packed entries, a branch holds up to [`CHILDREN_MAX`] nodes with their
//! numbers of entries. So an entry is found by its number as fast as by its name, and a change
//! costs one page and the way to it.
//!
//! Nodes are shared between the versions of a collection: a clone is one pointer, and a change
//! copies only nodes that a snapshot or a reader still holds.
//!
//! Pages of a kilobyte were measured against shorter and longer ones. A search in a page takes
//! about as long as the way to it, and what stands beside a page (its node, its place in a branch,
//! the allocator's part) is a tenth of it.
//!
//! `build` makes a tree at once. `single` has the leaves of long entries. `slice` shares a range.
//! `picks` shares scattered entries. `paged` shows a tree to a snapshot, and loads it.
//!
//! `cold` has the children that are on disk. `demote` makes them, `load` reads several at once, and
//! `totals` works with their summaries. `search` finds an element of a list among them.
//! `mend` replaces one that is damaged. `relocate` moves nodes to new addresses. `minima` finds the
//! entries with low values.

mod build;
mod cold;
mod demote;
mod load;
mod mend;
mod minima;
mod paged;
mod picks;
mod relocate;
mod search;
mod single;
mod slice;
mod totals;

use std::cmp::Ordering;
use std::ops::Range;

use super::hash;
use super::page::{Entries, Entry, Page, PageRef, Width};
use super::paging::Tracked;
use super::score::Score;
use super::steps;
use super::touch::{LINE, touch};
use minima::Counted;

pub use build::{HashSorter, TreeBuilder};
pub use demote::{Demotion, PutBlock};
pub use load::ReadAhead;
pub use minima::{LowEntries, LowSearch};
pub use paged::{BLOCK_LEN_MAX, ENTRY_MARK_MIN};
pub use search::ColdMatches;
pub use single::{HUGE_LEN_MIN, Single};
pub use totals::Totals;

/// A longer page is split.
pub const PAGE_LEN_MAX: usize = 1 << 10;

/// A longer branch is split.
const CHILDREN_MAX: usize = 64;

/// More levels than any tree has: two neighbours with few children are joined.
const LEVELS_MAX: usize = 20;

/// What entries are ordered by. Entries with the same mark are ordered by their first fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Their places in a list.
    Place,
    /// The hashes of their first fields.
    Hash,
    /// The scores in their second fields.
    Score,
    /// The bytes of their first fields.
    Bytes,
}

impl Order {
    /// A number that never falls from one entry to the next.
    pub fn mark(self, entry: Entry<'_>) -> u64 {
        match self {
            Order::Place => 0,
            Order::Hash => hash(entry.first),
            Order::Score => Score::unpack(entry.second).mark(),
            Order::Bytes => u64::from_be_bytes(match entry.first.first_chunk() {
                Some(first) => *first,
                None => std::array::from_fn(|at| entry.first.get(at).copied().unwrap_or(0)),
            }),
        }
    }
}

/// Entries in order.
#[derive(Clone, Debug)]
pub struct Tree {
    root: Tracked<Node>,
    count: usize,
    /// The sum of what its cold children save; 0 without any.
    cold_bytes: usize,
    /// See [`Tree::huge_len`].
    huge_len: u32,
    width: Width,
    order: Order,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Page),
    /// One long packed entry, which never changes: see [`Single`].
    Single(Box<[u8]>),
    /// Never empty.
    Branch(Vec<Child>),
    /// Only the root of a reply: see [`Tree::into_picks`].
    Picks(Box<picks::Picks>),
    /// A leaf on disk, or a branch of leaves.
    Cold(cold::Cold),
}

#[derive(Clone, Debug)]
struct Child {
    node: Tracked<Node>,
    counted: Counted,
    /// No entry of it has a lower mark, and no entry before it a higher one. Not kept for the first
    /// child.
    mark: u64,
}

impl Child {
    #[inline]
    fn new(node: Tracked<Node>, count: usize, mark: u64) -> Child {
        Child { node, counted: Counted::new(count), mark }
    }

    /// The number of its entries.
    #[inline]
    fn count(&self) -> usize {
        self.counted.count()
    }

    /// Each change of its entries must end with this call, even if their number stays.
    #[inline]
    fn set_count(&mut self, count: usize) {
        self.counted = Counted::new(count);
    }
}

/// The way from the root to a page.
#[derive(Clone, Copy, Debug, Default)]
pub struct Path {
    steps: [u8; LEVELS_MAX],
    len: usize,
}

/// A page of a tree.
#[derive(Clone, Copy, Debug)]
pub struct Found<'t> {
    /// The page.
    pub page: PageRef<'t>,
    /// The number of entries before it.
    pub before: usize,
    /// The way to it, for [`Tree::splice`].
    pub path: Path,
}

/// The page to which a [`Descent`] leads.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    First,
    Last,
    /// The last one that begins at or before this mark.
    Mark(u64),
}

/// The way to a page, to bring it into the cache. A step uses only memory that the step before has
/// asked for, so that the steps of many ways can take turns.
#[derive(Clone, Copy, Debug)]
pub struct Descent<'t> {
    node: &'t Node,
    goal: Goal,
    /// True once the children of the node have been asked for.
    has_children: bool,
}

impl Descent<'_> {
    /// Takes the next step, and adds what it reads to `sum`. False at the page.
    pub fn step(&mut self, sum: &mut usize) -> bool {
        let children = match self.node {
            Node::Branch(children) => children,
            Node::Picks(_) | Node::Cold(_) => return false,
            Node::Leaf(page) => {
                *sum ^= touch(page.as_ref().bytes);
                return false;
            }
            Node::Single(bytes) => {
                *sum ^= touch(bytes);
                return false;
            }
        };
        let (last, has_children) = (children.len() - 1, self.has_children);
        self.has_children = !has_children;
        let chosen = match self.goal {
            Goal::First => 0,
            Goal::Last => last,
            Goal::Mark(mark) if has_children => children[1..].partition_point(|it| it.mark <= mark),
            Goal::Mark(_) => {
                let lines = children.iter().step_by(LINE / size_of::<Child>());
                *sum = lines.fold(*sum, |sum, child| sum ^ child.count());
                last
            }
        };
        if has_children {
            self.node = &children[chosen].node;
            *sum ^= self.node.fill() ^ Tracked::strong_count(&children[chosen].node);
        } else {
            *sum ^= children[chosen].count();
        }
        true
    }
}

/// A change of one page.
struct Splice<'e> {
    place: Range<usize>,
    removed: usize,
    entry: Option<Entry<'e>>,
    /// The leaf of `entry`, if it has one of its own.
    single: Option<&'e Single>,
    width: Width,
    order: Order,
}

impl Node {
    /// The first entry of a leaf.
    fn first_entry(&self, width: Width) -> Option<Entry<'_>> {
        Entries::new(self.packed(), width).next()
    }

    /// Its length in parts of the longest node of its kind, a hundred for the longest.
    fn fill(&self) -> usize {
        match self {
            Node::Leaf(page) => page.len() * 100 / PAGE_LEN_MAX,
            // It counts as full, so no neighbour is joined to it.
            Node::Single(_) | Node::Picks(_) | Node::Cold(_) => 100,
            Node::Branch(children) => children.len() * 100 / CHILDREN_MAX,
        }
    }

    /// Takes in the entries of its right neighbour.
    fn append(&mut self, right: &Child) {
        match (self, &*right.node) {
            (Node::Leaf(page), Node::Leaf(other)) => page.append(other.as_ref()),
            (Node::Branch(children), Node::Branch(others)) => {
                let first = children.len();
                children.extend_from_slice(others);
                // Until now it was a first child, whose mark is not kept.
                children[first].mark = right.mark;
            }
            _ => unreachable!("neighbours are of one level"),
        }
    }

    /// Changes a page below this node. Returns the new right neighbour of this node if it had to
    /// be split.
    fn splice(node: &mut Tracked<Node>, steps: &[u8], splice: &Splice<'_>) -> Option<Child> {
        match (Tracked::make_mut(node), steps) {
            (Node::Branch(children), &[step])
                if splice.meets_single(&children[step as usize].node) =>
            {
                single::splice(children, step.into(), splice);
                split_branch(children, step.into())
            }
            (Node::Branch(children), [step, steps @ ..]) => {
                let step = usize::from(*step);
                let child = &mut children[step];
                let right = Node::splice(&mut child.node, steps, splice);
                let gone = splice.removed + right.as_ref().map_or(0, Child::count);
                child.set_count(child.count() + usize::from(splice.entry.is_some()) - gone);
                match right {
                    Some(right) => children.insert(step + 1, right),
                    None if splice.removed > 0 => join_if_small(children, step),
                    None => {}
                }
                split_branch(children, step)
            }
            (Node::Leaf(page), _) => {
                let Splice { place, removed, entry, width, order, .. } = splice;
                if let (Order::Place, Some(entry)) = (order, entry) {
                    // Only the pages at the ends of a list grow, and they soon get full.
                    page.double_for(entry.packed_len(*width), PAGE_LEN_MAX);
                }
                page.splice(place.clone(), *removed, *entry, *width);
                // Scattered removals empty no page. A queue loses its pages one by one.
                if let (1.., Order::Hash | Order::Score) = (removed, order) {
                    page.shrink_if_sparse();
                }
                split_page(page, splice)
            }
            (Node::Single(_), _) => unreachable!("its branch makes the change"),
            (Node::Branch(_), []) => unreachable!("a path leads to a page"),
            (Node::Picks(_), _) => unreachable!("a reply never changes"),
            (Node::Cold(_), _) => unreachable!("its content has taken its place"),
        }
    }
}

/// Removes a child without entries, and joins one with few of them to a neighbour that can take
/// them.
#[inline]
fn join_if_small(children: &mut Vec<Child>, at: usize) {
    if children[at].count() == 0 {
        children.remove(at);
        return shrink_if_sparse(children);
    }
    let fill = children[at].node.fill();
    let fits = |other: &Child| fill + other.node.fill() <= 75;
    if fill > 25 || children.len() == 1 {
        return;
    }
    let left = if at > 0 && fits(&children[at - 1]) { at - 1 } else { at };
    if left + 1 < children.len() && (left < at || fits(&children[at + 1])) {
        let right = children.remove(left + 1);
        let count = children[left].count() + right.count();
        children[left].set_count(count);
        Tracked::make_mut(&mut children[left].node).append(&right);
        shrink_if_sparse(children);
    }
}

/// Frees the unused places of a branch that has lost most of its children.
fn shrink_if_sparse(children: &mut Vec<Child>) {
    // One more child doubles the vector, and its removal must not shrink it again.
    if children.capacity() > 2 * children.len() + CHILDREN_MAX / 8 {
        children.shrink_to_fit();
    }
}

#[inline]
fn split_branch(children: &mut Vec<Child>, at: usize) -> Option<Child> {
    if children.len() <= CHILDREN_MAX {
        return None;
    }
    // As for pages: a tree that grows at its end leaves full branches behind.
    let middle = if at + 2 >= children.len() { CHILDREN_MAX } else { children.len() / 2 };
    let right = children.split_off(middle);
    // The last child has doubled the vector, and a branch never needs more than this.
    children.shrink_to(CHILDREN_MAX + 2);
    let (count, mark) = (right.iter().map(Child::count).sum(), right[0].mark);
    Some(Child::new(Tracked::new(Node::Branch(right)), count, mark))
}

fn split_page(page: &mut Page, splice: &Splice<'_>) -> Option<Child> {
    if page.len() <= PAGE_LEN_MAX || page.count() < 2 {
        return None;
    }
    let Splice { place, entry, width, order, .. } = splice;
    let added = entry.map_or(0, |entry| entry.packed_len(*width));
    // Queues grow at an end, and so do scores that are times. Cut off the new entry alone then, or
    // all pages would stay half empty.
    let number = match () {
        () if place.start + added == page.len() => page.count() - 1,
        () if place.start == 0 => 1,
        () => {
            let (mut entries, mut number) = (page.as_ref().entries(*width), 0);
            while entries.rest_len() > page.len() / 2 {
                entries.next();
                number += 1;
            }
            number.clamp(1, page.count() - 1)
        }
    };
    let right = page.split_off(number, page.as_ref().place(number, *width));
    Some(child_of(right, *width, *order))
}

fn child_of(mut page: Page, width: Width, order: Order) -> Child {
    page.trim();
    let first = page.as_ref().entries(width).next();
    let mark = first.map_or(0, |entry| order.mark(entry));
    let count = page.count();
    Child::new(Tracked::new(Node::Leaf(page)), count, mark)
}

impl Tree {
    /// A tree of one page, which may have any length.
    pub fn of_page(page: Page, width: Width, order: Order) -> Tree {
        Tree {
            count: page.count(),
            root: Tracked::new(Node::Leaf(page)),
            cold_bytes: 0,
            huge_len: 0,
            width,
            order,
        }
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The number of fields of each entry.
    pub fn width(&self) -> Width {
        self.width
    }

    /// The order of the entries.
    pub fn order(&self) -> Order {
        self.order
    }

    /// The entries, if they stand in one page.
    pub fn as_page(&self) -> Option<PageRef<'_>> {
        match &*self.root {
            Node::Leaf(page) => Some(page.as_ref()),
            Node::Single(_) | Node::Branch(_) | Node::Picks(_) | Node::Cold(_) => None,
        }
    }

    /// Cuts a tree of one page into several if it is longer than others may be.
    pub fn spread_if_long(&mut self) {
        if self.as_page().is_some_and(|page| page.bytes.len() > PAGE_LEN_MAX) {
            self.spread();
        }
    }

    /// Cuts a tree of one page into pages of the usual length.
    pub fn spread(&mut self) {
        if let Some(page) = self.as_page() {
            *self = Tree::build(&mut page.entries(self.width), self.width, self.order);
        }
    }

    /// Joins all its pages, which are in memory and have `len` bytes together.
    pub fn join(&mut self, len: usize) {
        if self.as_page().is_none() {
            let mut page = Page::of_packed(Vec::with_capacity(len), 0);
            while page.count() < self.count {
                page.append(self.at(page.count()).page);
            }
            *self = Tree::of_page(page, self.width, self.order);
        }
    }

    /// The way to a page.
    pub fn descent(&self, goal: Goal) -> Descent<'_> {
        Descent { node: &self.root, goal, has_children: false }
    }

    /// The page with the entry of this number; the last page if there are fewer entries.
    pub fn at(&self, number: usize) -> Found<'_> {
        if let Node::Picks(picks) = &*self.root {
            return picks.at(number);
        }
        self.descend(|children, numbers| {
            // From the nearer end: a queue is used at both, and reads no other children then.
            if number < numbers.start.midpoint(numbers.end) {
                let (mut chosen, mut before) = (0, numbers.start);
                while before + children[chosen].count() <= number {
                    (before, chosen) = (before + children[chosen].count(), chosen + 1);
                }
                return (chosen, before);
            }
            let mut chosen = children.len() - 1;
            let mut before = numbers.end - children[chosen].count();
            while before > number {
                chosen -= 1;
                before -= children[chosen].count();
            }
            (chosen, before)
        })
    }

    /// The page in which an entry with this mark and this first field stands, or would stand.
    pub fn around(&self, mark: u64, first: &[u8]) -> Found<'_> {
        self.descend(|children, numbers| {
            let chosen = self.child_around(children, mark, first);
            let counts = children[..chosen].iter().map(Child::count);
            (chosen, numbers.start + counts.sum::<usize>())
        })
    }

    /// The page of [`Tree::around`] and the way to it, without counting the entries before it.
    pub fn page_around(&self, mark: u64, first: &[u8]) -> (PageRef<'_>, Path) {
        let found = self.descend(|children, _| (self.child_around(children, mark, first), 0));
        (found.page, found.path)
    }

    #[inline]
    fn child_around(&self, children: &[Child], mark: u64, first: &[u8]) -> usize {
        let begins_behind = |child: &Child| match child.mark.cmp(&mark) {
            Ordering::Less => false,
            Ordering::Greater => true,
            // The mark may be that of an entry which has gone since.
            Ordering::Equal => self.begins_after(child, mark, first),
        };
        children[1..].partition_point(|child| !begins_behind(child))
    }

    /// True if the first entry of a child comes after this one. Out of line, so that the search
    /// among the marks is inlined.
    #[inline(never)]
    fn begins_after(&self, child: &Child, mark: u64, first: &[u8]) -> bool {
        let mut leaf = child.node.first_leaf();
        if let Node::Cold(cold) = leaf {
            match cold.begins_after(self.order, mark, first) {
                Some(begins_after) => return begins_after,
                None => leaf = cold.load(self.layout()).first_leaf(),
            }
        }
        let entry = leaf.first_entry(self.width);
        entry.is_some_and(|entry| (self.order.mark(entry), entry.first) > (mark, first))
    }

    /// Goes down to a page. `choose` gets the children of each branch and the numbers of their
    /// entries. It returns a child's place, and the number of its first entry.
    fn descend(&self, choose: impl Fn(&[Child], Range<usize>) -> (usize, usize)) -> Found<'_> {
        let (mut node, mut path) = (&*self.root, Path::default());
        let (mut before, mut count) = (0, self.count);
        loop {
            match node {
                Node::Leaf(page) => return Found { page: page.as_ref(), before, path },
                Node::Single(bytes) => {
                    return Found { page: PageRef { bytes, count: 1 }, before, path };
                }
                Node::Picks(_) => unreachable!("a reply is only read by numbers"),
                Node::Cold(cold) => node = cold.load(self.layout()),
                Node::Branch(children) => {
                    steps::count(1);
                    let chosen;
                    (chosen, before) = choose(children, before..before + count);
                    count = children[chosen].count();
                    path.steps[path.len] = chosen as u8;
                    path.len += 1;
                    node = &children[chosen].node;
                }
            }
        }
    }

    /// Replaces the `removed` entries at `place` of a page by `entry`, if there is one. All paths
    /// end with it.
    pub fn splice(
        &mut self,
        path: &Path,
        place: Range<usize>,
        removed: usize,
        entry: Option<Entry<'_>>,
    ) {
        let Tree { width, order, .. } = *self;
        let single = entry.and_then(|entry| Single::of_entry(entry, width));
        let single = single.as_ref();
        self.apply(path, &Splice { place, removed, entry, single, width, order });
    }

    #[inline]
    fn apply(&mut self, path: &Path, splice: &Splice<'_>) {
        if self.cold_bytes > 0 {
            return self.apply_beside_cold(path, splice);
        }
        self.apply_in_memory(path, splice);
    }

    #[inline(never)]
    fn apply_beside_cold(&mut self, path: &Path, splice: &Splice<'_>) {
        let lost_entries = if splice.entry.is_some() { 0 } else { splice.removed };
        let emptied = self.warm(&path.steps[..path.len], lost_entries);
        self.apply_in_memory(path, splice);
        if let Some(number) = emptied {
            self.correct_mark(number);
        }
    }

    /// Changes a page that has no cold child on its path.
    fn apply_in_memory(&mut self, path: &Path, splice: &Splice<'_>) {
        let mut steps = &path.steps[..path.len];
        if steps.is_empty() && splice.meets_single(&self.root) {
            // Leaves come and go in a branch, so the only leaf needs one above it.
            let only = Child::new(Tracked::clone(&self.root), self.count, 0);
            (self.root, steps) = (Tracked::new(Node::Branch(vec![only])), &[0]);
        }
        self.count = self.count + usize::from(splice.entry.is_some()) - splice.removed;
        if let Node::Leaf(page) = Tracked::make_mut(&mut self.root) {
            // Only the owner of the tree knows how long its only page may get.
            page.splice(splice.place.clone(), splice.removed, splice.entry, splice.width);
            // In any other order it may be a small collection, whose record takes a copy.
            if splice.order == Order::Hash {
                page.shrink_if_sparse();
            }
            return;
        }
        if let Some(right) = Node::splice(&mut self.root, steps, splice) {
            let left = Tracked::clone(&self.root);
            let left = Child::new(left, self.count - right.count(), 0);
            self.root = Tracked::new(Node::Branch(vec![left, right]));
        }
        while let Node::Branch(children) = &*self.root
            && children.len() < 2
        {
            let only = children.first().map(|child| Tracked::clone(&child.node));
            self.root = only.unwrap_or_else(|| Tracked::new(Node::Leaf(Page::default())));
        }
        if splice.single.is_some() || self.huge_len > 0 {
            self.update_huge_len(splice);
        }
    }

    /// Puts an entry where it belongs in the order of marks and first fields. `shared` is its leaf,
    /// if it has one of its own in another tree too.
    pub fn insert_in_order(&mut self, entry: Entry<'_>, shared: Option<&Single>) {
        let Tree { width, order, .. } = *self;
        let key = (order.mark(entry), entry.first);
        let (page, path) = self.page_around(key.0, key.1);
        let at = page.partition_place(width, |other| (order.mark(other), other.first) > key);
        if shared.is_none() {
            return self.splice(&path, at..at, 0, Some(entry));
        }
        let (place, entry, single) = (at..at, Some(entry), shared);
        self.apply(&path, &Splice { place, removed: 0, entry, single, width, order });
    }

    /// Puts an entry before the one with this number, in a list.
    pub fn insert(&mut self, number: usize, entry: Entry<'_>) {
        let Found { page, before, path } = self.at(number);
        let at = page.place(number - before, self.width);
        self.splice(&path, at..at, 0, Some(entry));
    }

    /// Removes `count` entries from `number` on, and shows them to `see`.
    pub fn remove(&mut self, number: usize, mut count: usize, see: &mut dyn FnMut(Entry<'_>)) {
        while count > 0 {
            let Found { page, before, path } = self.at(number);
            let start = page.place(number - before, self.width);
            let removed = count.min(page.count - (number - before));
            let mut entries = Entries::new(&page.bytes[start..], self.width);
            entries.by_ref().take(removed).for_each(&mut *see);
            let end = page.bytes.len() - entries.rest_len();
            self.splice(&path, start..end, removed, None);
            count -= removed;
        }
    }
}
