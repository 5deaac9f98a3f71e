//! TOPK.QUERY and TOPK.COUNT.

use nodesync_base::values::top_k::TopK;

use super::sketch::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("topk.query", -3, "readonly", ACCESSED,
        |args| formatted(TopKQuery::of(args, false), booleans),
        "Determines for each item whether it is one of the most frequent in a top-k.")
        .syntax("key item..."),
    row("topk.count", -3, "readonly", ACCESSED, |args| plain(TopKQuery::of(args, true)),
        "Returns the counts of items in a top-k, or lower ones.")
        .syntax("key item..."),
];

/// Looks items up → `All`, for each item an `Integer`: its estimate, or 1 if it is a leading one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKQuery<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
    pub wants_counts: bool,
}

scope!(TopKQuery<'a> = keys { key });
encoding!(TopKQuery<'a> = TOP_K {} 2 { key, items, wants_counts });
bindings!(TopKQuery<'_> {});

impl<'a> TopKQuery<'a> {
    fn of(args: Args<'a>, wants_counts: bool) -> TopKQuery<'a> {
        TopKQuery { key: args.at(1), items: args.rest(2).collect(), wants_counts }
    }
}

impl<'a> Operation<'a> for TopKQuery<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, flags_of(self.items.len()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let depth = depth_max(estimate.size(self.key));
        let each = if self.wants_counts { work_to_probe(depth, estimate) } else { ELEMENT_WORK };
        Cost::of_work(self.items.len() as u64 * each)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, self.items.len() > BULK_MIN, |top: &TopK| {
            let answer = |item: &&[u8]| {
                if self.wants_counts {
                    top.estimate(item).into()
                } else {
                    top.is_leading(item).into()
                }
            };
            Outcome::All(self.items.iter().map(answer).map(Outcome::Integer).collect())
        })
    }
}
