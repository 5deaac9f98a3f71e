//! XLEN.

use super::outcomes::{Answer, stream_of};
use super::query::*;
use crate::collections::{Queried, QueryProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xlen", 2, READ, &[key(1, "RO")], Store(xlen), "stream",
        "Returns the number of entries of a stream.").syntax("key"),
];

fn xlen(args: Args<'_>) -> Parsed<'_> {
    plain(StreamQuery::at(args.at(1), XLen))
}

/// → `Integer`, the number of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XLen;

encoding!(XLen = 0 {});
bindings!(XLen {});

impl ReadsStream for XLen {
    fn properties(&self) -> QueryProperties {
        SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        Ok(Outcome::count(stream_of(found.record)?.map_or(0, |stream| stream.entries().len())))
    }
}
