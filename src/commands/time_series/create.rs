//! TS.CREATE and TS.ALTER.

use super::edit::SeriesChange;
use super::family::*;
use super::settings::SeriesSettings;
use super::write::change;
use crate::prelude::*;

const SYNTAX: &str = "key [RETENTION milliseconds] [ENCODING encoding] [CHUNK_SIZE size] \
    [DUPLICATE_POLICY policy] [IGNORE maxtimediff maxvaldiff] [LABELS (label value)...]";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.create", -2, "write denyoom", CHANGED, create, "Creates an empty time series.")
        .syntax(SYNTAX),
    row("ts.alter", -2, "write denyoom", CHANGED, alter,
        "Changes the options or the labels of a time series.").syntax(SYNTAX),
];

fn create(args: Args<'_>) -> Parsed<'_> {
    change(args, SeriesChange::Create(SeriesSettings::parse(args.behind(2), None)?))
}

fn alter(args: Args<'_>) -> Parsed<'_> {
    change(args, SeriesChange::Alter(SeriesSettings::parse(args.behind(2), None)?))
}
