//! JSON.ARRINDEX.

use std::borrow::Cow;

use nodesync_base::values::json::{JsonRef, Limit, StepBudget, from_start};

use super::target::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.arrindex", -4, "readonly", ACCESSED, arrindex,
        "Returns the index of the first element with a JSON value in the arrays at a path.")
        .syntax("key path value [start [stop]]"),
];

fn arrindex(args: Args<'_>) -> Parsed<'_> {
    if args.count() > 6 {
        return Err(wrong_count("json.arrindex"));
    }
    let (target, value) = (Target::parse(args, 1)?, encode_value(args.at(3), "ERR ")?);
    let mut bounds = args.rest(4).map(index);
    let (start, stop) = (bounds.next().unwrap_or(Ok(0))?, bounds.next().unwrap_or(Ok(0))?);
    plain(JsonArrIndex { target, value, start, stop })
}

/// JSON.ARRINDEX → for each match an `Integer`, which is -1 if it has no such element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonArrIndex<'a> {
    pub target: Target<'a>,
    /// The encoding of the value.
    pub value: Cow<'a, [u8]>,
    /// The index at which the search begins, and that before which it ends: 0 for the end.
    pub start: i64,
    pub stop: i64,
}

scope!(JsonArrIndex<'a> = keys { target });
encoding!(JsonArrIndex<'a> = JSON {} 10 { target, value, start, stop });
bindings!(JsonArrIndex<'_> {});

impl JsonArrIndex<'_> {
    fn index_in(
        &self,
        array: JsonRef<'_>,
        wanted: JsonRef<'_>,
        budget: &mut StepBudget,
    ) -> Result<i64, Limit> {
        let count = array.count();
        // As in Redis, a start beyond the end means the last element.
        let start = from_start(self.start, count).min(count as i64 - 1).max(0);
        let stop = if self.stop == 0 { count as i64 } else { from_start(self.stop, count) };
        budget.spend(array.lookup_steps())?;
        for (index, (_, element)) in (start..stop).zip(array.children_from(start as usize)) {
            if element.equals(wanted, budget)? {
                return Ok(index);
            }
        }
        Ok(-1)
    }

    fn search(&self, keys: &impl Records) -> Result<Outcome, Refusal> {
        let (target, wanted) = (self.target, checked(&self.value)?.into());
        let outcome = target.read(keys, &|values, budget| {
            let mut index_in = |value| match array_len(value) {
                Some(_) => self.index_in(value, wanted, &mut budget.steps).map(Outcome::Integer),
                None => Ok(Outcome::Nil),
            };
            if !target.is_legacy() {
                return Ok(Outcome::All(values.map(index_in).collect::<Result<_, _>>()?));
            }
            let first = values.next().ok_or_else(|| target.no_match(""))?;
            array_len(first).ok_or_else(|| Refusal::wrong_type("array", first))?;
            Ok(index_in(first)?)
        });
        outcome?.ok_or_else(|| target.no_match_as_typed(""))
    }
}

impl<'a> Operation<'a> for JsonArrIndex<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost_to_scan(estimate)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        ran(self.search(keys))
    }
}
