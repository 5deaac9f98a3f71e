//! FT.SUGGET and FT.SUGLEN.

use nodesync_base::values::suggestions::{LETTERS_MAX, Suggestions};
use nodesync_base::values::{Score, ValueType};

use super::family::*;
use crate::prelude::*;

/// The memory of one result beside its bytes: while it is ranked, and as three outcomes.
const RESULT_BYTES: u64 = 384;

/// TRIM drops the results whose scores are this many times lower than the best one.
const TRIM_FACTOR: f32 = 10.0;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ft.sugget", -3, "readonly", ACCESSED, get, "Returns the best suggestions for a prefix.")
        .syntax("key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [TRIM] [MAX count]"),
    row("ft.suglen", 2, READ, ACCESSED, len, "Returns the number of suggestions at a key.")
        .syntax("key"),
];

fn get(args: Args<'_>) -> Parsed<'_> {
    let mut get = SugGet { key: args.at(1), prefix: args.at(2), count_max: 5, ..SugGet::default() };
    let mut words = args.rest(3);
    while let Some(word) = words.next() {
        match &word[..word.len().min(16)].to_ascii_lowercase()[..] {
            b"fuzzy" => get.is_fuzzy = true,
            b"withscores" => get.with_scores = true,
            b"withpayloads" => get.with_payloads = true,
            b"trim" => get.trims = true,
            b"max" => {
                let refusal = |reason| Reply::error(format!("MAX: {reason}"));
                get.count_max = count_max(words.next()).map_err(refusal)?;
            }
            _ => return Err(Reply::error(format!("Unrecognized argument: {}", excerpt(word)))),
        }
    }
    if get.prefix.len() > 4 * LETTERS_MAX {
        return Err(Reply::error("Invalid query length"));
    }
    plain(get)
}

fn count_max(word: Option<&[u8]>) -> Result<u64, &'static str> {
    match parse_integer(word.ok_or(NO_ARGUMENT)?) {
        Some(count @ 1..) => Ok(count.cast_unsigned()),
        Some(_) => Err("Value is outside acceptable bounds"),
        None => Err("Could not convert argument to expected type"),
    }
}

/// FT.SUGGET → `All` with each string and perhaps its score and payload; `Nil` without the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SugGet<'a> {
    pub key: &'a [u8],
    pub prefix: &'a [u8],
    pub count_max: u64,
    pub is_fuzzy: bool,
    pub with_scores: bool,
    pub with_payloads: bool,
    pub trims: bool,
}

scope!(SugGet<'a> = keys { key });
encoding!(SugGet<'a> = SUGGESTIONS {} 2 {
    key, prefix, count_max, is_fuzzy, with_scores, with_payloads, trims
});
bindings!(SugGet<'_> {});

impl<'a> Operation<'a> for SugGet<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::LEXICON, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let size = estimate.size(self.key);
        Cost::of_work(estimate.at_worst(size.count * ELEMENT_WORK + size.weight))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let record = keys.find(self.key);
        let Some(set) = typed::<Suggestions>(record.as_ref())? else { return Ok(Outcome::Nil) };
        let mut work = 0;
        let ran = self.answer(set, keys.headroom(), &mut work);
        keys.count_read_work(work);
        ran
    }
}

impl SugGet<'_> {
    fn answer(&self, set: &Suggestions, mut headroom: Headroom, work: &mut u64) -> Ran {
        let Ok(prefix) = str::from_utf8(self.prefix) else { return Ok(error(NO_UTF8)) };
        // One result beyond the headroom is enough to fail.
        let count_max = self.count_max.min(headroom.0 / RESULT_BYTES + 1) as usize;
        let (found, visited_bytes) = set.complete(prefix, self.is_fuzzy, count_max);
        *work = visited_bytes as u64;
        let best = found.first().map(|it| it.score).filter(|score| self.trims && *score > 0.0);
        let mut answers = Vec::new();
        for it in found.iter().filter(|it| best.is_none_or(|best| it.score >= best / TRIM_FACTOR)) {
            let payload = if self.with_payloads { it.payload } else { &[] };
            headroom.take(RESULT_BYTES + (it.string.len() + payload.len()) as u64)?;
            answers.push(Outcome::string(it.string));
            if self.with_scores {
                answers.push(Score::new(it.score.into()).map_or(Outcome::Nil, Outcome::Score));
            }
            if self.with_payloads {
                answers.push(if payload.is_empty() {
                    Outcome::Nil
                } else {
                    Outcome::string(payload)
                });
            }
        }
        Ok(Outcome::All(answers))
    }
}

fn len(args: Args<'_>) -> Parsed<'_> {
    plain(SugLen { key: args.at(1) })
}

/// FT.SUGLEN → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SugLen<'a> {
    pub key: &'a [u8],
}

scope!(SugLen<'a> = keys { key });
encoding!(SugLen<'a> = SUGGESTIONS {} 3 { key });
bindings!(SugLen<'_> {});

impl<'a> Operation<'a> for SugLen<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::LEXICON, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let count = |set: Option<&Suggestions>| Outcome::count(set.map_or(0, Suggestions::count));
        keys.read_value(self.key, false, count)
    }
}
