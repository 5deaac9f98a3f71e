//! TS.LOADCHUNK, which Redis lacks. Imports and REPLICAOF bring a long series by it, and the open
//! buckets of its rules.

use super::edit::SeriesChange;
use super::family::*;
use super::write::change;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.loadchunk", -3, "write denyoom", CHANGED, loadchunk,
        "Adds a part of a time series that an export has written.").syntax("key data..."),
];

fn loadchunk(args: Args<'_>) -> Parsed<'_> {
    change(args, SeriesChange::LoadChunk(args.rest(2).collect()))
}
