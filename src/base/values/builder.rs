//! Collections that are built at once, from entries in any order.

use super::page::{Entries, PageRef, Width, put_field};
use super::tree::{Order, PAGE_LEN_MAX, TreeBuilder};
use super::{Collection, DEADLINE_MAX, Entry, Kind, Score};
use crate::codec::Malformed;

/// Builds a list for a reply, page by page. Like a [listed](Collection::listed) one it has no
/// digest, and must not be changed.
pub struct ListBuilder {
    tree: TreeBuilder,
    /// The packed elements of the next page, and their number.
    page: Vec<u8>,
    count: usize,
    len: usize,
}

impl Default for ListBuilder {
    fn default() -> ListBuilder {
        let tree = TreeBuilder::new(Width::One, Order::Place);
        ListBuilder { tree, page: Vec::new(), count: 0, len: 0 }
    }
}

impl ListBuilder {
    /// Appends a short element.
    #[inline]
    pub fn push(&mut self, element: &[u8]) {
        if self.page.len() + element.len() >= PAGE_LEN_MAX {
            self.end_page();
        }
        put_field(&mut self.page, element);
        self.count += 1;
    }

    fn end_page(&mut self) {
        self.tree.push_page(PageRef { bytes: &self.page, count: self.count });
        (self.len, self.count) = (self.len + self.page.len(), 0);
        self.page.clear();
    }

    /// The list.
    pub fn finish(mut self) -> Collection {
        self.end_page();
        let (len, entries) = (self.len, self.tree.finish());
        Collection { kind: Kind::List, digest: 0, len, entries, members: None, deadlines: None }
    }
}

/// Gathers the entries of a list, a hash, a set or a sorted set. One sort at the end costs far less
/// than a search for each entry.
#[derive(Debug)]
pub struct CollectionBuilder {
    kind: Kind,
    packed: Vec<u8>,
    /// The packed entries of the sorted set with the expiries of a hash's fields.
    expiries: Vec<u8>,
}

impl CollectionBuilder {
    /// A builder without entries.
    pub fn new(kind: Kind) -> CollectionBuilder {
        debug_assert!(!kind.is_table());
        CollectionBuilder { kind, packed: Vec::new(), expiries: Vec::new() }
    }

    /// The length of its packed entries, in bytes.
    pub fn len(&self) -> usize {
        self.packed.len() + self.expiries.len()
    }

    /// True if it has no entries.
    pub fn is_empty(&self) -> bool {
        self.packed.is_empty()
    }

    /// Adds an entry. That of a sorted set has a [packed score](Score::pack).
    pub fn push(&mut self, entry: Entry<'_>) {
        put_entry(&mut self.packed, entry, self.kind.width());
    }

    /// Gives a field of a hash an expiry, in milliseconds since 1970.
    pub fn expire(&mut self, field: &[u8], expiry: u64) {
        let score = Score::new(expiry.min(DEADLINE_MAX) as f64).expect("an integer is a number");
        put_entry(&mut self.expiries, Entry::two(field, &score.pack()), Width::Two);
    }

    /// The collection. It is an error if there is no entry, or if a field or a member repeats.
    pub fn build(self) -> Result<Collection, Malformed> {
        let collection = build(self.kind, self.packed)?;
        if self.expiries.is_empty() {
            return Ok(collection);
        }
        collection.with_deadlines(build(Kind::SortedSet, self.expiries)?)
    }
}

fn put_entry(packed: &mut Vec<u8>, entry: Entry<'_>, width: Width) {
    put_field(packed, entry.first);
    if width == Width::Two {
        put_field(packed, entry.second);
    }
}

fn build(kind: Kind, mut packed: Vec<u8>) -> Result<Collection, Malformed> {
    if kind == Kind::SortedSet {
        packed = sorted(&packed, kind.width(), Order::Score);
    }
    // Lists, small hashes and small sets keep the order in which their entries came.
    let small = Collection::decode_entries(kind, &packed, false);
    if small.is_ok() || kind == Kind::List {
        return small;
    }
    if kind != Kind::SortedSet {
        packed = sorted(&packed, kind.width(), Order::Hash);
    }
    Collection::decode_entries(kind, &packed, true)
}

/// The same packed entries in this order.
fn sorted(packed: &[u8], width: Width, order: Order) -> Vec<u8> {
    let at = |offset: usize| {
        Entries::new(&packed[offset..], width).next().expect("an entry begins at this offset")
    };
    let (mut marks, mut offset) = (Vec::new(), 0);
    for entry in Entries::new(packed, width) {
        marks.push((order.mark(entry), offset));
        offset += entry.packed_len(width);
    }
    marks.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| at(a.1).first.cmp(at(b.1).first)));
    let mut sorted = Vec::with_capacity(packed.len());
    for (_, offset) in marks {
        put_entry(&mut sorted, at(offset), width);
    }
    sorted
}
