//! Elements of a collection as an outcome.

use std::ops::Range;

use crate::codec::borrowed_form;
use crate::types::{Record, SharedBytes, Version};
use crate::values::{Collection, Entry, Kind};

/// What a reply shows of the entries of a collection, and in which form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyFormat {
    /// A list of the elements, members or fields.
    Names,
    /// A list of the values of fields.
    Values,
    /// A set of members.
    Set,
    /// A map from fields to values.
    Map,
    /// Fields and values, or members and scores: in RESP3 a list of pairs, in RESP2 one list.
    Pairs,
    /// A list of pairs in both.
    Nested,
    /// One list in both.
    Flat,
    /// The same, with scores as texts.
    Texts,
    /// A list of the entries of a stream: each its id, and a list of its fields and values.
    Entries,
    /// A list of the rows of a time series: each its timestamp and its values.
    Samples,
}

// `Entries` and `Samples` are only for replies.
borrowed_form!(enum ReplyFormat {
    0 Names, 1 Values, 2 Set, 3 Map, 4 Pairs, 5 Nested, 6 Flat, 7 Texts,
} but not Entries | Samples);

/// Entries of a collection, which they share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Elements {
    /// A share of the collection, see [`SharedBytes::collection`]; `None` if there are no entries.
    pub of: Option<SharedBytes>,
    /// The number of the first entry, or with `is_reversed` of the one behind it.
    pub start: usize,
    /// The number of entries.
    pub count: usize,
    /// True if the entries come in the reverse order.
    pub is_reversed: bool,
    /// What a reply shows of them.
    pub shown: ReplyFormat,
}

impl Elements {
    /// No entries.
    pub fn none(shown: ReplyFormat) -> Elements {
        Elements { of: None, start: 0, count: 0, is_reversed: false, shown }
    }

    /// All elements of a list that no key holds.
    pub fn of_list(list: Collection) -> Elements {
        let count = list.as_ref().count();
        let of = Record::of_collection(Version::default(), &[], list, None).share_object();
        Elements { of, count, ..Elements::none(ReplyFormat::Names) }
    }

    /// A packed copy of these names.
    pub fn of_names(names: &mut dyn Iterator<Item = &[u8]>) -> Elements {
        Elements::of_list(Collection::listed(Kind::List, &mut names.map(Entry::one)))
    }

    /// The numbers of its entries in their collection.
    pub fn numbers(&self) -> Range<usize> {
        let first = if self.is_reversed { self.start - self.count } else { self.start };
        first..first + self.count
    }

    /// True if some of its entries are only on disk.
    #[inline]
    pub fn is_cold(&self) -> bool {
        let share = self.of.as_ref().filter(|share| share.record().is_partly_cold());
        share.and_then(SharedBytes::collection).is_some_and(|of| !of.is_loaded(self.numbers()))
    }

    /// The entries in order.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> + Send {
        let of = self.of.as_ref().and_then(|share| share.collection());
        let forward = of.filter(|_| !self.is_reversed).map(|of| of.from(self.start));
        let backward = of.filter(|_| self.is_reversed).map(|of| of.back_from(self.start));
        let entries = forward.into_iter().flatten().chain(backward.into_iter().flatten());
        entries.take(self.count)
    }
}
