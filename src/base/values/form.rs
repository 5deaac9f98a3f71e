//! The byte forms of collections.
//!
//! In a [`Record`](crate::types::Record), the *flat* form of a small one: digest u64, number of
//! entries u32, packed entries. It can be read in place.
//!
//! On disk, on the wire and in DUMP: 0 for a small collection and for any list or table, 1 for a
//! large one, then the packed entries in order. Digest and trees are made anew, and all that the
//! order promises is checked.
//!
//! A hash with deadlines has the same form of their sorted set before its entries, behind a length:
//! u32 in the flat form, where the highest bit of the number of entries says so, and u64 in the
//! other one, which then begins with 2 or 3.

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use bytes::BufMut;

use super::deadlines::Deadlines;
use super::page::{Entries, Entry, Page, PageRef};
use super::pages::Pages;
use super::paging::{BAD_PARTS, PageSink, PageSource};
use super::tree::{HashSorter, Order, Totals, Tree, TreeBuilder};
use super::{
    Collection, CollectionRef, Kind, Score, cold, digest, list, list_digest, names, stream, table,
};
use crate::codec::pieces::{self, Pieces};
use crate::codec::{Malformed, Reader, StreamReader};

/// The length of what stands before the entries of a flat form.
const FLAT_HEAD_LEN: usize = 8 + 4;

/// Stands in the number of entries of a flat form that has deadlines.
const FLAT_DEADLINES: u32 = 1 << 31;

/// Stands in the first byte of a byte form that has deadlines.
pub(super) const DEADLINES: u8 = 2;

/// Reads the entries of a collection with this size class.
type ReadEntries = fn(Kind, &mut StreamReader<'_>, u8) -> Result<Collection, Malformed>;

impl<'a> CollectionRef<'a> {
    /// Reads a flat form, which this process has written.
    pub fn from_flat(kind: Kind, flat: &'a [u8]) -> CollectionRef<'a> {
        let mut reader = Reader::new(flat);
        let head = (reader.u64("digest"), reader.u32("number of entries"));
        let (Ok(digest), Ok(count)) = head else { unreachable!("a flat form has a head") };
        let deadlines = Deadlines::Flat(match count & FLAT_DEADLINES {
            0 => &[],
            _ => reader.bytes("deadlines").expect("the head announces them"),
        });
        let page = PageRef { bytes: reader.rest(), count: (count & !FLAT_DEADLINES) as usize };
        let entries = Pages::One { page, width: kind.width(), order: kind.first_order() };
        CollectionRef { kind, digest, len: page.bytes.len(), entries, members: None, deadlines }
    }

    /// True if a field of this flat form has an expiry. It reads only the head.
    #[inline]
    pub fn flat_has_expiries(flat: &[u8]) -> bool {
        let count = flat.get(size_of::<u64>()..).and_then(<[u8]>::first_chunk);
        count.is_some_and(|count| u32::from_le_bytes(*count) & FLAT_DEADLINES != 0)
    }

    /// A copy that may be changed. One of a large collection shares its tree.
    pub fn to_owned(self) -> Collection {
        let CollectionRef { kind, digest, len, entries, members, deadlines } = self;
        let entries = match entries {
            Pages::One { page, width, order } => {
                Tree::of_page(Page::copy_for_edit(page), width, order)
            }
            Pages::Tree(tree) => tree.clone(),
        };
        let deadlines = deadlines.get().map(|set| Box::new(set.to_owned()));
        Collection { kind, digest, len, entries, members: members.cloned(), deadlines }
    }

    /// The length of the byte form.
    pub fn encoded_len(self) -> usize {
        1 + self.len + self.deadlines.get().map_or(0, |set| 8 + set.encoded_len())
    }

    /// The packed length of a hash's expiries, from the lengths of its byte form and its entries.
    /// The hash must have expiries.
    pub fn expiries_len(encoded_len: usize, len: usize) -> usize {
        encoded_len.saturating_sub(1 + len + 8 + 1)
    }

    /// Calls `put` with the byte form in pieces.
    pub fn encode(self, put: &mut dyn FnMut(&[u8])) {
        if self.has_deadlines() || self.is_partly_cold() {
            return self.pieces().for_each(|piece| put(&piece));
        }
        // A snapshot has millions of small collections, so these allocate nothing.
        put(&[u8::from(self.is_indexed())]);
        self.packed_pages(0..self.count()).for_each(put);
    }

    /// The byte form in pieces.
    pub fn pieces(self) -> Pieces<'a> {
        let (header, all) = (self.header(), 0..self.count());
        let entries: Pieces<'a> = if self.cold_entries().is_some() {
            Box::new(self.windows(all, false).map(|window| {
                let pages = window.collection().packed_pages(window.numbers.clone());
                Cow::Owned(Vec::from_iter(pages).concat())
            }))
        } else if self.has_deadlines() {
            Box::new(self.packed_pages(all).map(Cow::Borrowed))
        } else {
            return pieces::with_header(header, self.packed_pages(all));
        };
        let deadlines = self.deadlines.get().into_iter().flat_map(CollectionRef::pieces);
        Box::new(iter::once(Cow::Owned(header)).chain(deadlines).chain(entries))
    }

    /// The bytes before the deadlines and the entries.
    fn header(self) -> Vec<u8> {
        let mut header = vec![u8::from(self.is_indexed())];
        if let Some(set) = self.deadlines.get() {
            header[0] |= DEADLINES;
            header.put_u64_le(set.encoded_len() as u64);
        }
        header
    }

    /// Shows the byte form page by page. Without tiering a sorted set's tree of members is made
    /// anew by a load: it would double the bytes, and each new member changes a random page of it.
    pub(crate) fn show_pages(self, sink: &mut dyn PageSink) {
        self.show_trees(sink, self.may_be_cold());
    }

    pub(super) fn show_trees(self, sink: &mut dyn PageSink, may_be_cold: bool) {
        let Pages::Tree(tree) = self.entries else { panic!("a flat collection has no pages") };
        sink.bytes(&self.header());
        if let Some(set) = self.deadlines.get() {
            set.show_trees(sink, false);
        }
        if !may_be_cold {
            return tree.show_pages(sink, Some(&|cell, packed, sink| sink.leaf(cell, packed)));
        }
        tree.show_pages(sink, None);
        // The garbage collection must see each block that the key's root on disk may lead to.
        if let Some(members) = self.members
            && (sink.wants_index() || members.is_stored_beside(tree))
        {
            sink.begin_index();
            members.show_pages(sink, None);
        }
    }

    /// The pages with these entries, which begin and end with a page.
    fn packed_pages(self, numbers: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let mut number = numbers.start;
        iter::from_fn(move || {
            let page = (number < numbers.end).then(|| self.entries.at(number).page)?;
            number += page.count;
            Some(page.bytes)
        })
    }
}

impl Collection {
    /// The length of the flat form. `None` for a large collection, which has none.
    pub fn flat_len(&self) -> Option<usize> {
        let deadlines = self.deadlines.as_ref().map_or(0, |set| 4 + FLAT_HEAD_LEN + set.len);
        (!self.is_large()).then_some(FLAT_HEAD_LEN + deadlines + self.len)
    }

    /// Writes the flat form.
    pub fn write_flat(&self, mut to: &mut [u8]) {
        let page = self.entries.as_page().expect("a small collection is one page");
        to.put_u64_le(self.digest);
        if let Some(set) = &self.deadlines {
            let len = FLAT_HEAD_LEN + set.len;
            to.put_u32_le(page.count as u32 | FLAT_DEADLINES);
            to.put_u32_le(len as u32);
            set.write_flat(to);
            to = &mut to[len..];
        } else {
            to.put_u32_le(page.count as u32);
        }
        to.put_slice(page.bytes);
    }

    /// Reads the byte form, which must fill `bytes`.
    pub fn decode(kind: Kind, bytes: &[u8]) -> Result<Collection, Malformed> {
        Collection::read(kind, &mut StreamReader::new(bytes))
    }

    /// Reads the byte form, which must fill `input`.
    pub fn read(kind: Kind, input: &mut StreamReader<'_>) -> Result<Collection, Malformed> {
        Collection::read_by(kind, input, Collection::read_entries)
    }

    /// Reads the parts of [`CollectionRef::show_pages`].
    pub(super) fn load_pages(
        kind: Kind,
        source: &mut dyn PageSource,
    ) -> Result<Collection, Malformed> {
        Collection::load_trees(kind, source, true)
    }

    pub(super) fn load_trees(
        kind: Kind,
        source: &mut dyn PageSource,
        may_be_cold: bool,
    ) -> Result<Collection, Malformed> {
        let header = source.bytes()?;
        let is_large = header.first().ok_or(BAD_PARTS)? & 1 == 1;
        let has_deadlines = Collection::has_deadlines_in(kind, &header);
        let set = has_deadlines.then(|| Collection::load_trees(Kind::SortedSet, source, false));
        let (set, order) = (set.transpose()?, order_of(kind, is_large));
        let (width, may_be_cold) = (kind.width(), may_be_cold && is_large != kind.is_queue());
        let tree = if may_be_cold {
            Tree::load_pages(source, width, order, None)?
        } else {
            Tree::load_pages(source, width, order, Some(&mut |_, _| Err(BAD_PARTS)))?
        };
        let has_index = may_be_cold && kind == Kind::SortedSet && source.take_index();
        let collection = if has_index || tree.cold_bytes() > 0 {
            let members = has_index.then(|| Tree::load_pages(source, width, Order::Hash, None));
            Collection::of_stored(kind, tree, members.transpose()?)?
        } else {
            let mut len = 0;
            for entry in Pages::Tree(&tree).from(0) {
                check_score(kind, entry)?;
                len += entry.packed_len(width);
            }
            Collection::of_tree(kind, tree, len, is_large)?
        };
        match set {
            Some(set) => collection.with_deadlines(set),
            None => Ok(collection),
        }
    }

    /// The collection of trees that may be cold. Their order is not checked: the checksums of their
    /// blocks and the digest of the snapshot vouch for them.
    fn of_stored(
        kind: Kind,
        entries: Tree,
        members: Option<Tree>,
    ) -> Result<Collection, Malformed> {
        let (count, totals) = (entries.count(), entries.totals(0..entries.count()));
        if members.as_ref().is_some_and(|members| members.totals(0..members.count()) != totals) {
            return Err(BAD_PARTS);
        }
        let Totals { digest, len } = totals;
        let mut stored = Collection { kind, digest, len, entries, members, deadlines: None };
        if kind == Kind::SortedSet && stored.members.is_none() {
            // It was written without tiering.
            let mut sorter = HashSorter::new(kind.width(), count);
            let sort = || {
                for window in stored.as_ref().windows(0..count, false) {
                    window.entries().for_each(|entry| sorter.push(entry));
                }
            };
            cold::catch(sort).map_err(|_| BAD_PARTS)?;
            stored.members = Some(sorter.finish());
        }
        Ok(stored)
    }

    /// Reads the byte form for RESTORE: a large collection whose entries fit into a small one
    /// becomes small.
    pub fn decode_anew(kind: Kind, bytes: &[u8]) -> Result<Collection, Malformed> {
        Collection::read_by(kind, &mut StreamReader::new(bytes), |kind, input, size_class| {
            let entries = input.take_rest();
            Collection::decode_entries(kind, entries, false).or_else(|_| {
                Collection::read_entries(kind, &mut StreamReader::new(entries), size_class)
            })
        })
    }

    /// True if a byte form says that it is of a hash with deadlines.
    pub fn has_deadlines_in(kind: Kind, bytes: &[u8]) -> bool {
        kind == Kind::Hash && bytes.first().is_some_and(|first| first & !1 == DEADLINES)
    }

    fn read_by(
        kind: Kind,
        input: &mut StreamReader<'_>,
        read_entries: ReadEntries,
    ) -> Result<Collection, Malformed> {
        let first = input.u8("size class of a collection")?;
        if !Collection::has_deadlines_in(kind, &[first]) {
            return read_entries(kind, input, first);
        }
        let set = Collection::read_deadlines(input, read_entries)?;
        read_entries(kind, input, first & !DEADLINES)?.with_deadlines(set)
    }

    pub(super) fn read_deadlines(
        input: &mut StreamReader<'_>,
        read_entries: ReadEntries,
    ) -> Result<Collection, Malformed> {
        let len = usize::try_from(input.u64("deadlines")?).unwrap_or(usize::MAX);
        input.within(len, "deadlines", |input| {
            Collection::read_by(Kind::SortedSet, input, read_entries)
        })
    }

    pub(super) fn decode_entries(
        kind: Kind,
        bytes: &[u8],
        is_large: bool,
    ) -> Result<Collection, Malformed> {
        Collection::read_entries(kind, &mut StreamReader::new(bytes), is_large.into())
    }

    pub(super) fn read_entries(
        kind: Kind,
        input: &mut StreamReader<'_>,
        size_class: u8,
    ) -> Result<Collection, Malformed> {
        let is_large = Reader::new(&[size_class]).bool("size class of a collection")?;
        let order = order_of(kind, is_large);
        let is_long = is_long(kind, is_large, input);
        let (mut tree, len) =
            if is_long { read_tree(kind, order, input)? } else { read_page(kind, input)? };
        if kind.keeps_one_page(len, tree.count()) {
            tree.join(len);
        }
        Collection::of_tree(kind, tree, len, is_large)
    }

    /// Checks the entries that were read, which have `len` bytes, and makes their collection.
    fn of_tree(
        kind: Kind,
        tree: Tree,
        len: usize,
        is_large: bool,
    ) -> Result<Collection, Malformed> {
        let (order, malformed) = (tree.order(), || Malformed("order of a collection"));
        let entries = || Pages::Tree(&tree).from(0);
        let is_sound = tree.count() > 0
            && match kind {
                Kind::List => !is_large,
                Kind::Stream => {
                    !is_large && entries().enumerate().all(|(at, row)| stream::is_sound_at(at, row))
                }
                Kind::TimeSeries => {
                    !is_large && entries().take(1).all(|row| table::may_stand_at(0, row))
                }
                _ => true,
            }
            && (order == Order::Place
                || names::are_ascending(entries(), |entry| (order.mark(entry), entry.first)));
        if !is_sound {
            return Err(malformed());
        }
        let digest = match kind {
            Kind::List => list_digest::digest_of(entries()),
            _ => entries().map(digest).fold(0, u64::wrapping_add),
        };
        let mut collection =
            Collection { kind, digest, len, entries: tree, members: None, deadlines: None };
        if kind == Kind::SortedSet && is_large {
            collection.index_members();
            // A member has one score.
            let members = collection.members.iter().flat_map(|tree| Pages::Tree(tree).from(0));
            if !names::are_ascending(members, |entry| (Order::Hash.mark(entry), entry.first)) {
                return Err(malformed());
            }
        }
        Ok(collection)
    }
}

/// True if the entries that follow make a tree, and not one page.
pub(super) fn is_long(kind: Kind, is_large: bool, input: &mut StreamReader<'_>) -> bool {
    match kind {
        Kind::List => input.peek(list::PAGE_LEN_MAX + 1).len() > list::PAGE_LEN_MAX,
        _ => is_large || kind.is_table(),
    }
}

pub(super) fn order_of(kind: Kind, is_large: bool) -> Order {
    match (kind, is_large) {
        (Kind::Hash | Kind::Set, true) => Order::Hash,
        _ => kind.first_order(),
    }
}

/// Reads the packed entries of a small collection. Returns their length too.
fn read_page(kind: Kind, input: &mut StreamReader<'_>) -> Result<(Tree, usize), Malformed> {
    let (bytes, width) = (input.take_rest(), kind.width());
    let page = PageRef { bytes, count: Entries::check(bytes, width)? };
    if kind != Kind::List && !names::is_small(page, kind) {
        return Err(Malformed("order of a collection"));
    }
    page.entries(width).try_for_each(|entry| check_score(kind, entry))?;
    Ok((Tree::of_page(Page::copy_of(page), width, kind.first_order()), bytes.len()))
}

/// Reads packed entries into a tree as they arrive. Returns their length too.
fn read_tree(
    kind: Kind,
    order: Order,
    input: &mut StreamReader<'_>,
) -> Result<(Tree, usize), Malformed> {
    let mut tree = TreeBuilder::new(kind.width(), order);
    let len = for_each_entry(kind, input, &mut |entry| {
        tree.push(entry);
        Ok(())
    })?;
    Ok((tree.finish(), len))
}

/// Shows packed entries as they arrive, up to the end of `input`. Returns their length.
pub(super) fn for_each_entry(
    kind: Kind,
    input: &mut StreamReader<'_>,
    see: &mut dyn FnMut(Entry<'_>) -> Result<(), Malformed>,
) -> Result<usize, Malformed> {
    let mut len = 0;
    // The length of the beginning of an entry whose end has not arrived.
    let mut cut_len = 0;
    loop {
        let arrived = input.peek(cut_len + 1);
        if arrived.len() == cut_len {
            return input.finish("entry of a collection").map(|()| len);
        }
        let mut whole_len = 0;
        for entry in Entries::new(arrived, kind.width()) {
            check_score(kind, entry)?;
            see(entry)?;
            whole_len += entry.packed_len(kind.width());
        }
        cut_len = arrived.len() - whole_len;
        len += input.take(whole_len, "entries")?.len();
    }
}

fn check_score(kind: Kind, entry: Entry<'_>) -> Result<(), Malformed> {
    let is_sound = kind != Kind::SortedSet || Score::is_packed(entry.second);
    if is_sound { Ok(()) } else { Err(Malformed("score")) }
}
