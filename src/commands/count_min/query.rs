//! CMS.QUERY and CMS.INFO.

use nodesync_base::values::count_min::CountMin;
use nodesync_base::values::sketch::Dimensions;

use super::sketch::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cms.query", -3, "readonly", ACCESSED, query,
        "Returns the counts of items in a count-min sketch, or higher ones.")
        .syntax("key item..."),
    row("cms.info", 2, READ, ACCESSED, info,
        "Returns the dimensions and the total count of a count-min sketch.")
        .syntax("key"),
];

fn query(args: Args<'_>) -> Parsed<'_> {
    plain(CmsQuery { key: args.at(1), items: args.rest(2).collect() })
}

/// CMS.QUERY → `All` with the estimate of each item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CmsQuery<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
}

scope!(CmsQuery<'a> = keys { key });
encoding!(CmsQuery<'a> = COUNT_MIN {} 2 { key, items });
bindings!(CmsQuery<'_> {});

impl<'a> Operation<'a> for CmsQuery<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, flags_of(self.items.len()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let counters = self.items.len() as u64 * depth_max(estimate.size(self.key));
        Cost::of_work(work_to_probe(counters, estimate))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, self.items.len() > BULK_MIN, |sketch: &CountMin| {
            let estimate = |item: &&[u8]| Outcome::Integer(sketch.estimate(item).into());
            Outcome::All(self.items.iter().map(estimate).collect())
        })
    }
}

fn info(args: Args<'_>) -> Parsed<'_> {
    formatted(CmsInfo { key: args.at(1) }, |outcome| figures(&["width", "depth", "count"], outcome))
}

/// CMS.INFO → `All` with the width, the depth and the total.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CmsInfo<'a> {
    pub key: &'a [u8],
}

scope!(CmsInfo<'a> = keys { key });
encoding!(CmsInfo<'a> = COUNT_MIN {} 3 { key });
bindings!(CmsInfo<'_> {});

impl<'a> Operation<'a> for CmsInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, false, |sketch: &CountMin| {
            let Dimensions { width, depth } = sketch.layout().dimensions();
            let figures = [width, depth, sketch.layout().total()];
            Outcome::All(figures.map(|it| Outcome::Integer(it.cast_signed())).into())
        })
    }
}
