//! A compaction rule in RDB: destination, duration, alignment, aggregator, the start of its open
//! bucket, and the totals that its aggregator needs.

use nodesync_base::values::time_series::Aggregator::{
    self, Avg, Count, CountAll, CountNan, First, Last, Max, Min, Range, StdP, StdS, Sum, Twa, VarP,
    VarS,
};
use nodesync_base::values::time_series::{BucketTotals, Rule, Sample};

use crate::rdb::error::Error;
use crate::rdb::module_fields::Field::{self, Double, Integer};
use crate::rdb::module_fields::Fields;

/// The aggregators by their numbers, from 1 on.
const AGGREGATORS: [Aggregator; 13] =
    [Min, Max, Sum, Avg, Count, First, Last, Range, StdP, StdS, VarP, VarS, Twa];

/// Stands for the start until the rule has seen a sample.
const NO_BUCKET: u64 = u64::MAX;

const BAD_RULE: Error = Error::Damaged("rule of a time series");

/// Reads a rule of a series with this newest timestamp.
pub fn read_rule(input: &mut dyn Fields, newest: u64) -> Result<Rule, Error> {
    let (destination, duration, alignment) = (input.text()?, input.integer()?, input.integer()?);
    let number = input.integer()?;
    let Some(&aggregator) = AGGREGATORS.get(number.wrapping_sub(1) as usize) else {
        return Err(Error::Unsupported(format!(
            "a rule of a time series has the aggregator {number}, which NodeSync does not read: \
             `nodesync import --from-redis` without --follow copies it"
        )));
    };
    let start = input.integer()?;
    let mut totals = BucketTotals { count: 1, ..BucketTotals::default() };
    match aggregator {
        Min | Max | Range => (totals.max, totals.min) = (input.double()?, input.double()?),
        Sum => totals.sum = input.double()?,
        Count | CountNan | CountAll => totals.count = input.double()? as u64,
        First => {
            (totals.first.value, totals.count) = (input.double()?, (input.integer()? == 0).into())
        }
        Last => totals.last.value = input.double()?,
        Avg => {
            let (number, count, has_overflowed) =
                (input.double()?, input.double()?, input.integer()? != 0);
            totals.count = count as u64;
            (totals.sum, totals.mean) =
                if has_overflowed { (f64::INFINITY, number) } else { (number, 0.0) };
        }
        StdP | StdS | VarP | VarS => {
            (totals.sum, totals.squares, totals.count) =
                (input.double()?, input.double()?, input.integer()?);
        }
        Twa => {
            totals.area = input.double()?;
            totals.last = Sample { timestamp: input.integer()?, value: input.double()? };
            let mut rest = [0; 7];
            for number in &mut rest {
                *number = input.integer()?;
            }
            [_, _, totals.first.timestamp, _, _, totals.count, _] = rest;
        }
    }
    let mut rule = Rule::checked(destination, aggregator, duration, alignment).ok_or(BAD_RULE)?;
    // After TS.DEL, Redis may also keep a bucket open that has no sample.
    if start == *rule.bucket(newest).start() {
        rule.set_totals(&totals);
    }
    Ok(rule)
}

/// The fields of a rule. `None` if its aggregator is newer than the encoding.
pub fn rule_fields(rule: &Rule, newest: Sample) -> Option<Vec<Field>> {
    let number = AGGREGATORS.iter().position(|it| *it == rule.aggregator)? as u64 + 1;
    let unused = BucketTotals { min: f64::MAX, max: f64::MIN, ..BucketTotals::default() };
    let (start, end) = rule.bucket(newest.timestamp).into_inner();
    let totals = rule.open.map(|open| open.with_newest(newest).totals(start, open.before));
    let BucketTotals { count, sum, mean, squares, min, max, first, last, area } =
        totals.filter(|it| it.count > 0).unwrap_or(unused);
    let start = if count == 0 { NO_BUCKET } else { start };
    let mut fields = vec![Field::String(rule.destination.clone())];
    fields.extend([rule.duration, rule.alignment, number, start].map(Integer));
    fields.append(&mut match rule.aggregator {
        Min | Max | Range => vec![Double(max), Double(min)],
        Sum => vec![Double(sum)],
        Count | CountNan | CountAll => vec![Double(count as f64)],
        First => vec![Double(first.value), Integer((count == 0).into())],
        Last => vec![Double(last.value)],
        Avg if sum.is_finite() => vec![Double(sum), Double(count as f64), Integer(0)],
        Avg => vec![Double(mean), Double(count as f64), Integer(1)],
        StdP | StdS | VarP | VarS => vec![Double(sum), Double(squares), Integer(count)],
        Twa => {
            let (start, end) = if count == 0 { (0, 0) } else { (start, end + 1) };
            let lacks_earlier_sample = count == 0 || first.timestamp > start;
            let rest = [
                start,
                end,
                first.timestamp,
                last.timestamp,
                lacks_earlier_sample.into(),
                count,
                0,
            ];
            [&[Double(area), Integer(last.timestamp), Double(last.value)][..], &rest.map(Integer)]
                .concat()
        }
    });
    Some(fields)
}
