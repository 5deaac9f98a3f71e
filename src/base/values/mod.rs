//! The values of keys as pure data structures, which know no key, no version and no clock.
//!
//! Any value but a string is an [`Object`]: a collection (list, hash, set, sorted set, stream, time
//! series), or a [`ValueType`] with a file of its own.
//!
//! | file | holds |
//! |---|---|
//! | `value_type`, `object` | the trait of a type; the methods of a value of any type |
//! | `chunks` | long bytes that versions share |
//! | `sketch` | the table, the hash functions and the encoding of filters and sketches |
//! | `json`, `bloom`, `cuckoo`, `count_min`, `top_k`, `tdigest` | one `ValueType` each |
//! | `suggestions` | the `ValueType` of FT.SUGADD |
//! | `page` | entries packed into bytes |
//! | `tree` | pages under a tree that counts entries; versions share it |
//! | `pages` | both, for reading |
//! | `paging` | large values page by page, for snapshots that write only the changes |
//! | `cold` | references to blocks on disk, which load themselves |
//! | `cold_page`, `residency` | a page on disk; collections that have such pages |
//! | `lost_page` | the search for a damaged page in a peer's collection |
//! | `window`, `spill` | scans and loads of collections that do not fit into the memory |
//! | `list`, `names`, `sorted_set` | the operations of lists; of hashes and sets; of sorted sets |
//! | `match_counts` | the results of recent searches in cold lists |
//! | `list_digest` | the digest of elements in their order |
//! | `deadlines` | the deadlines of the fields of a hash |
//! | `diff` | patches from one version of a collection to another |
//! | `table`, `stream` | rows that are ordered by their keys; streams |
//! | `time_series` | time series |
//! | `touch`, `prefetch` | bytes into the cache; the pages of several collections |
//! | `relocation`, `path_copy` | values to new addresses, for defragmentation; shared ones |
//! | `form`, `builder` | the byte form; a collection from entries in any order |
//! | `geo`, `hyperloglog` | places as scores; counts of distinct elements as texts |
//! | `half` | floats of 16 bits, for vectors and documents |
//! | `arguments` | the commands that make a collection |
//! | `steps` | the count of work, for tests |
//!
//! # Small and large
//! A small collection is one page, and stands in its key's [`Record`](crate::types::Record) like a
//! string. A search goes through all of it, which takes less than a microsecond. Its entries keep
//! the order in which they came, as in Redis. A large one is a tree. A change there costs the same
//! with a thousand and with ten million entries, and so does sharing it with a snapshot.
//!
//! Hashes, sets and sorted sets become large at the sizes at which Redis changes their encoding,
//! and stay large. Then the entries of hashes and sets are ordered by a fixed hash of their names,
//! so that all nodes go through them alike: a cursor of HSCAN means the same on each. A large
//! sorted set has two trees, one by score and one by the hashes of its members. Each has a copy of
//! a short member, and they share a long one.
//!
//! # Memory
//! Redis has an allocation or two for each entry of a large collection, and pointers to them. Here
//! an entry costs a byte or two beside its own, and its part of what pages leave free.
//!
//! # The digest
//! A collection knows the digest of its entries, and a change of one entry changes it by that entry
//! alone. It does not depend on how entries are laid out in memory.

mod arguments;
mod builder;
mod chunks;
pub mod cold;
mod cold_page;
mod deadlines;
mod diff;
mod form;
pub mod geo;
pub mod half;
pub mod hyperloglog;
mod list;
mod list_digest;
mod lost_page;
mod match_counts;
mod names;
mod object;
mod page;
mod pages;
mod paging;
mod path_copy;
mod prefetch;
mod relocation;
mod residency;
mod score;
pub mod sketch;
mod sorted_set;
mod spill;
pub mod steps;
mod stream;
mod table;
#[cfg(test)]
mod tests;
pub mod time_series;
mod touch;
mod tree;
mod value_type;
mod window;

use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub use builder::{CollectionBuilder, ListBuilder};
pub use chunks::{CHUNK_LEN, CHUNKED_LEN_MIN, Chunks, Content};
pub use cold_page::{ColdPage, Summary};
pub use deadlines::DEADLINE_MAX;
pub use diff::Diff;
pub use lost_page::LostPage;
pub use names::page_order;
pub use object::Listed;
pub use page::Entry;
pub use pages::{Backward, Forward};
pub use paging::{BlockCell, BlockId, PageSink, PageSource, Part, ResidentPage, StoredPages};
pub use path_copy::{PathCopy, Relocatable, relocatable};
pub use prefetch::{PrefetchHint, prefetch};
pub use relocation::{Allocation, Placement, Relocation};
pub use residency::QueueBurst;
pub use score::{PackedScore, Score};
pub use stream::{
    Consumer, Fields, Group, Head, Pending, PendingOrder, STREAM_NAME_LEN_MAX, Shapes, Step,
    StreamId, StreamMut, StreamRef,
};
pub use touch::touch;
pub use tree::{BLOCK_LEN_MAX, ColdMatches, Demotion, HUGE_LEN_MIN, PutBlock, ReadAhead};
pub use value_type::{CommandWords, ValueType};
pub use window::{Window, Windows};

use deadlines::Deadlines;
use page::{Page, Width};
use pages::Pages;
use tree::{Order, Tree};

use crate::codec::borrowed_form;

/// A longer slice shares the pages of its collection.
pub const COPIED_SLICE_LEN_MAX: usize = 256 << 10;

/// About the memory of a leaf beside its page.
const LEAF_BYTES: usize = 64;

/// The memory of a set's long member beside its bytes: a leaf, and a place in a branch.
const SET_MEMBER_BYTES: usize = 104;

/// The most memory of a sorted set's member beside its bytes. The worst case is a member that is
/// just too short for a leaf of its own, because both trees have a copy of it.
const SORTED_MEMBER_BYTES: usize = 288;

/// The memory of the box that holds a collection apart from its record, and of its roots.
const ROOT_BYTES: usize = 384;

/// A large hash stays one page up to this length, …
const ONE_PAGE_LEN_MAX: usize = 4 << 10;

/// … if it has at most this many fields.
const ONE_PAGE_COUNT_MAX: usize = 32;

// A new type needs its file and its name here, and nowhere else.
value_type::value_types!(
    bloom::Bloom,
    count_min::CountMin,
    cuckoo::Cuckoo,
    json::Json,
    suggestions::Suggestions,
    tdigest::TDigest,
    top_k::TopK
);

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum Kind {
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
    TimeSeries,
}

borrowed_form!(enum Kind { 0 List, 1 Hash, 2 Set, 3 SortedSet, 4 Stream, 11 TimeSeries });

impl Kind {
    /// All types.
    pub const ALL: [Kind; 6] =
        [Kind::List, Kind::Hash, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::TimeSeries];

    /// The types whose entries are all that they have.
    pub const PLAIN: [Kind; 4] = [Kind::List, Kind::Hash, Kind::Set, Kind::SortedSet];

    /// Redis's name of the type.
    pub fn name(self) -> &'static str {
        match self {
            Kind::List => "list",
            Kind::Hash => "hash",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::TimeSeries => "TSDB-TYPE",
        }
    }

    /// Its number in all encodings. Those from 5 to 10 belong to other types of objects.
    pub const fn tag(self) -> u8 {
        if let Kind::TimeSeries = self { 11 } else { self as u8 }
    }

    /// True if its entries are rows of its own making, and no elements of a client.
    pub fn is_table(self) -> bool {
        matches!(self, Kind::Stream | Kind::TimeSeries)
    }

    /// An upper bound of [`CollectionRef::weight`] for elements of this packed length.
    pub fn weight_bound(self, len: u64) -> u64 {
        match self {
            Kind::List | Kind::Stream | Kind::TimeSeries => len,
            Kind::Hash | Kind::Set => len.saturating_add(len.div_ceil(2)),
            Kind::SortedSet => len.saturating_mul(3),
        }
    }

    /// The bytes by which [`CollectionRef::weight`] is too high for `count` elements of this packed
    /// length. It adds a half for the free space in pages, but a long entry fills its page. Such
    /// entries need only an eighth for the allocator's size classes, and their leaves.
    ///
    /// `is_indexed` may be false in case of doubt. Then each entry counts a leaf, which leaves no
    /// discount for the short entries of a small hash.
    ///
    /// It decides the results of entries from feature level 10 on.
    #[inline]
    pub fn field_discount(self, len: usize, count: usize, is_indexed: bool) -> usize {
        if self != Kind::Hash {
            return 0;
        }
        // The box that holds a collection apart from its record weighs much beside one short page,
        // so it counts as a second leaf.
        let leaves = if is_indexed && self.keeps_one_page(len, count) { 2 } else { count };
        (len / 2).saturating_sub(len / 8 + leaves * LEAF_BYTES)
    }

    /// The bytes by which [`CollectionRef::weight`] is too high for a set or a sorted set with
    /// `count` members of this packed length. A long member is in memory once, and fills its leaf.
    /// The allocator's size classes add up to a quarter to it.
    ///
    /// Only these two figures are known without the disk. So the rest must cover any mix of long
    /// and short members that has them. That leaves no discount for a small collection.
    ///
    /// It decides the results of entries from feature level 11 on.
    #[inline]
    pub fn member_discount(self, len: usize, count: usize) -> usize {
        let (weight, member_bytes) = match self {
            Kind::Set => (len / 2 * 3, SET_MEMBER_BYTES),
            Kind::SortedSet => (len * 3, SORTED_MEMBER_BYTES),
            _ => return 0,
        };
        weight.saturating_sub(len + len / 4 + count * member_bytes + ROOT_BYTES)
    }

    /// True if `count` entries of this packed length are not cut into pages. Many hashes are large
    /// only because of one long value. A branch and two more leaves would add 250 bytes to each.
    #[inline]
    fn keeps_one_page(self, len: usize, count: usize) -> bool {
        self == Kind::Hash && len <= ONE_PAGE_LEN_MAX && count <= ONE_PAGE_COUNT_MAX
    }

    /// The part of [`CollectionRef::len`] that an entry takes.
    pub fn packed_len(self, entry: Entry<'_>) -> usize {
        entry.packed_len(self.width())
    }

    /// True if it grows at an end, so that its middle goes cold in long blocks.
    pub fn is_queue(self) -> bool {
        matches!(self, Kind::List | Kind::Stream | Kind::TimeSeries)
    }

    fn width(self) -> Width {
        match self {
            Kind::List | Kind::Set => Width::One,
            Kind::Hash | Kind::SortedSet | Kind::Stream | Kind::TimeSeries => Width::Two,
        }
    }

    /// The order of the entries while there are few.
    fn first_order(self) -> Order {
        match self {
            Kind::List | Kind::Hash | Kind::Set => Order::Place,
            Kind::SortedSet => Order::Score,
            Kind::Stream | Kind::TimeSeries => Order::Bytes,
        }
    }
}

/// A collection that may be changed. A clone is cheap, and neither sees later changes of the other.
#[derive(Clone, Debug)]
pub struct Collection {
    kind: Kind,
    /// See [`CollectionRef::digest`].
    digest: u64,
    /// The length of all packed entries.
    len: usize,
    entries: Tree,
    /// The entries of a large sorted set by the hashes of their members.
    members: Option<Tree>,
    /// The fields of a hash that have a deadline, if there are any.
    deadlines: Option<Box<Collection>>,
}

relocatable!(struct Collection { entries, members, deadlines });

/// A collection for reading.
#[derive(Clone, Copy, Debug)]
pub struct CollectionRef<'a> {
    kind: Kind,
    digest: u64,
    len: usize,
    entries: Pages<'a>,
    members: Option<&'a Tree>,
    deadlines: Deadlines<'a>,
}

/// The fixed hash that orders the entries of large hashes and sets. It is a part of the formats,
/// and never changes.
fn hash(name: &[u8]) -> u64 {
    steps::count_bytes(name.len());
    xxh3_64(name)
}

/// The digest of one entry.
fn digest(entry: Entry<'_>) -> u64 {
    steps::count_bytes(entry.first.len() + entry.second.len());
    xxh3_64_with_seed(entry.second, xxh3_64(entry.first))
}

impl Collection {
    /// An empty collection.
    pub fn new(kind: Kind) -> Collection {
        let entries = Tree::of_page(Page::default(), kind.width(), kind.first_order());
        Collection { kind, digest: 0, len: 0, entries, members: None, deadlines: None }
    }

    /// Entries in this order, which may repeat: for a reply, and not to be changed.
    pub fn listed(kind: Kind, entries: &mut dyn Iterator<Item = Entry<'_>>) -> Collection {
        let (width, mut len) = (kind.width(), 0);
        let mut entries = entries.inspect(|entry| len += entry.packed_len(width));
        let entries = Tree::build(&mut entries, width, Order::Place);
        Collection { kind, digest: 0, len, entries, members: None, deadlines: None }
    }

    /// The collection, to read it.
    #[inline]
    pub fn as_ref(&self) -> CollectionRef<'_> {
        let Collection { kind, digest, len, entries, members, deadlines } = self;
        let entries = Pages::Tree(entries);
        CollectionRef {
            kind: *kind,
            digest: *digest,
            len: *len,
            entries,
            members: members.as_ref(),
            deadlines: Deadlines::of(deadlines.as_deref()),
        }
    }

    /// Shows its allocations.
    fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        self.entries.relocate(relocation, self.members.as_mut());
        if let Some(members) = &mut self.members {
            members.relocate(relocation, None);
        }
        if let Some(expiries) = self.deadlines.take() {
            self.deadlines.insert(relocation.boxed(expiries)).relocate(relocation);
        }
    }

    /// True if it has no entries: then its key does not exist.
    pub fn is_empty(&self) -> bool {
        self.entries.count() == 0
    }

    /// True if it is a tree, which versions share, and not a few bytes.
    pub fn is_large(&self) -> bool {
        self.as_ref().is_indexed()
            || self.entries.as_page().is_none()
            || self.deadlines.as_ref().is_some_and(|set| set.is_large())
    }
}

impl<'a> CollectionRef<'a> {
    /// The type.
    pub fn kind(self) -> Kind {
        self.kind
    }

    /// The number of entries.
    pub fn count(self) -> usize {
        self.entries.count()
    }

    /// The length of all packed entries, in bytes.
    pub fn len(self) -> usize {
        self.len
    }

    /// True if there are no entries.
    pub fn is_empty(self) -> bool {
        self.count() == 0
    }

    /// About the memory that the entries take: pages of large ones are three quarters full, and a
    /// sorted set has them twice. Released snapshots verify its sum, so the formula is frozen. Long
    /// entries need less, and get a [discount](crate::types::Discount).
    pub fn weight(self) -> usize {
        let entries = match self.is_indexed() {
            true if self.kind == Kind::SortedSet => self.len * 3,
            true => self.len / 2 * 3,
            false => self.len,
        };
        entries + self.deadlines.get().map_or(0, CollectionRef::weight)
    }

    /// The digest of its entries, of their order if it is a list, and of their deadlines.
    pub fn digest(self) -> u64 {
        match self.deadlines.get() {
            None => self.digest,
            Some(set) => xxh3_64_with_seed(&set.digest.to_le_bytes(), self.digest),
        }
    }

    /// The entry with this number.
    pub fn get(self, number: usize) -> Option<Entry<'a>> {
        self.entries.get(number)
    }

    /// The entries with these numbers, [listed](Collection::listed). Many bytes are not copied.
    /// Only a slice of several entries and some megabytes may be partly cold.
    pub fn slice(self, range: Range<usize>) -> Collection {
        let (kind, entries) = (self.kind, || self.from(range.start).take(range.len()));
        self.load(range.clone());
        if let Pages::Tree(tree) = self.entries
            && self.len > COPIED_SLICE_LEN_MAX
            && (range.len() > 1 || tree.at(range.start).page.count == 1)
        {
            let len = self.len_of(range.clone());
            if len > COPIED_SLICE_LEN_MAX {
                let (entries, members, deadlines) = (tree.slice(range), None, None);
                return Collection { kind, digest: 0, len, entries, members, deadlines };
            }
        }
        Collection::listed(kind, &mut entries())
    }

    /// The length of the longest entry if it has at least [`HUGE_LEN_MIN`] bytes, or else 0.
    pub fn huge_len(self) -> usize {
        if let Pages::Tree(tree) = self.entries { tree.huge_len() } else { 0 }
    }

    /// The entries from this number on.
    pub fn from(self, number: usize) -> Forward<'a> {
        self.entries.from(number)
    }

    /// The entries before this number, the last one first.
    pub fn back_from(self, number: usize) -> Backward<'a> {
        self.entries.back_from(number)
    }

    /// True if it is a hash, a set or a sorted set that is a large one, or has been.
    pub fn is_indexed(self) -> bool {
        self.entries.order() == Order::Hash || self.members.is_some()
    }
}

/// Equal entries in the same order, and the same class of size.
impl PartialEq for CollectionRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, self.digest, self.len, self.count())
            == (other.kind, other.digest, other.len, other.count())
            && self.is_indexed() == other.is_indexed()
            && self.has_entries_of(*other)
            && self.deadlines.get() == other.deadlines.get()
    }
}

impl Eq for CollectionRef<'_> {}

impl PartialEq for Collection {
    fn eq(&self, other: &Self) -> bool {
        self.as_ref() == other.as_ref()
    }
}

impl Eq for Collection {}
