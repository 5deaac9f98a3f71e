//! The options of SORT, and its patterns.

use crate::collections::Limit;
use crate::prelude::*;

/// The options of SORT. Patterns name keys in the database of the sorted key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortOptions<'a> {
    /// The pattern of the weights. Without a `*` nothing is sorted.
    pub by: Option<&'a [u8]>,
    /// The patterns of the values that the result has for each element.
    pub gets: Vec<&'a [u8]>,
    pub limit: Limit,
    /// True if bytes are compared, and not numbers.
    pub is_alpha: bool,
    /// True if the highest weight comes first.
    pub is_reversed: bool,
    /// True if equal weights of `BY … ALPHA` are ordered as in Redis, and not by their elements.
    pub has_redis_ties: bool,
}

impl<'a> BorrowedForm<'a> for SortOptions<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        list_of_one::encode(&self.by, out);
        self.gets.encode(out);
        (self.limit, self.is_alpha).encode(out);
        two_flags::encode([self.is_reversed, self.has_redis_ties], out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (by, gets) = (list_of_one::decode(reader)?, BorrowedForm::decode(reader)?);
        let (limit, is_alpha) = <(Limit, bool)>::decode(reader)?;
        let [is_reversed, has_redis_ties] = two_flags::decode(reader)?;
        Ok(SortOptions { by, gets, limit, is_alpha, is_reversed, has_redis_ties })
    }
}

impl SortOptions<'_> {
    /// True if the elements stay in the order that they have.
    pub fn keeps_order(&self) -> bool {
        self.by.is_some_and(|pattern| !pattern.contains(&b'*'))
    }
}

/// A pattern of SORT with a `*`, which an element replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPattern<'a> {
    /// The part of the key before the element.
    pub before: &'a [u8],
    /// The part after the element.
    pub after: &'a [u8],
    /// The field of a hash, which follows `->`.
    pub field: Option<&'a [u8]>,
}

impl<'a> KeyPattern<'a> {
    /// The pattern in a word; `None` without a `*`.
    pub fn of(word: &'a [u8]) -> Option<KeyPattern<'a>> {
        let star = word.iter().position(|byte| *byte == b'*')?;
        let (before, rest) = (&word[..star], &word[star + 1..]);
        // An arrow at the very end is a part of the key.
        Some(match rest.windows(3).position(|three| three.starts_with(b"->")) {
            Some(at) => KeyPattern { before, after: &rest[..at], field: Some(&rest[at + 2..]) },
            None => KeyPattern { before, after: rest, field: None },
        })
    }

    /// True if the pattern names this key for some element.
    pub fn may_name(self, key: &[u8]) -> bool {
        key.strip_prefix(self.before).is_some_and(|rest| rest.ends_with(self.after))
    }
}
