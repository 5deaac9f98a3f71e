//! A large array or object, in the trees that collections use.
//!
//! An array's entry is its element. An object's entry is a sequence number, which keeps the order
//! of the members, and then the name and the value. A second tree leads from names to these
//! numbers. A child that is large itself stands in a slot, and its entry has the slot's number.
//!
//! The digest is a sum over all pairs of neighbours, so a change at any position alters three of
//! its terms at most. The pairs fix the order of distinct children, such as the members of an
//! object. An array with equal elements can have the same pairs in another order: `a b a c a` and
//! `a c a b a` have one digest. A list's polynomial tells them apart, but an insertion or a removal
//! would then read all children on its shorter side.

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use triomphe::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::slots::Slots;
use super::{FLAT_LEN_MAX, JsonRef, Node};
use crate::codec::pieces::Pieces;
use crate::values::json::flat::{self, Flat, JsonType, UNUSED_TAG};
use crate::values::page::{Entries, Entry, Page, Width, put_field, take_field};
use crate::values::pages::{Forward, Pages};
use crate::values::tree::{Found, HashSorter, Order, Tree, TreeBuilder};
use crate::values::{PageSink, Relocation, names, relocatable, steps};

/// The memory of a container beside its children: its fields, its roots and its list of slots.
const OVERHEAD_BYTES: usize = 384;

/// The memory of a member beside its name and its value: two sequence numbers, and four lengths.
const MEMBER_BYTES: usize = 20;

/// The memory of a slot and of the entry that refers to it.
const SLOT_BYTES: usize = 32;

/// Stands for the neighbour before the first child, and after the last one.
const END_DIGEST: u64 = 0;

/// An array or an object whose encoding is not flat.
#[derive(Clone, Debug)]
pub struct Container {
    entries: Tree,
    /// The names of an object, each with its sequence number.
    index: Option<Tree>,
    next_sequence: u64,
    slots: Slots,
    totals: Totals,
}

relocatable!(struct Container { entries, index, slots });

/// The sums over all children.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    encoded_len: usize,
    memory: usize,
    digest: u64,
}

impl Totals {
    /// The totals of one child. Its digest is its own, not that of a pair.
    fn of(name: Option<&[u8]>, value: JsonRef<'_>) -> Totals {
        let (len, digest) = (value.encoded_len(), value.digest());
        // Pages are about four fifths full.
        let memory =
            if len > FLAT_LEN_MAX { value.memory() + SLOT_BYTES } else { len + len / 4 + 1 };
        let Some(name) = name else { return Totals { encoded_len: len, memory, digest } };
        steps::count_bytes(name.len());
        Totals {
            encoded_len: Entry::one(name).packed_len(Width::One) + len,
            memory: memory + (MEMBER_BYTES + 2 * name.len()) * 5 / 4,
            digest: xxh3_64_with_seed(name, digest),
        }
    }

    /// Adds a child between the neighbours with these digests.
    fn add(&mut self, child: Totals, neighbours: [u64; 2]) {
        self.encoded_len += child.encoded_len;
        self.memory += child.memory;
        self.digest = self.digest.wrapping_add(digest_between(child.digest, neighbours));
    }

    fn subtract(&mut self, child: Totals, neighbours: [u64; 2]) {
        self.encoded_len -= child.encoded_len;
        self.memory -= child.memory;
        self.digest = self.digest.wrapping_sub(digest_between(child.digest, neighbours));
    }
}

/// What the digest of a container gains if a child comes between two neighbours.
fn digest_between(child: u64, [before, after]: [u64; 2]) -> u64 {
    let pair = |left: u64, right: u64| xxh3_64_with_seed(&right.to_le_bytes(), left);
    pair(before, child).wrapping_add(pair(child, after)).wrapping_sub(pair(before, after))
}

/// The slot to which the value of an entry refers, unless the value is flat.
fn slot_of(value: &[u8]) -> Option<u32> {
    match *value {
        [UNUSED_TAG, a, b, c, d] => Some(u32::from_le_bytes([a, b, c, d])),
        _ => None,
    }
}

/// Appends the value of the entry for a node.
fn put_node(out: &mut Vec<u8>, node: Node, slots: &mut Slots) {
    match node {
        Node::Flat(bytes) => out.extend_from_slice(&bytes),
        large => {
            out.push(UNUSED_TAG);
            out.extend_from_slice(&slots.insert(large).to_le_bytes());
        }
    }
}

/// Appends the value of the entry for an encoded child, and returns the child's totals.
fn put_child(out: &mut Vec<u8>, name: Option<&[u8]>, value: Flat<'_>, slots: &mut Slots) -> Totals {
    if value.bytes().len() > FLAT_LEN_MAX {
        return put_built_child(out, name, Node::of(value), slots);
    }
    name.inspect(|name| put_field(out, name));
    out.extend_from_slice(value.bytes());
    Totals::of(name, value.into())
}

/// Appends the value of the entry for a child that is a node, and returns the child's totals.
fn put_built_child(
    out: &mut Vec<u8>,
    name: Option<&[u8]>,
    node: Node,
    slots: &mut Slots,
) -> Totals {
    name.inspect(|name| put_field(out, name));
    let totals = Totals::of(name, node.as_ref());
    put_node(out, node, slots);
    totals
}

/// Builds a container from its children in order.
pub struct ContainerBuilder {
    entries: TreeBuilder,
    /// Takes the entries instead, while a page is loaded.
    page: Option<Page>,
    index: Option<HashSorter>,
    next_sequence: u64,
    slots: Slots,
    totals: Totals,
    /// The digest of the latest child.
    before: u64,
    /// A buffer for the field of an entry.
    field: Vec<u8>,
}

impl ContainerBuilder {
    /// A builder for about `count` children.
    #[inline(never)] // with the box, it keeps the frames of the recursion small
    pub fn new(is_object: bool, count: usize) -> Box<ContainerBuilder> {
        let (width, order) = Container::layout(is_object);
        Box::new(ContainerBuilder {
            entries: TreeBuilder::new(width, order),
            page: None,
            index: is_object.then(|| HashSorter::new(Width::Two, count)),
            next_sequence: 0,
            slots: Slots::default(),
            totals: Totals::default(),
            before: END_DIGEST,
            field: Vec::new(),
        })
    }

    /// Appends an encoded child. An array ignores the name.
    pub fn push(&mut self, name: &[u8], value: Flat<'_>) {
        let member = self.index.is_some().then_some(name);
        let child = put_child(&mut self.field, member, value, &mut self.slots);
        self.push_field(name, child);
    }

    /// Appends a child that is built already. An array ignores the name.
    pub fn push_node(&mut self, name: &[u8], node: Node) {
        let member = self.index.is_some().then_some(name);
        let child = put_built_child(&mut self.field, member, node, &mut self.slots);
        self.push_field(name, child);
    }

    fn push_field(&mut self, name: &[u8], child: Totals) {
        self.totals.add(child, [self.before, END_DIGEST]);
        let sequence = self.next_sequence.to_be_bytes();
        let (entry, width) = if let Some(index) = &mut self.index {
            index.push(Entry::two(name, &sequence));
            (Entry::two(&sequence, &self.field), Width::Two)
        } else {
            (Entry::one(&self.field), Width::One)
        };
        match &mut self.page {
            Some(page) => page.push(entry, width),
            None => self.entries.push(entry),
        }
        (self.before, self.next_sequence) = (child.digest, self.next_sequence + 1);
        self.field.clear();
    }

    /// Sets the next children aside for [`ContainerBuilder::end_page`].
    pub fn begin_page(&mut self) {
        self.page = Some(Page::default());
    }

    /// The packed entries of the children that were set aside.
    pub fn end_page(&mut self) -> Vec<u8> {
        self.page.take().unwrap_or_default().as_ref().bytes.to_vec()
    }

    /// The container. `loaded` is the tree of its pages, if they were set aside.
    #[inline(never)] // keeps the frames of the recursion small
    pub fn finish(self: Box<Self>, loaded: Option<Tree>) -> Arc<Container> {
        let ContainerBuilder { entries, index, next_sequence, slots, totals, .. } = *self;
        let entries = loaded.unwrap_or_else(|| entries.finish());
        let index = index.map(HashSorter::finish);
        Arc::new(Container { entries, index, next_sequence, slots, totals })
    }
}

impl Container {
    /// Shows the allocations of its trees.
    pub fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        self.entries.relocate(relocation, None);
        if let Some(index) = &mut self.index {
            index.relocate(relocation, None);
        }
    }

    /// The container with this encoding.
    pub fn of(value: Flat<'_>) -> Arc<Container> {
        let is_object = value.json_type() == JsonType::Object;
        let mut builder = ContainerBuilder::new(is_object, value.count());
        value.children().for_each(|(name, child)| builder.push(name, child));
        builder.finish(None)
    }

    /// The width and the order of the entries.
    pub fn layout(is_object: bool) -> (Width, Order) {
        if is_object { (Width::Two, Order::Bytes) } else { (Width::One, Order::Place) }
    }

    /// False if two members have one name, as only a damaged encoding brings about.
    pub fn has_distinct_names(&self) -> bool {
        let members = self.index.iter().flat_map(|index| Pages::Tree(index).from(0));
        names::are_ascending(members, |entry| (Order::Hash.mark(entry), entry.first))
    }

    pub fn is_object(&self) -> bool {
        self.index.is_some()
    }

    pub fn count(&self) -> usize {
        self.entries.count()
    }

    fn header(&self) -> ([u8; flat::LONG_HEADER_LEN], usize) {
        flat::container_header(self.is_object(), self.totals.encoded_len, self.count())
    }

    pub fn encoded_len(&self) -> usize {
        self.header().1 + self.totals.encoded_len
    }

    pub fn memory(&self) -> usize {
        OVERHEAD_BYTES + self.totals.memory
    }

    pub fn digest(&self) -> u64 {
        xxh3_64_with_seed(&self.header().0, self.totals.digest)
    }

    pub fn pieces(&self) -> Pieces<'_> {
        // A stack: with nested iterators each piece would pass through all containers above it.
        let mut open = Vec::new();
        let mut pending = Some(self.begin_pieces(&mut open));
        Box::new(iter::from_fn(move || {
            loop {
                if let Some(piece) = pending.as_mut().and_then(|pieces| pieces.next()) {
                    return Some(piece);
                }
                pending = None;
                let (container, entries) = open.last_mut()?;
                let (container, Some(entry)) = (*container, entries.next()) else {
                    open.pop();
                    continue;
                };
                let (field, (_, value)) = (container.field(entry), container.split(entry));
                // A name and a flat value are packed as in the encoding.
                let Some(slot) = slot_of(value) else { return Some(Cow::Borrowed(field)) };
                pending = Some(match container.slots.get(slot) {
                    Node::Container(child) => child.begin_pieces(&mut open),
                    child => child.as_ref().pieces(),
                });
                return Some(Cow::Borrowed(&field[..field.len() - value.len()]));
            }
        }))
    }

    /// Shows its header, and each page as a branch. The flat children of a page are one run of
    /// bytes. A large child interrupts it with its name and its own parts.
    pub fn show_pages(&self, sink: &mut dyn PageSink) {
        let (header, len) = self.header();
        sink.bytes(&header[..len]);
        self.entries.show_pages(
            sink,
            Some(&|cell, packed, sink| {
                if !sink.enter(cell) {
                    return;
                }
                let mut run = Vec::with_capacity(packed.len());
                for entry in Entries::new(packed, self.entries.width()) {
                    let (field, (_, value)) = (self.field(entry), self.split(entry));
                    let Some(slot) = slot_of(value) else {
                        run.extend_from_slice(field);
                        continue;
                    };
                    sink.bytes(&run);
                    run.clear();
                    sink.bytes(&field[..field.len() - value.len()]);
                    self.slots.get(slot).show_pages(sink);
                }
                sink.bytes(&run);
                sink.leave(cell);
            }),
        );
    }

    /// Puts its entries on the stack, and returns its header.
    fn begin_pieces<'c>(&'c self, open: &mut Vec<(&'c Container, Forward<'c>)>) -> Pieces<'c> {
        open.push((self, Pages::Tree(&self.entries).from(0)));
        let (header, len) = self.header();
        Box::new(iter::once(Cow::Owned(header[..len].to_vec())))
    }

    /// The field of an entry that has the child.
    fn field<'e>(&self, entry: Entry<'e>) -> &'e [u8] {
        if self.is_object() { entry.second } else { entry.first }
    }

    /// The name in an entry, and the bytes of its value.
    fn split<'e>(&self, entry: Entry<'e>) -> (Option<&'e [u8]>, &'e [u8]) {
        let mut value = self.field(entry);
        (self.is_object().then(|| take_field(&mut value)).flatten(), value)
    }

    fn child<'c>(&'c self, entry: Entry<'c>) -> (Option<&'c [u8]>, JsonRef<'c>) {
        let (name, value) = self.split(entry);
        let in_slot = |slot| self.slots.get(slot).as_ref();
        (name, slot_of(value).map_or_else(|| Flat::trusted(value).into(), in_slot))
    }

    fn totals_of(&self, entry: Entry<'_>) -> Totals {
        let (name, value) = self.child(entry);
        Totals::of(name, value)
    }

    pub fn children_from(&self, position: usize) -> ContainerChildren<'_> {
        ContainerChildren { container: self, entries: Pages::Tree(&self.entries).from(position) }
    }

    /// The position and the value of the member with this name.
    pub fn member(&self, name: &[u8]) -> Option<(usize, JsonRef<'_>)> {
        let sequence = Pages::Tree(self.index.as_ref()?).find(name)?.entry.second;
        let mark = Order::Bytes.mark(Entry::one(sequence));
        let Found { page, before, .. } = self.entries.around(mark, sequence);
        let (number, _, entry) = page.find(Width::Two, |entry| entry.first == sequence)?;
        Some((before + number, self.child(entry).1))
    }

    /// The digest of the child before `position`, and the entries from there on.
    fn neighbourhood(&self, position: usize) -> (u64, Forward<'_>) {
        let mut entries = Pages::Tree(&self.entries).from(position.saturating_sub(1));
        let before = if position > 0 { self.next_digest(&mut entries) } else { END_DIGEST };
        (before, entries)
    }

    fn next_digest(&self, entries: &mut Forward<'_>) -> u64 {
        entries.next().map_or(END_DIGEST, |entry| self.totals_of(entry).digest)
    }

    /// Lets `change` change the child at this position.
    pub fn change(&mut self, position: usize, change: &mut dyn FnMut(&mut Node)) {
        let (before, mut entries) = self.neighbourhood(position);
        let entry = entries.next().expect("a plan names only children that exist");
        let neighbours = [before, self.next_digest(&mut entries)];
        let (old, (name, value)) = (self.totals_of(entry), self.split(entry));
        let (name, slot) = (name.map(<[u8]>::to_vec), slot_of(value));
        let sequence = name.as_ref().map(|_| entry.first.to_vec());
        let mut node = match slot {
            Some(slot) => self.slots.remove(slot),
            None => Node::Flat(value.into()),
        };
        change(&mut node);
        self.totals.subtract(old, neighbours);
        self.totals.add(Totals::of(name.as_deref(), node.as_ref()), neighbours);
        let mut field = Vec::new();
        name.inspect(|name| put_field(&mut field, name));
        put_node(&mut field, node, &mut self.slots);
        // The entry of a child that stays large is the same as before. It is replaced all the same,
        // because the block of its page refers to the child's blocks.
        let (width, Found { page, before, path }) =
            (self.entries.width(), self.entries.at(position));
        let place = page.place(position - before, width)..page.place(position - before + 1, width);
        let entry = sequence.as_ref().map_or(Entry::one(&field), |it| Entry::two(it, &field));
        self.entries.splice(&path, place, 1, Some(entry));
        self.entries.spread_if_long();
    }

    /// Inserts children before a position. Members must go to the end, and have new names.
    pub fn insert<'v>(
        &mut self,
        position: usize,
        children: &mut dyn Iterator<Item = (&'v [u8], Flat<'v>)>,
    ) {
        let (mut before, mut entries) = self.neighbourhood(position);
        let (after, mut field) = (self.next_digest(&mut entries), Vec::new());
        for ((name, value), position) in children.zip(position..) {
            field.clear();
            let name = self.is_object().then_some(name);
            let child = put_child(&mut field, name, value, &mut self.slots);
            self.totals.add(child, [before, after]);
            before = child.digest;
            if let Some((index, name)) = self.index.as_mut().zip(name) {
                let sequence = self.next_sequence.to_be_bytes();
                self.next_sequence += 1;
                index.insert_in_order(Entry::two(name, &sequence), None);
                index.spread_if_long();
                self.entries.insert(position, Entry::two(&sequence, &field));
            } else {
                self.entries.insert(position, Entry::one(&field));
            }
            self.entries.spread_if_long();
        }
    }

    /// Removes the children at these positions.
    pub fn remove(&mut self, positions: Range<usize>) {
        if positions.is_empty() {
            return;
        }
        let (before, mut entries) = self.neighbourhood(positions.start);
        let (mut totals, mut slots, mut names) = (self.totals, Vec::new(), Vec::new());
        let mut next = entries.next().map(|entry| (entry, self.totals_of(entry)));
        for _ in positions.clone() {
            let (entry, child) = next.expect("a plan names only children that exist");
            next = entries.next().map(|entry| (entry, self.totals_of(entry)));
            totals.subtract(child, [before, next.map_or(END_DIGEST, |(_, after)| after.digest)]);
            let (name, value) = self.split(entry);
            slots.extend(slot_of(value));
            names.extend(name.map(<[u8]>::to_vec));
        }
        self.totals = totals;
        self.entries.remove(positions.start, positions.len(), &mut |_| {});
        slots.into_iter().for_each(|slot| _ = self.slots.remove(slot));
        let Some(index) = &mut self.index else { return };
        for name in names {
            let spot = Pages::Tree(index).find(&name).expect("the index has each name");
            let (path, place) = (spot.path, spot.place);
            index.splice(&path, place, 1, None);
        }
    }
}

/// The children of a large container, each with its name.
#[derive(Clone, Debug)]
pub struct ContainerChildren<'a> {
    container: &'a Container,
    entries: Forward<'a>,
}

impl<'a> Iterator for ContainerChildren<'a> {
    type Item = (&'a [u8], JsonRef<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.container.child(self.entries.next()?);
        Some((name.unwrap_or_default(), value))
    }
}
