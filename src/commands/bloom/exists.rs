//! BF.EXISTS and BF.MEXISTS.

use nodesync_base::values::bloom::Bloom;

use super::filter::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.exists", 3, READ, ACCESSED, exists,
        "Determines whether an item may have been added to a Bloom filter.")
        .syntax("key item"),
    row("bf.mexists", -3, READ, ACCESSED, mexists,
        "Determines for each item whether it may have been added to a Bloom filter.")
        .syntax("key item..."),
];

fn exists(args: Args<'_>) -> Parsed<'_> {
    formatted(BfExists { key: args.at(1), items: vec![args.at(2)] }, boolean)
}

fn mexists(args: Args<'_>) -> Parsed<'_> {
    formatted(BfExists { key: args.at(1), items: args.rest(2).collect() }, booleans)
}

/// Looks items up → `All`, for each item an `Integer` that is 0 if it was certainly never added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfExists<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
}

scope!(BfExists<'a> = keys { key });
encoding!(BfExists<'a> = BLOOM {} 2 { key, items });
bindings!(BfExists<'_> {});

impl<'a> Operation<'a> for BfExists<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, flags_of(self.items.len()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(work(self.items.len(), estimate.size(self.key).count, estimate))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let answer = |filter: Option<&Bloom>| {
            let has = |item: &&[u8]| filter.is_some_and(|filter| filter.contains(item));
            Outcome::All(self.items.iter().map(|item| Outcome::Integer(has(item).into())).collect())
        };
        // In Redis a key of another type has no item, and is no error.
        keys.read_value(self.key, self.items.len() > BULK_MIN, answer).or_else(|_| Ok(answer(None)))
    }
}
