//! Compares two time series: settings, labels, rules and samples.
//!
//! Not compared: chunks and memory, and the counts of TS.INFO, which in Redis include samples
//! beyond the retention.

use nodesync_base::values::time_series::Float;
use nodesync_client::Reply;

use super::side::{Pair, Request};
use super::values::Paging;
use crate::admin::Failure;
use crate::admin::reply::{field, items, sample, word};

/// The samples of one reply.
const PAGE_SAMPLES: usize = 10_000;

/// A replica computes its own compactions, and rounds a variance otherwise than Redis does.
const ROUNDING_MAX: f64 = 1e-9;

/// The fields of TS.INFO that are data, each with the meaning of a null or a missing field.
const SETTINGS: [(&str, &str); 7] = [
    ("retentionTime", "0"),
    ("duplicatePolicy", "block"),
    ("ignoreMaxTimeDiff", "0"),
    ("ignoreMaxValDiff", "0"),
    ("sourceKey", ""),
    ("labels", ""),
    ("rules", ""),
];

/// The first difference of two series in words, if they have one.
pub fn difference(pair: &mut Pair, key: &[u8]) -> Result<Option<String>, Failure> {
    let infos = pair.ask(Request::new("TS.INFO", key))?;
    for (name, default) in SETTINGS {
        if setting(&infos[0], name, default) != setting(&infos[1], name, default) {
            return Ok(Some(format!("`{name}` of TS.INFO differs")));
        }
    }
    let is_compaction = matches!(field(&infos[0], "sourceKey"), Some(Reply::Bulk(_)));
    let tolerance = if is_compaction { ROUNDING_MAX } else { 0.0 };
    let mut from = 0_u64;
    loop {
        let range = [from.to_string(), "+".into(), "COUNT".into(), PAGE_SAMPLES.to_string()];
        let [first, second] = pair.ask(Request::new("TS.RANGE", key).with(range))?;
        let (first, second) = (items(&first), items(&second));
        if first.len() != second.len()
            || !first.iter().zip(second).all(|(a, b)| are_close(a, b, tolerance))
        {
            return Ok(Some(Paging::TimeSeries.difference()));
        }
        match first.get(PAGE_SAMPLES - 1).and_then(sample) {
            Some((last, _)) if last < i64::MAX.cast_unsigned() => from = last + 1,
            _ => return Ok(None),
        }
    }
}

/// A field of TS.INFO as rows of words, in one order.
fn setting(info: &Reply, name: &str, default: &str) -> Vec<Vec<Vec<u8>>> {
    let text = match field(info, name) {
        Some(Reply::Array(rows)) => {
            let mut rows: Vec<Vec<_>> =
                rows.iter().map(|row| items(row).iter().map(word).collect()).collect();
            rows.sort_unstable();
            return rows;
        }
        None | Some(Reply::Nil) => default.into(),
        Some(value) => word(value),
    };
    let number = str::from_utf8(&text).ok().and_then(|text| text.parse::<f64>().ok());
    // Versions print a fraction with other digits.
    let number = number.filter(|_| name == "ignoreMaxValDiff");
    vec![vec![number.map_or(text, |number| number.to_string().into())]]
}

/// True if two samples differ by at most this part of their value. NaN equals itself.
fn are_close(first: &Reply, second: &Reply, tolerance: f64) -> bool {
    sample(first).zip(sample(second)).is_some_and(|((at, value), (other_at, other))| {
        at == other_at
            && (Float(value) == Float(other) || (value - other).abs() < tolerance * value.abs())
    })
}
