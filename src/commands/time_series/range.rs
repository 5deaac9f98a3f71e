//! TS.RANGE and TS.REVRANGE.

use nodesync_base::values::time_series::{
    CHUNK_SAMPLES_MAX, Filter, RangeQuery, RangeRows, Sample,
};

use super::family::*;
use super::range_options::RangeParser;
use super::replies::{EMPTY_ROWS_MAX, SampleRows, check_empty_rows};
use crate::prelude::*;

const SYNTAX: &str = "key from to [LATEST] [FILTER_BY_TS timestamp...] [FILTER_BY_VALUE min max] \
    [COUNT count] [ALIGN align] [AGGREGATION aggregators duration] [BUCKETTIMESTAMP position] \
    [EMPTY]";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.range", -4, "readonly", ACCESSED, |args| parse(args, false),
        "Returns the samples or the aggregated buckets in a range of a time series.")
        .syntax(SYNTAX),
    row("ts.revrange", -4, "readonly", ACCESSED, |args| parse(args, true),
        "Returns a range of a time series, the newest sample or bucket first.").syntax(SYNTAX),
];

/// The work to find a row and to pack it.
const ROW_WORK: u64 = 256;

/// No byte of a chunk holds more samples.
const SAMPLES_PER_BYTE_MAX: u64 = 6;

/// A shorter reply does not ask for the headroom, which may take a measurement.
const UNCHECKED_BYTES_MAX: u64 = 16 << 10;

fn parse(args: Args<'_>, is_reversed: bool) -> Parsed<'_> {
    let (mut parser, mut at) = (RangeParser::new(args.at(2), args.at(3), is_reversed)?, 4);
    while at < args.count() {
        if !parser.take(args, &mut at)? {
            return Err(unknown_option(args.at(at)));
        }
    }
    plain(TsRange { key: args.at(1), query: Box::new(parser.finish()?), open: None })
}

/// TS.RANGE and TS.REVRANGE → `Elements`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsRange<'a> {
    pub key: &'a [u8],
    pub query: Box<RangeQuery>,
    /// The open bucket that earlier steps have found for LATEST.
    pub open: Option<Sample>,
}

scope!(TsRange<'a> = keys { key });
encoding!(TsRange<'a> = TIME_SERIES {} 3 { key, query, open });
bindings!(TsRange<'_> {});

impl<'a> Operation<'a> for TsRange<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let work = work_max(&self.query, estimate.size(self.key).len * SAMPLES_PER_BYTE_MAX);
        Cost::of_work(estimate.at_worst(work))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        if self.query.wants_latest {
            return keys.read_linked(&self.clone().into());
        }
        read_series(keys.find(self.key).as_ref(), |series| {
            let mut rows = series.range(&self.query, self.open);
            let (outcome, count) = collect(&mut rows, &|| keys.headroom());
            keys.count_read_work(rows.work() * SAMPLE_WORK + count * ROW_WORK);
            outcome
        })
    }
}

/// The most work of a query on a series with this many samples.
fn work_max(query: &RangeQuery, stored: u64) -> u64 {
    let span = query.to.saturating_sub(query.from).saturating_add(1);
    let count = query.count.unwrap_or(u64::MAX);
    let (visited, rows) = match &query.aggregation {
        // The neighbours of a bucket may lie anywhere, beyond NaN and filtered samples.
        Some(it) if it.reports_empty => (stored, (span / it.bucket_ms.max(1)).min(EMPTY_ROWS_MAX)),
        Some(it) => (stored, stored.min(span / it.bucket_ms.max(1))),
        None if query.filter == Filter::default() => (span.min(count), stored.min(span)),
        None => (span, stored.min(span)),
    };
    let decompressed = stored.min(visited.saturating_add(2 * CHUNK_SAMPLES_MAX as u64));
    decompressed * SAMPLE_WORK + rows.min(count) * ROW_WORK
}

/// The outcome with all rows, and the number of the rows that were computed.
fn collect(rows: &mut RangeRows<'_>, headroom: &dyn Fn() -> Headroom) -> (Ran, u64) {
    if let Err(text) = check_empty_rows(rows) {
        return (Ok(error(text)), 0);
    }
    let (mut reply, mut count, mut bytes, mut bytes_max) = (SampleRows::default(), 0, 0, None);
    while let Some(row) = rows.next_row() {
        (count, bytes) = (count + 1, bytes + reply.push(row));
        if bytes > UNCHECKED_BYTES_MAX && bytes > bytes_max.get_or_insert_with(headroom).0 {
            return (Err(Failure::OUT_OF_MEMORY), count);
        }
    }
    (Ok(Outcome::Elements(reply.finish())), count)
}
