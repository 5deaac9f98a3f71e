//! Questions about collections, and changes of them. As for texts, a question or a change concerns
//! one key, and its type decides whether it fits: [`Query`], [`CollectionEdit`]. [`Across`] has the
//! commands on several keys.

pub(super) mod codec;
mod fields;

use std::ops::Range;

use super::{StreamEdit, StreamQuery, StreamRead};
use crate::types::SharedBytes;
use crate::values::{Entry, Kind, Score};

pub use fields::{FieldAction, FieldEdit};

/// An end of a list, or of a sorted set: the lowest score is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum End {
    Left,
    Right,
}

/// What a reply shows of the entries of a collection, and in which form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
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
}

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
    pub shown: Shown,
}

/// A part of a sorted set. Commands hold it in a box: it is larger than all that a GET needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span<'a> {
    /// From one place to another, both counted from the end if negative.
    Places(i64, i64),
    /// From one score to another. True: without the score itself.
    Scores((Score, bool), (Score, bool)),
    /// From one member to another, where all scores are equal.
    Names(NameBound<'a>, NameBound<'a>),
}

/// A bound among members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameBound<'a> {
    /// Before all members.
    Lowest,
    /// Behind all members.
    Highest,
    /// At this member. True: without it.
    At(&'a [u8], bool),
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

/// A question about a collection. A missing key is an empty one.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query<'a> {
    /// → `Integer`
    Count,
    /// → `Elements`; LRANGE, HGETALL, SMEMBERS, …
    Range { start: i64, end: i64, shown: Shown },
    /// → `Value` or `Nil`; with a count `Elements`, distinct ones, or any if the count is negative
    Random { count: Option<i64>, shown: Shown },
    /// → `Found`, a part of a walk; without a pattern all names match
    Scan { cursor: u64, pattern: Option<&'a [u8]>, count: u64, shown: Shown },
    /// → `Value` or `Nil`, an element of a list
    Element { index: i64 },
    /// → `Integer` or `Nil`; with a count `All`. The places of equal elements: from the
    /// `rank`-th one on, from the end if negative, among the first `len_max` elements
    Places { element: &'a [u8], rank: i64, count: Option<u64>, len_max: u64 },
    /// → `Value`, for a sorted set `Score`, or `Nil`
    Get { name: &'a [u8] },
    /// → `All` of the same
    GetMany { names: Vec<&'a [u8]> },
    /// → `Integer`, 0 or 1
    Has { name: &'a [u8] },
    /// → `All` of the same
    HasMany { names: Vec<&'a [u8]> },
    /// → `Integer`, the length of a field's value
    ValueLength { field: &'a [u8] },
    /// → `All` of `Lifetime` or `Nil`, the deadlines of fields
    Deadlines { fields: Vec<&'a [u8]> },
    /// → what `Command::Get` does, for a key of any type, but a hash without its expired fields
    Whole,
    /// → `Integer` or `Nil`; with `with_score` `All`: place and score
    Rank { member: &'a [u8], is_reversed: bool, with_score: bool },
    /// → `Integer`, the members within a span
    CountSpan { span: Box<Span<'a>> },
    /// → `Elements`
    Span { span: Box<Span<'a>>, is_reversed: bool, limit: Limit, shown: Shown },
    /// → what it says
    Stream(Box<StreamQuery<'a>>),
}

/// When ZADD gives a member its score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScoredWhen {
    /// NX: only if it is new.
    pub absent: bool,
    /// XX: only if it is there.
    pub present: bool,
    /// GT: if it is there, only a higher score.
    pub greater: bool,
    /// LT: if it is there, only a lower score.
    pub less: bool,
}

/// A change of a collection. A missing key is an empty one, and an empty one goes.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CollectionEdit<'a> {
    /// → `Integer`, the new length; 0 and nothing is done with `only_existing` and without the key
    Push { elements: Vec<&'a [u8]>, end: End, only_existing: bool },
    /// → `Value` or `Nil`; with a count `Elements`, or `Nil` without the key
    Pop { end: End, count: Option<u64> },
    /// → `Done`; `Failure::{NoSuchKey, OutOfRange}`
    SetElement { index: i64, element: &'a [u8] },
    /// → `Integer`, the new length; -1 without the pivot, 0 without the key
    InsertBeside { pivot: &'a [u8], element: &'a [u8], is_after: bool },
    /// → `Integer`, the number of removed elements: from the end if `count` is negative, all if 0
    RemoveEqual { count: i64, element: &'a [u8] },
    /// → `Done`; only this range stays
    Trim { start: i64, end: i64 },
    /// → `Integer`, the number of new fields. The fields lose their deadlines
    SetFields { fields: Vec<(&'a [u8], &'a [u8])>, only_new: bool },
    /// → `Integer`, the new number; `Failure::{HashValueNotAnInteger, Overflow}`
    Increment { field: &'a [u8], by: i64 },
    /// → `Value`, the new number; `Failure::{HashValueNotAFloat, NotFinite}`
    IncrementFloat { field: &'a [u8], by: &'a [u8] },
    /// → what its action says
    Fields(Box<FieldEdit<'a>>),
    /// → `Integer`, the number of new members of a set
    Add { members: Vec<&'a [u8]> },
    /// → `Integer`, the number of removed fields or members
    Remove { kind: Kind, names: Vec<&'a [u8]> },
    /// → `Value` or `Nil`; with a count `Elements`. The seed decides which, on all replicas alike
    PopRandom { count: Option<u64>, seed: u64 },
    /// → `Integer`, the number of new members, or with `counts_changes` of all that have changed.
    /// With `increments` the score of the only member is added to the one that it has → `Score`, or
    /// `Nil` if `when` did not hold; `Failure::NotANumber`
    SetScores {
        members: Vec<(Score, &'a [u8])>,
        when: ScoredWhen,
        counts_changes: bool,
        increments: bool,
    },
    /// → `Elements`; without a count at most one
    PopScored { end: End, count: Option<u64> },
    /// → `Integer`, the number of removed members
    RemoveSpan { span: Box<Span<'a>> },
    /// → what its change says. A stream stays also without entries
    Stream(Box<StreamEdit<'a>>),
}

/// The way in which sets are joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joined {
    /// All members.
    Union,
    /// Members of all sets.
    Intersection,
    /// Members of the first set that are in no other one.
    Difference,
}

/// The score of a member of several sorted sets.
#[expect(missing_docs, reason = "the names are Redis's")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
}

/// A command on several collections.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Across<'a> {
    /// → `Nil`, or `All`: the first key that has something, and `Elements` of it (LMPOP, ZMPOP)
    PopFirst { kind: Kind, keys: Vec<&'a [u8]>, end: End, count: u64 },
    /// → `Value` or `Nil` (LMOVE)
    MoveElement { from: (&'a [u8], End), to: (&'a [u8], End) },
    /// → `Integer`, 1 if it was there (SMOVE)
    MoveMember { from: &'a [u8], to: &'a [u8], member: &'a [u8] },
    /// → `Elements` of a new set; with `to` `Integer`, the number of members stored there
    JoinSets { how: Joined, keys: Vec<&'a [u8]>, to: Option<&'a [u8]> },
    /// → `Integer`, up to the limit, unless that is 0 (SINTERCARD, ZINTERCARD)
    CountCommon { kind: Kind, keys: Vec<&'a [u8]>, limit: u64 },
    /// The same as `JoinSets` for sorted sets, and for sets, whose members have the score 1. There
    /// are as many weights as keys, or none
    JoinSorted {
        how: Joined,
        keys: Vec<&'a [u8]>,
        weights: Vec<Score>,
        aggregate: Aggregate,
        to: Option<&'a [u8]>,
        shown: Shown,
    },
    /// → `Integer`, the number of members stored (ZRANGESTORE)
    StoreSpan {
        from: &'a [u8],
        to: &'a [u8],
        span: Box<Span<'a>>,
        /// Places count from the highest score, and so does the limit.
        is_reversed: bool,
        limit: Limit,
    },
    /// → what it says (XREAD, XREADGROUP)
    Streams(Box<StreamRead<'a>>),
}

impl Elements {
    /// No entries.
    pub fn none(shown: Shown) -> Elements {
        Elements { of: None, start: 0, count: 0, is_reversed: false, shown }
    }

    /// The entries in order.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let of = self.of.as_ref().and_then(|share| share.collection());
        let forward = of.filter(|_| !self.is_reversed).map(|of| of.from(self.start));
        let backward = of.filter(|_| self.is_reversed).map(|of| of.back_from(self.start));
        let entries = forward.into_iter().flatten().chain(backward.into_iter().flatten());
        entries.take(self.count)
    }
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

impl Query<'_> {
    /// True if it reads so many entries that no writer may wait for it.
    pub fn touches_many_entries(&self) -> bool {
        matches!(self, Query::Places { .. } | Query::Random { .. } | Query::Scan { .. })
            || matches!(self, Query::Stream(query) if query.touches_many_entries())
    }
}

impl CollectionEdit<'_> {
    /// The type of collection that it changes.
    pub fn kind(&self) -> Kind {
        use CollectionEdit::*;
        match self {
            Push { .. }
            | Pop { .. }
            | SetElement { .. }
            | InsertBeside { .. }
            | RemoveEqual { .. }
            | Trim { .. } => Kind::List,
            SetFields { .. } | Increment { .. } | IncrementFloat { .. } | Fields(_) => Kind::Hash,
            Add { .. } | PopRandom { .. } => Kind::Set,
            Remove { kind, .. } => *kind,
            Stream(_) => Kind::Stream,
            SetScores { .. } | PopScored { .. } | RemoveSpan { .. } => Kind::SortedSet,
        }
    }

    /// True if it touches so many entries that no reader may wait for it.
    pub fn touches_many_entries(&self) -> bool {
        /// These take some milliseconds. Several times as long, and memory for a new page each,
        /// would a new version cost that shares the other pages.
        const ENTRIES_MAX: usize = 1024;
        use CollectionEdit::*;
        match self {
            InsertBeside { .. } | RemoveEqual { .. } | Trim { .. } | RemoveSpan { .. } => true,
            Push { elements: names, .. } | Add { members: names } | Remove { names, .. } => {
                names.len() > ENTRIES_MAX
            }
            SetFields { fields, .. } => fields.len() > ENTRIES_MAX,
            // A field with a deadline stands in three trees.
            Fields(edit) => edit.names.len() > ENTRIES_MAX / 3,
            SetScores { members, .. } => members.len() > ENTRIES_MAX,
            Pop { count, .. } | PopRandom { count, .. } | PopScored { count, .. } => {
                count.is_some_and(|count| count > ENTRIES_MAX as u64)
            }
            Stream(edit) => edit.change.touches_many_entries(),
            SetElement { .. } | Increment { .. } | IncrementFloat { .. } => false,
        }
    }

    /// True if it can add data.
    pub fn grows(&self) -> bool {
        use CollectionEdit::*;
        match self {
            Push { .. }
            | SetElement { .. }
            | InsertBeside { .. }
            | SetFields { .. }
            | Increment { .. }
            | IncrementFloat { .. }
            | Add { .. }
            | SetScores { .. } => true,
            Stream(edit) => edit.change.grows(),
            Fields(edit) => matches!(edit.action, FieldAction::Set { .. }),
            Pop { .. }
            | RemoveEqual { .. }
            | Trim { .. }
            | Remove { .. }
            | PopRandom { .. }
            | PopScored { .. }
            | RemoveSpan { .. } => false,
        }
    }
}

impl<'a> Across<'a> {
    /// True if it can change the store.
    pub fn is_write(&self) -> bool {
        match self {
            Across::JoinSets { to, .. } | Across::JoinSorted { to, .. } => to.is_some(),
            Across::CountCommon { .. } => false,
            Across::Streams(read) => read.reader.is_some(),
            Across::PopFirst { .. }
            | Across::MoveElement { .. }
            | Across::MoveMember { .. }
            | Across::StoreSpan { .. } => true,
        }
    }

    /// Calls `see` with every key that it names.
    pub fn for_each_key(&self, see: &mut dyn FnMut(&'a [u8])) {
        match self {
            Across::PopFirst { keys, .. } | Across::CountCommon { keys, .. } => {
                keys.iter().for_each(|key| see(key));
            }
            Across::Streams(read) => read.sources.iter().for_each(|source| see(source.key)),
            Across::JoinSets { keys, to, .. } | Across::JoinSorted { keys, to, .. } => {
                keys.iter().chain(to).for_each(|key| see(key));
            }
            Across::MoveElement { from: (from, _), to: (to, _) }
            | Across::MoveMember { from, to, .. }
            | Across::StoreSpan { from, to, .. } => [from, to].into_iter().for_each(|key| see(key)),
        }
    }
}
