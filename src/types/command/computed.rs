//! Commands that compute a result from the values of keys, and return or store it: SORT, searches
//! for places, and those on HyperLogLogs.

mod codec;

use super::Limit;
use crate::types::Database;
use crate::values::Score;
use crate::values::geo::{Area, Unit};

/// A formula with its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Computed<'a> {
    /// The keys that it reads. Only HyperLogLogs have more or fewer than one.
    pub from: Vec<&'a [u8]>,
    /// The key that it writes.
    pub to: Option<&'a [u8]>,
    /// What it computes.
    pub formula: Formula<'a>,
}

/// What is computed. Any of them may have the outcome `Failure::WrongType`.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formula<'a> {
    /// → `Names`, with GET `Values`; if it is stored `Integer`, the length of the list
    Sort(Sort<'a>),
    /// → `All`, the members; if it is stored `Integer`, their number
    Search(GeoSearch<'a>),
    /// → `Integer`, 1 if the HyperLogLog `to` has changed (PFADD). The limit is the setting of the
    /// node that proposes, as in an [`Edit`](super::Edit)
    AddDistinct { elements: Vec<&'a [u8]>, sparse_len_max: u32 },
    /// → `Done`; `to` also gets the elements of `from` (PFMERGE)
    MergeDistinct { sparse_len_max: u32 },
    /// → `Integer`, the number of elements in all of `from` (PFCOUNT)
    CountDistinct,
    /// PFDEBUG
    Probe(Probe),
}

/// A look into a HyperLogLog, which must exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// → `Names`, `sparse` or `dense`
    Encoding,
    /// → `All`, the values of its registers
    Registers,
    /// → `Value`, its runs in words
    Runs,
    /// → `Integer`, 1 if `to` was sparse
    MakeDense,
}

/// The options of SORT. Patterns have no database: that of the sorted key counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sort<'a> {
    /// The pattern of the weights. Without a `*` nothing is sorted.
    pub by: Option<&'a [u8]>,
    /// The patterns of what the result has for each element.
    pub gets: Vec<&'a [u8]>,
    /// The part of the sorted elements that the result has.
    pub limit: Limit,
    /// True if bytes are compared, and not numbers.
    pub is_alpha: bool,
    /// True if the highest comes first.
    pub is_reversed: bool,
}

/// A pattern of SORT with a `*`, which an element replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPattern<'a> {
    /// The part of the key before the element.
    pub before: &'a [u8],
    /// The part behind it.
    pub behind: &'a [u8],
    /// The field of a hash, which follows `->`.
    pub field: Option<&'a [u8]>,
}

/// A search for the members of a sorted set in an area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GeoSearch<'a> {
    /// The centre of the area.
    pub centre: Centre<'a>,
    /// The area.
    pub area: Area,
    /// The unit of the area, and of the distances in the result.
    pub unit: Unit,
    /// The options.
    pub options: GeoOptions,
}

/// The centre of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Centre<'a> {
    /// Longitude and latitude.
    At(Score, Score),
    /// The place of this member; `Failure::NoSuchPlace`.
    Member(&'a [u8]),
}

/// Which of the members in an area a search returns, and what it tells of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GeoOptions {
    /// The most members.
    pub count: Option<u64>,
    /// True if the search ends once it has found that many (ANY).
    pub takes_any: bool,
    /// True if they are sorted by distance.
    pub is_sorted: bool,
    /// True if the farthest comes first then.
    pub is_reversed: bool,
    /// Tells their distances, or stores these as their scores.
    pub with_distance: bool,
    /// Tells their scores.
    pub with_hash: bool,
    /// Tells their coordinates.
    pub with_place: bool,
    /// True for GEORADIUS and its relatives, whose notification has another name.
    pub is_older_form: bool,
}

impl<'a> Computed<'a> {
    /// The key and the options of a SORT that reads keys which it does not name.
    pub fn with_patterns(&self) -> Option<(&'a [u8], &Sort<'a>)> {
        match (&self.formula, &self.from[..]) {
            (Formula::Sort(sort), [key]) => sort.patterns().next().map(|_| (*key, sort)),
            _ => None,
        }
    }

    /// True if it may read keys that it does not name in any slot.
    pub fn reaches_all_slots(&self) -> bool {
        self.with_patterns().is_some_and(|(key, sort)| !sort.stays_in_slot_of(key))
    }
}

impl<'a> Sort<'a> {
    /// The patterns that name keys.
    pub fn patterns(&self) -> impl Iterator<Item = KeyPattern<'a>> {
        self.by.iter().chain(&self.gets).filter_map(|pattern| KeyPattern::of(pattern))
    }

    /// True if the elements stay in the order that they have.
    pub fn keeps_order(&self) -> bool {
        self.by.is_some_and(|pattern| !pattern.contains(&b'*'))
    }

    /// True if all patterns have the hash tag of the key with this stored name.
    pub fn stays_in_slot_of(&self, key: &[u8]) -> bool {
        let (_, key) = Database::split(key);
        let tag = tag_of(key).unwrap_or(key);
        self.patterns().all(|pattern| tag_of(pattern.before) == Some(tag))
    }
}

impl<'a> KeyPattern<'a> {
    /// The pattern in a word; `None` without a `*`.
    pub fn of(word: &'a [u8]) -> Option<KeyPattern<'a>> {
        let star = word.iter().position(|byte| *byte == b'*')?;
        let (before, rest) = (&word[..star], &word[star + 1..]);
        // An arrow at the very end is a part of the key.
        Some(match rest.windows(3).position(|three| three.starts_with(b"->")) {
            Some(at) => KeyPattern { before, behind: &rest[..at], field: Some(&rest[at + 2..]) },
            None => KeyPattern { before, behind: rest, field: None },
        })
    }

    /// True if some element makes this key of it.
    pub fn may_name(self, key: &[u8]) -> bool {
        key.strip_prefix(self.before).is_some_and(|rest| rest.ends_with(self.behind))
    }
}

/// The hash tag of all keys that begin with these bytes, if these decide it.
pub(super) fn tag_of(start: &[u8]) -> Option<&[u8]> {
    let inside = &start[start.iter().position(|byte| *byte == b'{')? + 1..];
    let tag = &inside[..inside.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}
