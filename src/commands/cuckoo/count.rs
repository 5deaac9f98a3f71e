//! CF.EXISTS, CF.MEXISTS and CF.COUNT.

use nodesync_base::values::cuckoo::Cuckoo;

use super::filter::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.exists", 3, READ, ACCESSED, |args| formatted(CfCount::of(args), boolean),
        "Determines whether an item may be in a cuckoo filter.")
        .syntax("key item"),
    row("cf.mexists", -3, READ, ACCESSED, |args| formatted(CfCount::of(args), booleans),
        "Determines for each item whether it may be in a cuckoo filter.")
        .syntax("key item..."),
    row("cf.count", 3, READ, ACCESSED, count,
        "Returns how often an item may be in a cuckoo filter.")
        .syntax("key item"),
];

fn count(args: Args<'_>) -> Parsed<'_> {
    formatted(CfCount::of(args), |outcome| Reply::of(only(outcome)))
}

/// Looks items up → `All`, for each item an `Integer` that is at least the number of its copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfCount<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
}

scope!(CfCount<'a> = keys { key });
encoding!(CfCount<'a> = CUCKOO {} 2 { key, items });
bindings!(CfCount<'_> {});

impl<'a> CfCount<'a> {
    fn of(args: Args<'a>) -> CfCount<'a> {
        CfCount { key: args.at(1), items: args.rest(2).collect() }
    }
}

impl<'a> Operation<'a> for CfCount<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, flags_of(self.items.len()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let each = look_up_work(estimate.size(self.key).count, work_to_probe(1, estimate));
        Cost::of_work(self.items.len() as u64 * each)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let answer = |filter: Option<&Cuckoo>| {
            let count = |item: &&[u8]| filter.map_or(0, |filter| filter.occurrences(item));
            Outcome::All(self.items.iter().map(count).map(Outcome::count).collect())
        };
        // In Redis a key of another type has no item, and is no error.
        keys.read_value(self.key, self.items.len() > BULK_MIN, answer).or_else(|_| Ok(answer(None)))
    }
}
