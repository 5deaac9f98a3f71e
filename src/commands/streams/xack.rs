//! XACK.

use nodesync_base::values::StreamId;

use super::args::{ids, name};
use super::edit::*;
use super::outcomes::Answer;
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xack", -4, "write fast", &[key(1, "RW update")], Store(xack), "stream",
        "Acknowledges entries for a group.").syntax("key group id..."),
];

fn xack(args: Args<'_>) -> Parsed<'_> {
    change(args.at(1), XAck { group: name(args.at(2))?, ids: ids(args.rest(3))? })
}

/// Acknowledges entries → `Integer`, how many were pending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAck<'a> {
    pub group: &'a [u8],
    pub ids: Vec<StreamId>,
}

encoding!(XAck<'a> = 12 { group, ids });
bindings!(XAck<'_> {});

impl<'a> ChangesStream<'a> for XAck<'a> {
    fn properties(&self) -> EditProperties {
        bulk_if(self.ids.len() > BULK_MIN, CHEAP)
    }

    fn cost(&self, _: &'a [u8], _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let acknowledged = self.ids.iter().filter(|id| editor.acknowledge(self.group, **id));
        Ok(Outcome::count(acknowledged.count()))
    }
}
