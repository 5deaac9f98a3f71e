//! What the commands on time series share: their tag, rows, errors and measures of work.

use nodesync_base::values::time_series::{Float, Sample, SeriesRef, TIMESTAMP_MAX};

use crate::prelude::*;

pub const TIME_SERIES: u8 = FAMILY_TAG_MIN + 11;

pub const LEVEL: Level = Level::TIME_SERIES;

pub const NOT_FOUND: &str = "ERR TSDB: the key does not exist";
pub const NOT_A_SERIES: &str = "ERR TSDB: the key is not a TSDB key";
pub const KEY_EXISTS: &str = "ERR TSDB: key already exists";
pub const WRONG_TYPE: &str =
    "ERR WRONGTYPE Operation against a key holding the wrong kind of value";
pub const INVALID_TIMESTAMP: &str = "ERR TSDB: invalid timestamp";

/// The work to decompress a sample and to aggregate or compress it.
pub const SAMPLE_WORK: u64 = 24;

/// Stands for the timestamp `*` in a sample of a command.
pub const NOW: u64 = u64::MAX;

/// These stand for the timestamp of an invalid sample: TS.MADD adds the other samples all the same.
const BAD_VALUE: u64 = NOW - 1;
const BAD_TIMESTAMP: u64 = NOW - 2;
const NEGATIVE_TIMESTAMP: u64 = NOW - 3;

family_row!("timeseries", "@timeseries");

/// A timestamp or a duration.
pub fn parse_millis(word: &[u8]) -> Option<u64> {
    parse_integer(word)?.try_into().ok()
}

/// The sample in two arguments. `sample_error` tells if it is invalid.
pub fn parse_sample(timestamp: &[u8], value: &[u8]) -> Sample {
    let Some(Float(value)) = Float::parse(value) else {
        return Sample { timestamp: BAD_VALUE, value: 0.0 };
    };
    let timestamp = match parse_integer(timestamp) {
        Some(number) => number.try_into().unwrap_or(NEGATIVE_TIMESTAMP),
        None if timestamp == b"*" => NOW,
        None => BAD_TIMESTAMP,
    };
    Sample { timestamp, value }
}

/// The error for a sample whose arguments were invalid.
pub fn sample_error(sample: Sample) -> Option<&'static str> {
    match sample.timestamp {
        0..=TIMESTAMP_MAX | NOW => None,
        BAD_VALUE => Some("ERR TSDB: invalid value"),
        NEGATIVE_TIMESTAMP => Some("ERR TSDB: invalid timestamp, must be a nonnegative integer"),
        _ => Some(INVALID_TIMESTAMP),
    }
}

/// The error for a word that is no option. Redis skips it, and so hides a misspelled option.
pub fn unknown_option(word: &[u8]) -> Reply {
    Reply::error(format!("ERR TSDB: unknown argument '{}'", excerpt(word)))
}

/// Calls `read` with the series of a record, which must exist.
pub fn read_series(held: Option<&Record>, read: impl FnOnce(SeriesRef<'_>) -> Ran) -> Ran {
    let Some(record) = held else { return Ok(error(NOT_FOUND)) };
    record.collection().and_then(CollectionRef::series).map_or_else(|| Ok(error(WRONG_TYPE)), read)
}
