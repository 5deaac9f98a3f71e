//! The ends and ranges of collections, elements as outcomes, and the arguments that name them.

use std::borrow::Cow;
use std::ops::Range;

use nodesync_base::types::Version;

use crate::prelude::*;

/// An end of a list, or of a sorted set: the lowest score is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Left,
    Right,
}

impl End {
    /// The elements at this end, for prefetching.
    pub fn prefetch_hint(self) -> PrefetchHint<'static> {
        if self == End::Left { PrefetchHint::Front } else { PrefetchHint::Back }
    }
}

/// A bound among members or keys, by their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameBound<'a> {
    /// Before all names.
    Lowest,
    /// After all names.
    Highest,
    /// At this name. True if the bound is exclusive.
    At(&'a [u8], bool),
}

impl<'a> NameBound<'a> {
    /// Parses `-`, `+`, `[name` or `(name`.
    pub fn parse(word: &'a [u8]) -> Result<NameBound<'a>, Reply> {
        match word {
            b"-" => Ok(NameBound::Lowest),
            b"+" => Ok(NameBound::Highest),
            [b'[', name @ ..] => Ok(NameBound::At(name, false)),
            [b'(', name @ ..] => Ok(NameBound::At(name, true)),
            _ => Err(Reply::error("ERR min or max not valid string range item")),
        }
    }
}

impl<'a> BorrowedForm<'a> for NameBound<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            NameBound::Lowest => out.push(0),
            NameBound::Highest => out.push(1),
            NameBound::At(name, is_exclusive) => (2 + u8::from(is_exclusive), name).encode(out),
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match reader.u8("bound")? {
            0 => NameBound::Lowest,
            1 => NameBound::Highest,
            code @ (2 | 3) => NameBound::At(reader.bytes("member")?, code == 3),
            _ => return Err(Malformed("bound")),
        })
    }
}

/// A part of the entries that were found: how many to skip, and how many to take then (`None`: all
/// others).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    /// Entries to skip.
    pub skip: u64,
    /// Entries to take.
    pub take: Option<u64>,
}

impl Limit {
    /// The part of a range that it leaves, seen from the end if the order is reversed.
    pub fn of(self, range: Range<usize>, is_reversed: bool) -> Range<usize> {
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let skipped = number(self.skip).min(range.len());
        let rest = range.len() - skipped;
        let taken = self.take.map_or(rest, |take| rest.min(number(take)));
        match is_reversed {
            false => range.start + skipped..range.start + skipped + taken,
            true => range.end - skipped - taken..range.end - skipped,
        }
    }
}

borrowed_form!(struct Limit { skip, take });
borrowed_form!(enum End { 0 Left, 1 Right });

/// Encodes a [`Kind`] that must not be a stream or a time series.
pub mod no_stream {
    use nodesync_base::codec::{BorrowedForm, Malformed, Reader};
    use nodesync_base::values::Kind;

    /// Appends the type.
    pub fn encode(kind: &Kind, out: &mut Vec<u8>) {
        kind.encode(out);
    }

    /// Reads the type.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Kind, Malformed> {
        Some(Kind::decode(reader)?).filter(|kind| !kind.is_table()).ok_or(Malformed("type"))
    }
}

/// A copy of elements as an outcome. They may repeat.
pub fn listed(
    kind: Kind,
    entries: &mut dyn Iterator<Item = Entry<'_>>,
    shown: ReplyFormat,
) -> Outcome {
    all_elements(Collection::listed(kind, entries), shown, false)
}

/// All elements of a collection as an outcome, in their order or reversed.
pub fn all_elements(collection: Collection, shown: ReplyFormat, is_reversed: bool) -> Outcome {
    let count = collection.as_ref().count();
    if count == 0 {
        return Outcome::Elements(Elements::none(shown));
    }
    let of = Record::of_collection(Version::default(), &[], collection, None).share_object();
    let start = if is_reversed { count } else { 0 };
    Outcome::Elements(Elements { of, start, count, is_reversed, shown })
}

/// Keeps the values of a hash out of a reply that shows only fields, so that they are not copied.
pub fn drop_hidden_values(
    collection: CollectionRef<'_>,
    entries: &mut [Entry<'_>],
    shown: ReplyFormat,
) {
    if (collection.kind(), shown) == (Kind::Hash, ReplyFormat::Names) {
        entries.iter_mut().for_each(|entry| entry.second = &[]);
    }
}

/// The elements that a pop has returned.
pub fn popped(outcome: &Outcome) -> Vec<Cow<'_, [u8]>> {
    match outcome {
        Outcome::Value(name) => vec![name.content().join()],
        Outcome::Elements(elements) => {
            let held = elements.of.as_ref().and_then(|share| share.collection());
            let held = held.iter().flat_map(|held| held.from(0)).map(|entry| entry.first.into());
            held.collect()
        }
        _ => Vec::new(),
    }
}

/// The optional count of LPOP, SPOP, ZPOPMIN and their relatives: `key [count]`.
pub fn optional_count(
    args: Args<'_>,
    too_many: impl FnOnce() -> Reply,
) -> Result<Option<u64>, Reply> {
    match args.count() {
        2 => Ok(None),
        3 => at_least(0, args.at(2), "ERR value is out of range, must be positive").map(Some),
        _ => Err(too_many()),
    }
}

/// True if a pop with this count touches so many elements that no reader may wait for it.
pub fn is_bulk_pop(count: Option<u64>) -> bool {
    count.is_some_and(|count| count > super::edit::BULK_MIN as u64)
}

/// The number of elements that a pop with this count takes from `len` elements.
pub fn count_to_pop(count: Option<u64>, len: usize) -> usize {
    count.map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX)).min(len)
}
