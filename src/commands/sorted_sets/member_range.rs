//! A range of a sorted set: by rank, by score or by name.

use std::ops::Range;

use nodesync_base::values::Score;

use crate::collections::NameBound;
use crate::prelude::*;

/// A part of a sorted set. Operations hold it in a box, so that `Command` stays small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRange<'a> {
    /// From one rank to another. A negative rank counts from the end.
    Ranks(i64, i64),
    /// From one score to another. True if a bound is exclusive.
    Scores((Score, bool), (Score, bool)),
    /// From one member to another, where all scores are equal.
    Names(NameBound<'a>, NameBound<'a>),
}

borrowed_form!(enum MemberRange<'a> { 0 Ranks(start, end), 1 Scores(min, max), 2 Names(min, max) });

impl<'a> MemberRange<'a> {
    /// Parses two ranks.
    pub(super) fn by_rank(start: &[u8], end: &[u8]) -> Result<Self, Reply> {
        Ok(MemberRange::Ranks(integer(start)?, integer(end)?))
    }

    /// Parses two scores. A `(` before a score excludes it.
    pub(super) fn by_score(min: &[u8], max: &[u8]) -> Result<Self, Reply> {
        let bound = |word: &[u8]| {
            let (word, is_exclusive) = match word.strip_prefix(b"(") {
                Some(rest) => (rest, true),
                None => (word, false),
            };
            // Redis reads an empty word as 0, and a number that is too large as infinity.
            let text = str::from_utf8(word).ok()?.trim_ascii_start();
            let number = if word.is_empty() { Some(0.0) } else { text.parse().ok() };
            Some((Score::new(number?)?, is_exclusive))
        };
        match (bound(min), bound(max)) {
            (Some(min), Some(max)) => Ok(MemberRange::Scores(min, max)),
            _ => Err(Reply::error("ERR min or max is not a float")),
        }
    }

    /// Parses two bounds of names.
    pub(super) fn by_name(min: &'a [u8], max: &'a [u8]) -> Result<Self, Reply> {
        Ok(MemberRange::Names(NameBound::parse(min)?, NameBound::parse(max)?))
    }

    /// The ranks of its members, counted from the lowest score. With `is_reversed` the bounds of
    /// `Ranks` count from the highest score.
    pub(super) fn ranks(&self, set: CollectionRef<'_>, is_reversed: bool) -> Range<usize> {
        let count = set.count();
        let (start, end) = match *self {
            MemberRange::Ranks(start, end) => {
                let range = set.range(start, end);
                if is_reversed && !range.is_empty() {
                    return count - range.end..count - range.start;
                }
                return range;
            }
            MemberRange::Scores((min, excludes_min), (max, excludes_max)) => {
                (set.below(min, excludes_min), set.below(max, !excludes_max))
            }
            MemberRange::Names(min, max) => {
                let rank = |bound: NameBound<'_>, is_end: bool| match bound {
                    NameBound::Lowest => 0,
                    NameBound::Highest => count,
                    NameBound::At(name, is_exclusive) => set.before(name, is_exclusive != is_end),
                };
                (rank(min, false), rank(max, true))
            }
        };
        start..end.max(start)
    }
}
