//! CF.DEL and CF.COMPACT.

use nodesync_base::values::ValueType;
use nodesync_base::values::cuckoo::{COMPACTED_MAX, Cuckoo, MOVES_MAX};
use nodesync_base::values::sketch::TABLE_LEN_MAX;

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.del", 3, "write fast", CHANGED, del,
        "Deletes one copy of an item from a cuckoo filter.")
        .syntax("key item"),
    row("cf.compact", 2, "write", CHANGED, compact,
        "Moves items to the earlier sub-filters of a cuckoo filter, and drops the empty ones.")
        .syntax("key"),
];

const NOTHING_TO_DELETE: &str = "Not found";
const NOTHING_TO_COMPACT: &str = "Cuckoo filter was not found";

/// The work for each byte of a sub-filter that is emptied: a scan, and its digest.
const BYTE_WORK: u64 = 2;

fn del(args: Args<'_>) -> Parsed<'_> {
    let format = |outcome| booleans(wrong_type_as(NOTHING_TO_DELETE, outcome));
    formatted(CfDel { key: args.at(1), item: args.at(2) }, format)
}

/// CF.DEL → `Integer`, 1 if the item seemed to be there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfDel<'a> {
    pub key: &'a [u8],
    pub item: &'a [u8],
}

scope!(CfDel<'a> = keys { key });
encoding!(CfDel<'a> = CUCKOO {} 6 { key, item });
bindings!(CfDel<'_> {});

impl<'a> Operation<'a> for CfDel<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.modify::<Cuckoo>(self.key, false, |held, propagation| {
            let Held::Present(filter) = held else { return Ok(error(NOTHING_TO_DELETE)) };
            let was_there = filter.delete(self.item);
            if was_there {
                propagation.command("cf.del", "CF.DEL", [self.item]);
            }
            Ok(Outcome::Integer(was_there.into()))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn compact(args: Args<'_>) -> Parsed<'_> {
    let format = |outcome| Reply::of(wrong_type_as(NOTHING_TO_COMPACT, outcome));
    formatted(CfCompact { key: args.at(1) }, format)
}

/// CF.COMPACT → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfCompact<'a> {
    pub key: &'a [u8],
}

scope!(CfCompact<'a> = keys { key });
encoding!(CfCompact<'a> = CUCKOO {} 7 { key });
bindings!(CfCompact<'_> {});

impl<'a> Operation<'a> for CfCompact<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let size = estimate.size(self.key);
        // After earlier additions the weight is a sum of bounds, far beyond any filter.
        let len = size.weight.min(TABLE_LEN_MAX as u64);
        let moved = len.min(COMPACTED_MAX as u64);
        // Only the last search can fail, and most others end early.
        let each = estimate.at_worst(insert_work(size.count, work_to_probe(1, estimate)));
        let work = len * BYTE_WORK + moved * (each + 2 * WRITE_WORK);
        Cost { work, scratch: copied_by(moved * (2 + MOVES_MAX) as u64, size), growth: 0 }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut work = 0;
        let outcome = keys.modify::<Cuckoo>(self.key, true, |held, propagation| {
            let Held::Present(filter) = held else { return Ok(error(NOTHING_TO_COMPACT)) };
            let (before, scanned) = (filter.layout().clone(), filter.memory() as u64);
            let moved = filter.compact() as u64;
            if moved > 0 || *filter.layout() != before {
                propagation.command("cf.compact", "CF.COMPACT", [""; 0]);
            }
            work = scanned * BYTE_WORK + moved * 2 * WRITE_WORK;
            Ok(Outcome::Done)
        });
        keys.count_work(work);
        outcome
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(COMPACTED_MAX)
    }
}
