//! TS.DEL.

use super::edit::SeriesChange;
use super::family::*;
use super::range_options::parse_bounds;
use super::write::change;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.del", 4, "write", CHANGED, del, "Deletes the samples in a range of a time series.")
        .syntax("key from to"),
];

fn del(args: Args<'_>) -> Parsed<'_> {
    let (from, to) = parse_bounds(args.at(2), args.at(3))?;
    change(args, SeriesChange::Delete { from, to })
}
