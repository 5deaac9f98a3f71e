//! KEYRANGE: the first keys between two bounds.

use nodesync_base::types::groups::hash_tag;

use super::scan::cost_to_scan;
use crate::collections::NameBound;
use crate::prelude::*;

/// The keys of a page without LIMIT, and the most.
const LIMIT: u32 = 1_000;
const LIMIT_MAX: u32 = 100_000;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("keyrange", -3, "readonly", NO_KEY, Store(keyrange), "generic",
        "Returns a page of the keys between two bounds, in order.")
        .categories("@keyspace @dangerous").shows(ShownKeys::Range)
        .syntax("min max [PREFIX prefix] [REV] [LIMIT count] [WITHVALUES]"),
];

fn keyrange(args: Args<'_>) -> Parsed<'_> {
    plain(KeyRange::parse(args)?)
}

/// KEYRANGE → `All`, a page of the keys of a database in the order of their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// The lower bound.
    pub min: NameBound<'a>,
    /// The upper bound.
    pub max: NameBound<'a>,
    /// The bytes with which its keys begin.
    pub prefix: &'a [u8],
    /// The most keys.
    pub limit: u32,
    /// True if the page begins at the upper bound.
    pub is_reversed: bool,
    /// True if each key is `All`: its name, and its string or `Nil`.
    pub with_values: bool,
}

scope!(KeyRange<'a> = Scope::AllKeys(AllKeysKind::Listing));
encoding!(KeyRange<'a> = 61 { min, max, prefix, limit, is_reversed, with_values });
bindings!(KeyRange<'_> { prefix: Pattern });

impl<'a> Operation<'a> for KeyRange<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        if self.has_one_slot() { Cost::BY_LENGTH } else { cost_to_scan(estimate, u64::MAX) }
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&(*self).into()))
    }
}

impl<'a> KeyRange<'a> {
    /// The range that a KEYRANGE asks for.
    pub fn parse(args: Args<'a>) -> Result<KeyRange<'a>, Reply> {
        let (min, max) = (NameBound::parse(args.at(1))?, NameBound::parse(args.at(2))?);
        let mut range = KeyRange {
            min,
            max,
            prefix: b"",
            limit: LIMIT,
            is_reversed: false,
            with_values: false,
        };
        let mut words = args.rest(3);
        while let Some(option) = words.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("rev") {
                range.is_reversed = true;
            } else if is("withvalues") {
                range.with_values = true;
            } else if is("prefix") {
                range.prefix = words.next().ok_or_else(syntax_error)?;
            } else if is("limit") {
                let limit = parse_u64(words.next().ok_or_else(syntax_error)?);
                let limit = limit.filter(|limit| (1..=LIMIT_MAX.into()).contains(limit));
                let error = || Reply::error(format!("ERR LIMIT must be from 1 to {LIMIT_MAX}"));
                range.limit = limit.ok_or_else(error)? as u32;
            } else {
                return Err(syntax_error());
            }
        }
        Ok(range)
    }

    /// True if a key is in the range, on any page.
    pub fn holds(&self, key: &[u8]) -> bool {
        let is_above_min = || match self.min {
            NameBound::At(min, is_left_out) => key > min || key == min && !is_left_out,
            bound => bound == NameBound::Lowest,
        };
        let is_below_max = || match self.max {
            NameBound::At(max, is_left_out) => key < max || key == max && !is_left_out,
            bound => bound == NameBound::Highest,
        };
        key.starts_with(self.prefix) && is_above_min() && is_below_max()
    }

    /// True if its prefix or its bounds show that all its keys begin with these bytes.
    pub fn is_within(&self, start: &[u8]) -> bool {
        let (NameBound::At(min, _), NameBound::At(max, is_left_out)) = (self.min, self.max) else {
            return self.prefix.starts_with(start);
        };
        // `(b` is the first bound after all keys that begin with `a`.
        let is_next = match (start.split_last(), max.split_last()) {
            (Some((last, head)), Some((next, same))) => {
                head == same && last.checked_add(1) == Some(*next)
            }
            _ => false,
        };
        self.prefix.starts_with(start)
            || min.starts_with(start) && (max.starts_with(start) || is_next && is_left_out)
    }

    /// True if its prefix has a hash tag: all its keys are in the slot of the prefix.
    pub fn has_one_slot(&self) -> bool {
        hash_tag(self.prefix).is_some()
    }

    /// The page of two groups together.
    pub fn join(&self, mut page: Vec<Outcome>, other: Vec<Outcome>) -> Vec<Outcome> {
        fn key(item: &Outcome) -> &[u8] {
            match item {
                Outcome::Value(name) => name,
                Outcome::All(pair) => pair.first().map_or(&[], key),
                _ => &[],
            }
        }
        page.extend(other);
        page.sort_by(|a, b| if self.is_reversed { key(b).cmp(key(a)) } else { key(a).cmp(key(b)) });
        page.truncate(self.limit as usize);
        page
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Rights rest on this.
        #[test]
        fn a_range_within_a_prefix_holds_no_other_key(
            words in prop::array::uniform5(prop::collection::vec(253..=255_u8, 0..3)),
            are_left_out in any::<[bool; 2]>(),
        ) {
            let [min, max, prefix, start, key] = &words;
            let min = NameBound::At(min, are_left_out[0]);
            let max = NameBound::At(max, are_left_out[1]);
            let (limit, is_reversed, with_values) = (1, false, false);
            for prefix in [&prefix[..], b""] {
                let range = KeyRange { min, max, prefix, limit, is_reversed, with_values };
                let must_start = range.is_within(start) && range.holds(key);
                prop_assert!(!must_start || key.starts_with(start));
            }
        }
    }
}
