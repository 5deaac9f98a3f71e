//! FT.SUGADD and FT.SUGDEL. As in Redis, they send no keyspace notification.

use nodesync_base::values::suggestions::{PAYLOAD_LEN_MAX, Suggestion, Suggestions};
use nodesync_base::values::{Score, ValueType};

use super::family::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ft.sugadd", -4, WRITE, CHANGED, add, "Adds a string to the suggestions at a key.")
        .syntax("key string score [INCR] [PAYLOAD payload]"),
    row("ft.sugdel", 3, "write fast", &[key(1, "RW delete")], delete, "Deletes a suggestion.")
        .syntax("key string"),
];

fn add(args: Args<'_>) -> Parsed<'_> {
    let (mut increments, mut payload, mut words) = (false, &[][..], args.rest(4));
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"incr") {
            increments = true;
        } else if word.eq_ignore_ascii_case(b"payload") {
            let missing = || Reply::error(format!("Invalid payload: {NO_ARGUMENT}"));
            payload = words.next().ok_or_else(missing)?;
        } else {
            return Err(Reply::error(format!("Unknown argument `{}`", excerpt(word))));
        }
    }
    check_len("payload", payload, PAYLOAD_LEN_MAX)?;
    str::from_utf8(args.at(2)).map_err(|_| Reply::error(NO_UTF8))?;
    let score = Score::parse(args.at(3)).ok_or_else(|| Reply::error("ERR invalid score"))?.get();
    // Redis adds nothing with the score 0, but creates the key. So does an empty string.
    let string = if score == 0.0 { &[] } else { args.at(2) };
    let score_bits = (score as f32).to_bits();
    plain(SugAdd { key: args.at(1), string, score_bits, increments, payload })
}

/// FT.SUGADD → `Integer`, the number of suggestions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SugAdd<'a> {
    pub key: &'a [u8],
    pub string: &'a [u8],
    pub score_bits: u32,
    pub increments: bool,
    /// An empty one keeps the old payload.
    pub payload: &'a [u8],
}

scope!(SugAdd<'a> = keys { key });
encoding!(SugAdd<'a> = SUGGESTIONS {} 0 { key, string, score_bits, increments, payload });
bindings!(SugAdd<'_> {});

impl<'a> Operation<'a> for SugAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::LEXICON, GROWS | LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        // It copies and hashes a payload that it keeps.
        let work = estimate.at_worst(payload_bound(estimate, self.key, self.string));
        // A key has the string twice, and a few letters are longer in lower case.
        let len = 3 * self.string.len() + self.payload.len() + 16;
        let size = Size { len: 0, count: 1, weight: Suggestions::memory_bound(len as u64) };
        Cost { work, ..estimate.grow(self.key, size) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut kept_len = 0;
        let ran = keys.modify(self.key, false, |held: Held<'_, Suggestions>, changes| {
            let (set, is_new) = match held {
                Held::Present(set) => (set, false),
                Held::Absent(place) => (place.insert(Suggestions::default()), true),
            };
            let old = set.get(self.string);
            let base = old.filter(|_| self.increments).map_or(0.0, |old| old.score);
            let score = base + f32::from_bits(self.score_bits);
            if score.is_nan() && !is_new {
                return Ok(error("ERR resulting score is not a number (NaN)"));
            }
            let kept = old.filter(|_| self.payload.is_empty()).map(|old| old.payload.to_vec());
            kept_len = kept.as_ref().map_or(0, Vec::len);
            let new = Suggestion { string: self.string, score, payload: self.payload };
            let payload = kept.as_deref().unwrap_or(self.payload);
            if set.put(Suggestion { payload, ..new }) || is_new {
                changes.command("(ft.sugadd)", "ft.sugadd", new.arguments());
            }
            Ok(Outcome::count(set.count()))
        });
        keys.count_work(kept_len as u64);
        ran
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// An upper bound of the length of a string's payload.
fn payload_bound(estimate: &Estimate<'_, impl Sizes>, key: &[u8], string: &[u8]) -> u64 {
    let len = |set: &Suggestions| set.get(string).map_or(0, |old| old.payload.len() as u64);
    estimate.measure(key, len).unwrap_or(estimate.size(key).weight.min(PAYLOAD_LEN_MAX as u64))
}

fn delete(args: Args<'_>) -> Parsed<'_> {
    plain(SugDel { key: args.at(1), string: args.at(2) })
}

/// FT.SUGDEL → `Integer`, 1 if the string was there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SugDel<'a> {
    pub key: &'a [u8],
    pub string: &'a [u8],
}

scope!(SugDel<'a> = keys { key });
encoding!(SugDel<'a> = SUGGESTIONS {} 1 { key, string });
bindings!(SugDel<'_> {});

impl<'a> Operation<'a> for SugDel<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::LEXICON, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.modify(self.key, false, |held: Held<'_, Suggestions>, changes| {
            let Held::Present(set) = held else { return Ok(Outcome::Integer(0)) };
            let was_there = set.remove(self.string);
            if was_there {
                changes.command("(ft.sugdel)", "ft.sugdel", [self.string]);
            }
            Ok(Outcome::Integer(was_there.into()))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
