//! The options of TS.RANGE and its relatives.

use nodesync_base::values::Score;
use nodesync_base::values::time_series::{
    AGGREGATORS_MAX, Aggregation, Aggregator, BucketTimestamp, Float, RangeQuery, TIMESTAMP_MAX,
};

use super::family::parse_millis;
use crate::prelude::*;

/// The two ends of a range, which may be `-` and `+`.
pub fn parse_bounds(from: &[u8], to: &[u8]) -> Result<(u64, u64), Reply> {
    let from = if from == b"-" { Some(0) } else { parse_millis(from) };
    let to = if to == b"+" { Some(TIMESTAMP_MAX) } else { parse_millis(to) };
    Ok((
        from.ok_or_else(|| Reply::error("ERR TSDB: wrong fromTimestamp"))?,
        to.ok_or_else(|| Reply::error("ERR TSDB: wrong toTimestamp"))?,
    ))
}

/// Reads one option at a time, so that a command can have its own between them. As in Redis, the
/// first of two equal options counts.
#[derive(Debug, Default)]
pub struct RangeParser {
    query: RangeQuery,
    has_start: bool,
    has_end: bool,
    align: Option<u64>,
    bucket_timestamp: Option<BucketTimestamp>,
    reports_empty: bool,
}

impl RangeParser {
    /// A parser for the range between these arguments.
    pub fn new(from: &[u8], to: &[u8], is_reversed: bool) -> Result<RangeParser, Reply> {
        let (has_start, has_end) = (from != b"-", to != b"+");
        let (from, to) = parse_bounds(from, to)?;
        let query = RangeQuery { from, to, is_reversed, ..RangeQuery::default() };
        Ok(RangeParser { query, has_start, has_end, ..RangeParser::default() })
    }

    /// Reads the option at the word `at`, and moves `at` after it. False for any other word.
    pub fn take(&mut self, args: Args<'_>, at: &mut usize) -> Result<bool, Reply> {
        let count = self.take_first(args.behind(*at)).map_err(Reply::error)?;
        *at += count;
        Ok(count > 0)
    }

    /// Returns the number of the words that it has read.
    fn take_first(&mut self, args: Args<'_>) -> Result<usize, &'static str> {
        let word = |at| args.rest(at).next().unwrap_or_default();
        Ok(if args.is(0, "latest") {
            self.query.wants_latest = true;
            1
        } else if args.is(0, "empty") {
            self.reports_empty = true;
            1
        } else if args.is(0, "count") {
            self.query.count.get_or_insert(parse_count(word(1))?);
            2
        } else if args.is(0, "align") {
            self.align = self.align.or(Some(self.parse_align(word(1))?));
            2
        } else if args.is(0, "buckettimestamp") {
            let named = parse_position(word(1));
            self.bucket_timestamp
                .get_or_insert(named.ok_or("ERR TSDB: unknown BUCKETTIMESTAMP parameter")?);
            2
        } else if args.is(0, "aggregation") {
            self.query.aggregation.get_or_insert(parse_aggregation(word(1), word(2))?);
            3
        } else if args.is(0, "filter_by_value") {
            self.query.filter.values.get_or_insert(parse_values(args)?);
            3
        } else if args.is(0, "filter_by_ts") {
            let mut timestamps: Vec<u64> = args.rest(1).map_while(parse_millis).collect();
            let count = timestamps.len();
            if count == 0 {
                return Err("ERR TSDB: FILTER_BY_TS one or more arguments are missing");
            }
            if self.query.filter.timestamps.is_empty() {
                timestamps.sort_unstable();
                self.query.filter.timestamps = timestamps;
            }
            1 + count
        } else {
            0
        })
    }

    fn parse_align(&self, word: &[u8]) -> Result<u64, &'static str> {
        match parse_position(word) {
            Some(BucketTimestamp::Start) if self.has_start => Ok(self.query.from),
            Some(BucketTimestamp::End) if self.has_end => Ok(self.query.to),
            Some(BucketTimestamp::Start) => {
                Err("ERR TSDB: start alignment can only be used with explicit start timestamp")
            }
            Some(BucketTimestamp::End) => {
                Err("ERR TSDB: end alignment can only be used with explicit end timestamp")
            }
            _ => parse_millis(word).ok_or("ERR TSDB: unknown ALIGN parameter"),
        }
    }

    /// The query, after the last option.
    pub fn finish(mut self) -> Result<RangeQuery, Reply> {
        if let Some(aggregation) = &mut self.query.aggregation {
            aggregation.align = self.align.unwrap_or(0);
            aggregation.timestamp = self.bucket_timestamp.unwrap_or_default();
            aggregation.reports_empty = self.reports_empty;
        } else if self.align.is_some() {
            return Err(Reply::error(
                "ERR TSDB: ALIGN parameter can only be used with AGGREGATION",
            ));
        }
        Ok(self.query)
    }
}

fn parse_position(word: &[u8]) -> Option<BucketTimestamp> {
    let is = |sign: u8, name: &[u8]| word == [sign] || word.eq_ignore_ascii_case(name);
    if is(b'-', b"start") {
        Some(BucketTimestamp::Start)
    } else if is(b'+', b"end") {
        Some(BucketTimestamp::End)
    } else {
        is(b'~', b"mid").then_some(BucketTimestamp::Mid)
    }
}

fn parse_count(word: &[u8]) -> Result<u64, &'static str> {
    match parse_integer(word) {
        None if word.is_empty() => Err("ERR TSDB: COUNT argument is missing"),
        None => Err("ERR TSDB: Couldn't parse COUNT"),
        Some(..=0) => Err("ERR TSDB: Invalid COUNT value"),
        Some(count) => Ok(count.cast_unsigned()),
    }
}

fn parse_values(args: Args<'_>) -> Result<(Float, Float), &'static str> {
    if args.count() < 3 {
        return Err("ERR TSDB: FILTER_BY_VALUE one or more arguments are missing");
    }
    let min = Score::parse(args.at(1)).ok_or("ERR TSDB: Couldn't parse MIN")?;
    let max = Score::parse(args.at(2)).ok_or("ERR TSDB: Couldn't parse MAX")?;
    Ok((Float(min.get()), Float(max.get())))
}

/// The two arguments of AGGREGATION.
pub fn parse_aggregation(names: &[u8], duration: &[u8]) -> Result<Aggregation, &'static str> {
    const _: () = assert!(AGGREGATORS_MAX == 16, "the error names the limit");
    let duration = parse_integer(duration).ok_or("ERR TSDB: Couldn't parse AGGREGATION")?;
    let mut aggregators = Vec::new();
    for name in names.split(|byte| *byte == b',') {
        if aggregators.len() == AGGREGATORS_MAX {
            return Err("ERR TSDB: AGGREGATION takes at most 16 aggregators");
        }
        aggregators.push(Aggregator::named(name).ok_or("ERR TSDB: Unknown aggregation type")?);
    }
    if duration <= 0 {
        return Err("ERR TSDB: bucketDuration must be greater than zero");
    }
    Ok(Aggregation { aggregators, bucket_ms: duration.cast_unsigned(), ..Aggregation::default() })
}
