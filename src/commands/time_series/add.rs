//! TS.ADD, TS.INCRBY and TS.DECRBY.

use nodesync_base::values::Score;
use nodesync_base::values::time_series::Sample;

use super::edit::SeriesChange;
use super::family::*;
use super::settings::{SeriesSettings, parse_policy};
use super::write::change;
use crate::prelude::*;

const INCREMENT_SYNTAX: &str = "key value [TIMESTAMP timestamp] [RETENTION milliseconds] \
    [ENCODING encoding] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] \
    [IGNORE maxtimediff maxvaldiff] [LABELS (label value)...]";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.add", -4, "write denyoom", CHANGED, add,
        "Adds a sample to a time series, and creates the key if it is missing.")
        .syntax("key timestamp value [RETENTION milliseconds] [ENCODING encoding] \
                 [CHUNK_SIZE size] [DUPLICATE_POLICY policy] [ON_DUPLICATE override] \
                 [IGNORE maxtimediff maxvaldiff] [LABELS (label value)...]"),
    row("ts.incrby", -3, "write denyoom", CHANGED, |args| increment(args, false),
        "Adds a sample that is the newest value of a time series plus a number.")
        .syntax(INCREMENT_SYNTAX),
    row("ts.decrby", -3, "write denyoom", CHANGED, |args| increment(args, true),
        "Adds a sample that is the newest value of a time series minus a number.")
        .syntax(INCREMENT_SYNTAX),
];

fn add(args: Args<'_>) -> Parsed<'_> {
    let (sample, mut policy) = (parse_sample(args.at(2), args.at(3)), None);
    if let Some(error) = sample_error(sample) {
        return Err(Reply::error(error));
    }
    let mut read = |word: &[u8]| parse_policy(word).map(|it| policy = policy.or(Some(it)));
    let settings = SeriesSettings::parse(args.behind(4), Some(("on_duplicate", &mut read)))?;
    change(args, SeriesChange::Add { sample, policy, settings })
}

fn increment(args: Args<'_>, is_decrement: bool) -> Parsed<'_> {
    let by = Score::parse(args.at(2));
    let by = by.ok_or_else(|| Reply::error("ERR TSDB: invalid increase/decrease value"))?;
    let mut timestamp = None;
    let mut read = |word: &[u8]| {
        let given = if word == b"*" { Some(NOW) } else { parse_millis(word) };
        timestamp = timestamp.or(given);
        given.map(drop).ok_or(INVALID_TIMESTAMP)
    };
    let settings = SeriesSettings::parse(args.behind(3), Some(("timestamp", &mut read)))?;
    let sample = Sample { timestamp: timestamp.unwrap_or(NOW), value: by.get() };
    change(args, SeriesChange::IncrBy { sample, is_decrement, settings })
}
