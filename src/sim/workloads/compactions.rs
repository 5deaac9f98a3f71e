//! The invariants of time series with compaction rules, by a model of their aggregation.

use crate::journal::Broken;
use crate::linearizability::Seen;
use crate::state::samplers::{Family, Point, RULES};

const IS_AGGREGATED: &str = "a destination is the aggregation of its source";
const IS_KEPT: &str = "a series has each acknowledged sample once";

/// The samples in the reply to TS.RANGE; `None` for an error.
pub fn points(reply: &Seen) -> Option<Vec<Point>> {
    let Seen::List(samples) = reply else { return None };
    let point = |sample: &Seen| {
        let Seen::List(pair) = sample else { return None };
        let [Seen::Integer(time), Seen::Value(value)] = &pair[..] else { return None };
        Some((time.cast_unsigned(), str::from_utf8(value).ok()?.parse().ok()?))
    };
    samples.iter().map(point).collect()
}

/// The samples that a rule makes of a source. The bucket of the last sample is open.
pub fn aggregate(source: &[Point], rule: usize, has_open_bucket: bool) -> Vec<Point> {
    let (aggregator, duration) = RULES[rule];
    let term = |point: &Point| if aggregator == "sum" { point.1 } else { 1 };
    let bucket = |all: &[Point]| (all[0].0 / duration * duration, all.iter().map(term).sum());
    let buckets = source.chunk_by(|one, next| one.0 / duration == next.0 / duration);
    let mut buckets: Vec<Point> = buckets.map(bucket).collect();
    buckets.pop_if(|_| !has_open_bucket);
    buckets
}

/// Checks the ranges at all names of a family. Returns the samples of its source.
pub fn check_together(ranges: &[Seen]) -> Result<Vec<Point>, Broken> {
    let only = |pair: &[Seen]| points(&pair[0]).xor(points(&pair[1]));
    let series: Option<Vec<_>> = ranges.chunks(2).map(only).collect();
    let mut series = series.ok_or_else(|| ("a series has one name", format!("{ranges:?}")))?;
    if (0..RULES.len()).any(|rule| series[1 + rule] != aggregate(&series[0], rule, rule == 1)) {
        return Err((IS_AGGREGATED, format!("the source and its destinations are {series:?}")));
    }
    Ok(series.swap_remove(0))
}

/// True if `more` has each timestamp of `less`, with at least the sum of its values there.
fn covers(more: &[Point], less: &[Point]) -> bool {
    let sum = |all: &[Point], time| all.iter().filter(|it| it.0 == time).map(|it| it.1).sum();
    less.iter().all(|(time, _)| u64::ge(&sum(more, *time), &sum(less, *time)))
}

/// The replies to one pipeline on a growing family. Each read must show all that came before it.
#[derive(Default)]
pub struct Readings {
    /// The samples that were acknowledged before the next command.
    pub added: Vec<Point>,
    source: Vec<Point>,
    destinations: Vec<(usize, bool, Vec<Point>)>,
}

impl Readings {
    /// Takes the samples of the source.
    pub fn see_source(&mut self, family: &Family, source: Vec<Point>) -> Result<(), Broken> {
        let sum: u64 = source.iter().map(|point| point.1).sum();
        if !covers(&source, &self.added) || sum > family.sent_sum {
            return Err((IS_KEPT, format!("{source:?} follows the samples {:?}", self.added)));
        }
        for (rule, is_latest, seen) in self.destinations.drain(..) {
            if !covers(&aggregate(&source, rule, is_latest), &seen) {
                return Err((IS_AGGREGATED, format!("{seen:?} is ahead of its source {source:?}")));
            }
        }
        self.source = source;
        Ok(())
    }

    /// Takes the samples of a rule's destination.
    pub fn see_destination(
        &mut self,
        rule: usize,
        is_latest: bool,
        seen: Vec<Point>,
    ) -> Result<(), Broken> {
        if !covers(&seen, &aggregate(&self.source, rule, is_latest)) {
            return Err((IS_AGGREGATED, format!("{seen:?} lags its source {:?}", self.source)));
        }
        self.destinations.push((rule, is_latest, seen));
        Ok(())
    }
}
