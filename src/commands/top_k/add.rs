//! TOPK.ADD and TOPK.INCRBY.

use nodesync_base::values::ValueType;
use nodesync_base::values::top_k::{
    DRAWS_MAX, HEAP_COPIED_MAX, HEAP_LEVELS_MAX, ITEM_BYTES, ITEM_LEN_MAX, TopK,
};

use super::sketch::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("topk.add", -3, "write denyoom", CHANGED, add,
        "Counts items in a top-k, and returns the items that they expel.")
        .syntax("key item..."),
    row("topk.incrby", -4, "write denyoom", CHANGED, incrby,
        "Increases the counts of items in a top-k, and returns the items that they expel.")
        .syntax("key (item increment)..."),
];

/// The highest increment, and the error for others. Both are Redis's, with its blanks.
const INCREMENT_MAX: u64 = 100_000;
const BAD_INCREMENT: &str = concat!(
    "TopK: increment must be an integer greater or equal to 0",
    "                            and smaller or equal to 100,000"
);

const LONG_ITEM: &str = "TopK: an item may have at most 65536 bytes";

/// The work of one draw: a power and two logarithms.
const DRAW_WORK: u64 = 256;

fn add(args: Args<'_>) -> Parsed<'_> {
    plain(TopKAdd { key: args.at(1), increments: args.rest(2).map(|item| (item, 1)).collect() })
}

fn incrby(args: Args<'_>) -> Parsed<'_> {
    // As in Redis, the items before an invalid increment count. It travels as one that is too high.
    let increments = parse_increments(args, "topk.incrby")?
        .map(|(item, number)| (item, number.map_or(u64::MAX, i64::cast_unsigned)));
    plain(TopKAdd { key: args.at(1), increments: increments.collect() })
}

/// Counts items → `All`, for each item the `Value` that it has expelled, or `Nil`. An invalid item
/// or increment ends the list with an `Error`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKAdd<'a> {
    pub key: &'a [u8],
    pub increments: Vec<Increment<'a>>,
}

scope!(TopKAdd<'a> = keys { key });
encoding!(TopKAdd<'a> = TOP_K {} 1 { key, increments });
bindings!(TopKAdd<'_> {});

fn refusal(&(item, increment): &Increment<'_>) -> Option<&'static str> {
    let long_item = (item.len() > ITEM_LEN_MAX).then_some(LONG_ITEM);
    long_item.or((increment > INCREMENT_MAX).then_some(BAD_INCREMENT))
}

impl TopKAdd<'_> {
    /// The most draws in one row.
    fn draws(&self) -> u64 {
        self.increments.iter().map(|(_, increment)| (*increment).clamp(1, DRAWS_MAX.into())).sum()
    }

    /// The work with this depth, but for the heap.
    fn work(&self, depth: u64) -> u64 {
        depth * (self.draws() * DRAW_WORK + self.increments.len() as u64 * WRITE_WORK)
    }
}

impl<'a> Operation<'a> for TopKAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // One item may change a thousand rows.
        Properties::new(LEVEL, GROWS | LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (size, count) = (estimate.size(self.key), self.increments.len() as u64);
        let heap_work = ELEMENT_WORK + estimate.at_worst(HEAP_LEVELS_MAX as u64 * ELEMENT_WORK);
        let work = self.work(depth_max(size)) + count * heap_work;
        let copied = copied_by(count * depth_max(size), size) + count * HEAP_COPIED_MAX as u64;
        let weight = self.increments.iter().map(|(item, _)| (item.len() + ITEM_BYTES) as u64).sum();
        let growth = estimate.grow(self.key, Size { weight, ..Size::default() });
        Cost { work, scratch: copied.min(size.weight), ..growth }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.admit_copy(self.key, self.increments.len())?;
        let (count, mut depth) = (self.increments.len(), 0);
        let outcome =
            keys.modify::<TopK>(self.key, self.draws() > BULK_MIN as u64, |held, propagation| {
                let Held::Present(top) = held else { return Ok(error(TopK::NOT_FOUND)) };
                depth = top.count() as u64;
                let valid = self.increments.iter().take_while(|it| refusal(it).is_none()).count();
                let (valid, rest) = self.increments.split_at(valid);
                propagate_increments("topk.add", "TOPK.INCRBY", valid, propagation);
                let answers = valid.iter().map(|&(item, increment)| {
                    top.add(item, increment as u32).map_or(Outcome::Nil, |it| Outcome::string(&it))
                });
                Ok(Outcome::All(answers.chain(rest.first().and_then(refusal).map(error)).collect()))
            });
        keys.count_work(self.work(depth) + count as u64 * ELEMENT_WORK);
        outcome
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.increments.len())
    }
}
