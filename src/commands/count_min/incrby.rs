//! CMS.INCRBY.

use nodesync_base::values::ValueType;
use nodesync_base::values::count_min::CountMin;

use super::query::CmsInfo;
use super::sketch::*;
use crate::collections::BULK_MIN;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cms.incrby", -4, "write denyoom", CHANGED, incrby,
        "Increases the counts of items in a count-min sketch.")
        .syntax("key (item increment)..."),
];

fn incrby(args: Args<'_>) -> Parsed<'_> {
    let checked = |(item, number): (_, Option<i64>)| {
        let increment = u64::try_from(number.ok_or("CMS: Cannot parse number")?);
        Ok((item, increment.map_err(|_| "CMS: Number cannot be negative")?))
    };
    match parse_increments(args, "cms.incrby")?.map(checked).collect() {
        Ok(increments) => plain(CmsIncrBy { key: args.at(1), increments }),
        Err(error) => invalid(CmsInfo { key: args.at(1) }, error),
    }
}

/// CMS.INCRBY → `All`, for each item its new estimate, or an `Error` if its counters are full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CmsIncrBy<'a> {
    pub key: &'a [u8],
    pub increments: Vec<Increment<'a>>,
}

scope!(CmsIncrBy<'a> = keys { key });
encoding!(CmsIncrBy<'a> = COUNT_MIN {} 1 { key, increments });
bindings!(CmsIncrBy<'_> {});

impl<'a> Operation<'a> for CmsIncrBy<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // One item may change a thousand rows.
        Properties::new(LEVEL, GROWS | LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let size = estimate.size(self.key);
        let counters = self.increments.len() as u64 * depth_max(size);
        let work = work_to_probe(counters, estimate) + counters * WRITE_WORK;
        Cost { work, scratch: copied_by(counters, size), growth: 0 }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.admit_copy(self.key, self.increments.len())?;
        let (count, mut depth) = (self.increments.len(), 0);
        let outcome = keys.modify::<CountMin>(self.key, count > BULK_MIN, |held, propagation| {
            let Held::Present(sketch) = held else { return Ok(error(CountMin::NOT_FOUND)) };
            depth = sketch.count();
            propagate_increments("cms.incrby", "CMS.INCRBY", &self.increments, propagation);
            let answer = |&(item, increment): &Increment<'_>| match sketch.increase(item, increment)
            {
                u32::MAX => error("CMS: INCRBY overflow"),
                estimate => Outcome::Integer(estimate.into()),
            };
            Ok(Outcome::All(self.increments.iter().map(answer).collect()))
        });
        keys.count_work((count * depth) as u64 * WRITE_WORK);
        outcome
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.increments.len())
    }
}
