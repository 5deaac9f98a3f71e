//! The effect of a source's changes on its destinations.
//!
//! An append updates the state of the open bucket, and reads no other sample. A late sample and a
//! deletion *recompute* their buckets from the source. For `twa` that includes the buckets of the
//! neighbouring samples.

use std::ops::RangeInclusive;

use super::aggregate::Aggregator;
use super::edit::Added;
use super::options::DuplicatePolicy;
use super::rules::{OpenBucket, Rule};
use super::sample::{Sample, TIMESTAMP_MAX};
use super::{SeriesMut, SeriesRef};
use crate::codec::{byte_form, owned_form};

/// A late sample joins an open bucket with more samples as if it came last. The sum may then differ
/// from that of TS.RANGE in its last bits.
const RECOMPUTED_OPEN_MAX: f64 = 1024.0;

/// A change of a destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// The first and the last timestamp of the samples that go.
    pub cleared: Option<(u64, u64)>,
    /// The samples that it gets afterwards.
    pub samples: Vec<Sample>,
    /// True if an append has closed a bucket. Redis announces only that.
    pub closes_bucket: bool,
}

byte_form!(struct Compaction { cleared, samples, closes_bucket });
owned_form!(Compaction);

/// Changes, each with the name of its destination.
pub type Compactions = Vec<(Vec<u8>, Compaction)>;

impl Rule {
    fn is_weighted(&self) -> bool {
        self.aggregator == Aggregator::Twa
    }

    /// False if a sample with this timestamp leaves the destination alone. That still holds after
    /// further samples for which it is false.
    pub fn may_compact(&self, newest: Option<Sample>, timestamp: u64) -> bool {
        newest.is_none_or(|newest| {
            let follows_number = newest.timestamp < timestamp && !newest.value.is_nan();
            !self.bucket(newest.timestamp).contains(&timestamp)
                || self.is_weighted() && !follows_number
        })
    }

    /// False if a sample with this timestamp needs no other sample of the source.
    pub fn may_recompute(&self, newest: Sample, timestamp: u64) -> bool {
        if timestamp == newest.timestamp {
            return self.is_weighted() || self.open.is_none_or(|open| open.has_newest);
        }
        timestamp < newest.timestamp || self.is_weighted() && newest.value.is_nan()
    }

    /// True if a late sample with a new timestamp just joins the state of the open bucket.
    fn takes_late(&self, series: SeriesRef<'_>, newest: Sample, timestamp: u64) -> bool {
        let bucket = self.bucket(newest.timestamp);
        let count = |it: OpenBucket| it.earlier.value(Aggregator::CountAll, &Default::default());
        // A recomputation would also miss the samples that have expired.
        let is_dear =
            |it| count(it) > RECOMPUTED_OPEN_MAX || *bucket.start() < series.retained_from();
        !matches!(self.aggregator, Aggregator::First | Aggregator::Last | Aggregator::Twa)
            && bucket.contains(&timestamp)
            && self.open.is_some_and(is_dear)
    }
}

/// One rule at work on a source that has just changed.
struct Compactor<'a> {
    series: SeriesRef<'a>,
    rule: &'a mut Rule,
    result: Compaction,
    /// The number of the samples that it has read.
    work: u64,
}

impl Compactor<'_> {
    fn append(&mut self, previous: Option<Sample>, new: Sample) {
        let Some((open, previous)) = self.rule.open.zip(previous) else {
            return self.rule.open = Some(OpenBucket::default());
        };
        let samples = open.with_newest(previous);
        let after = Some(new).filter(|new| !new.value.is_nan());
        self.rule.open = Some(OpenBucket { earlier: samples, has_newest: false, ..open });
        if !self.rule.bucket(previous.timestamp).contains(&new.timestamp) {
            let before = samples.last().or(open.before);
            self.rule.open = Some(OpenBucket { before, ..OpenBucket::default() });
            let closed = self.rule.sample_of(previous.timestamp, &samples, open.before, after);
            self.result.samples.extend(closed);
            self.result.closes_bucket = true;
        }
        // A NaN has closed an earlier bucket, which only now gets the number after it.
        if self.rule.is_weighted()
            && after.is_some()
            && previous.value.is_nan()
            && samples.last().is_none()
        {
            self.recompute_neighbour(open.before, &self.rule.bucket(new.timestamp));
        }
    }

    /// Follows the deletion of a range. `previous` was the newest timestamp.
    fn delete(&mut self, from: u64, to: u64, previous: u64) {
        let start = |timestamp| *self.rule.bucket(timestamp).start();
        let (to, newest) = (to.min(previous), self.series.last().map(|it| it.timestamp));
        // If the open bucket has lost all samples, an earlier one opens again.
        let reopened = newest.filter(|newest| start(*newest) < start(previous));
        let first = start(reopened.unwrap_or(from));
        self.result.cleared = Some((first, start(to)));
        if reopened.is_some() || newest.is_none() {
            self.rule.open = None;
        }
        self.recompute_ends(from, to);
        if let Some(newest) = reopened.filter(|_| self.rule.open.is_none()) {
            self.recompute(newest);
        }
    }

    /// Recomputes the buckets that have samples left after a change of this range.
    fn recompute_ends(&mut self, from: u64, to: u64) {
        let (first, last) = (self.rule.bucket(from), self.rule.bucket(to));
        self.recompute(from);
        if last != first {
            self.recompute(to);
        }
        let (before, after) = self.neighbours(from..=to);
        self.recompute_neighbour(before, &first);
        // An open bucket of NaN keeps the number before it too.
        let newest = self.series.last().filter(|it| self.rule.is_weighted() && to < it.timestamp);
        self.recompute_neighbour(after.or(newest), &last);
    }

    /// Recomputes the bucket of a sample outside of the `changed` one.
    fn recompute_neighbour(&mut self, sample: Option<Sample>, changed: &RangeInclusive<u64>) {
        // The stored average is nearer to the truth than one without the expired samples.
        if let Some(Sample { timestamp, .. }) = sample
            && !changed.contains(&timestamp)
            && self.series.retained_from() <= *self.rule.bucket(timestamp).start()
        {
            self.recompute(timestamp);
        }
    }

    /// Recomputes the bucket around a timestamp.
    fn recompute(&mut self, timestamp: u64) {
        let (start, end) = self.rule.bucket(timestamp).into_inner();
        let Some(newest) = self.series.last().filter(|it| start <= it.timestamp) else { return };
        let (before, after) = self.neighbours(start..=end);
        let mut cursor = self.series.cursor();
        let accumulate =
            |last: u64| cursor.accumulate_for(start..=last.min(end), self.rule.aggregator.detail());
        let earlier = newest.timestamp.checked_sub(1).map(accumulate).unwrap_or_default();
        self.work += cursor.work();
        if newest.timestamp <= end {
            let known = self.rule.open.and_then(|open| open.before);
            let expired = known.filter(|it| it.timestamp < self.series.retained_from());
            self.rule.open =
                Some(OpenBucket { earlier, has_newest: false, before: before.or(expired) });
        } else if let Some(sample) = self.rule.sample_of(start, &earlier, before, after) {
            self.result.samples.push(sample);
        } else {
            // A NaN may have replaced its only number.
            self.result.cleared.get_or_insert((start, start));
        }
    }

    /// The numbers before and after a range, if the rule needs them.
    fn neighbours(&mut self, range: RangeInclusive<u64>) -> (Option<Sample>, Option<Sample>) {
        if !self.rule.is_weighted() {
            return (None, None);
        }
        let mut cursor = self.series.cursor();
        let before = range.start().checked_sub(1).and_then(|end| cursor.find_number(0..=end, true));
        cursor.forget_position();
        let after = cursor.find_number(range.end().saturating_add(1)..=TIMESTAMP_MAX, false);
        self.work += cursor.work();
        (before, after)
    }
}

impl SeriesMut<'_> {
    /// Lets its `rules` follow a sample that was just added. `previous` was the newest one before.
    pub fn compact_added(
        &mut self,
        rules: &mut [Rule],
        previous: Option<Sample>,
        sample: Sample,
        added: Added,
    ) -> Compactions {
        let timestamp = sample.timestamp;
        self.compact(rules, &mut |it| match (added, previous) {
            (Added::Ignored(_), _) => {}
            (Added::Appended, _) | (_, None) => it.append(previous, sample),
            (Added::Inserted, Some(newest)) if it.rule.takes_late(it.series, newest, timestamp) => {
                it.rule.open.get_or_insert_default().earlier.add(sample);
            }
            (_, Some(newest)) if it.rule.may_recompute(newest, timestamp) => {
                it.recompute_ends(timestamp, timestamp);
            }
            // The state lacks the newest sample anyway.
            (_, Some(_)) => {}
        })
    }

    /// Lets its `rules` follow a deletion of samples. `previous` was the newest one before.
    pub fn compact_deleted(
        &mut self,
        rules: &mut [Rule],
        previous: Sample,
        range: RangeInclusive<u64>,
    ) -> Compactions {
        self.compact(rules, &mut |it| it.delete(*range.start(), *range.end(), previous.timestamp))
    }

    fn compact(
        &mut self,
        rules: &mut [Rule],
        follow: &mut dyn FnMut(&mut Compactor<'_>),
    ) -> Compactions {
        let mut compactions = Compactions::new();
        for rule in rules {
            let (series, result) = (self.as_ref(), Compaction::default());
            let mut compactor = Compactor { series, rule, result, work: 0 };
            follow(&mut compactor);
            let Compactor { rule, result, work, .. } = compactor;
            if result.cleared.is_some() || !result.samples.is_empty() {
                compactions.push((rule.destination.clone(), result));
            }
            self.rewritten_samples += work;
        }
        compactions
    }

    /// Changes a destination. Returns the part of the change that has had an effect.
    pub fn take_compaction(&mut self, compaction: &Compaction) -> Compaction {
        let mut done = compaction.clone();
        done.cleared.take_if(|(from, to)| self.delete(*from..=*to) == 0);
        // A bucket may lie beyond the destination's own retention.
        done.samples.retain(|sample| self.add(*sample, Some(DuplicatePolicy::Last)).is_ok());
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::values::time_series::{Aggregation, Options, RangeQuery};
    use crate::values::{Collection, Kind};

    /// A source with one rule, and its destination.
    struct Pair {
        source: Collection,
        rules: [Rule; 1],
        destination: Collection,
    }

    impl Pair {
        fn new(aggregator: Aggregator, duration: u64, retention_ms: u64) -> Pair {
            let [source, destination] = [retention_ms, 0].map(|retention_ms| {
                let mut rows = Collection::new(Kind::TimeSeries);
                rows.series_mut().set_options(Options {
                    retention_ms,
                    chunk_size: 48,
                    ..Options::default()
                });
                rows
            });
            Pair { source, rules: [Rule::new(Vec::new(), aggregator, duration, 3)], destination }
        }

        fn newest(&self) -> Option<Sample> {
            SeriesRef(self.source.as_ref()).last()
        }

        /// Returns whether it has reached the destination, and whether the rule has read samples.
        fn add(&mut self, timestamp: u64, value: f64) -> (bool, bool) {
            let (sample, previous) = (Sample { timestamp, value }, self.newest());
            let added = self.source.series_mut().add(sample, Some(DuplicatePolicy::Last)).unwrap();
            let mut source = self.source.series_mut();
            let compactions = source.compact_added(&mut self.rules, previous, sample, added);
            for (_, compaction) in &compactions {
                self.destination.series_mut().take_compaction(compaction);
            }
            (!compactions.is_empty(), source.rewritten_samples() > 0)
        }

        fn delete(&mut self, range: RangeInclusive<u64>) {
            let (previous, mut source) = (self.newest(), self.source.series_mut());
            if source.delete(range.clone()) > 0 {
                for (_, it) in source.compact_deleted(&mut self.rules, previous.unwrap(), range) {
                    self.destination.series_mut().take_compaction(&it);
                }
            }
        }

        /// The samples of the destination, and the open bucket.
        fn latest(&self) -> Vec<Sample> {
            let open = self.newest().and_then(|newest| self.rules[0].open_sample(newest));
            SeriesRef(self.destination.as_ref()).samples(0..=TIMESTAMP_MAX).chain(open).collect()
        }
    }

    #[test]
    fn a_destination_equals_the_aggregated_range_after_any_change() {
        let mut rng = Rng::new(1);
        for aggregator in Aggregator::ALL.into_iter().chain([Aggregator::Twa; 30]) {
            let aggregators = vec![aggregator];
            let aggregation =
                Some(Aggregation { aggregators, bucket_ms: 10, align: 3, ..Default::default() });
            let query = RangeQuery { to: TIMESTAMP_MAX, aggregation, ..Default::default() };
            // The newest sample at the start of a transaction that has not reached the destination.
            let (mut pair, mut judged) = (Pair::new(aggregator, 10, 0), None);
            for _ in 0..250 {
                let (newest, rule) = (pair.newest(), pair.rules[0].clone());
                let delay = if rng.chance(1, 3) { rng.below(40) } else { 0 };
                let timestamp =
                    (newest.map_or(0, |it| it.timestamp) + rng.below(9)).saturating_sub(delay);
                let value = if rng.chance(1, 3) { f64::NAN } else { rng.below(99) as f64 / 7.0 };
                if rng.chance(1, 10) {
                    pair.delete(timestamp.saturating_sub(rng.below(25))..=timestamp);
                    judged = pair.newest();
                } else {
                    let (has_compacted, has_read) = pair.add(timestamp, value);
                    assert!(!has_read || rule.may_recompute(newest.unwrap(), timestamp));
                    if rule.may_compact(judged, timestamp) {
                        judged = pair.newest();
                    } else {
                        assert!(!has_compacted, "{aggregator:?} at {timestamp} after {judged:?}");
                    }
                }
                let expected: Vec<_> =
                    SeriesRef(pair.source.as_ref()).range(&query, None).collect();
                assert_eq!(pair.latest(), expected, "{aggregator:?} at {timestamp}");
            }
        }
    }

    #[test]
    fn an_open_bucket_keeps_its_expired_samples_and_is_not_read_again() {
        for retention_ms in [0, 10] {
            let mut pair = Pair::new(Aggregator::Sum, 10_000, retention_ms);
            for timestamp in (4..4_004).step_by(2).chain([4_002, 4_001]) {
                assert_eq!(pair.add(timestamp, 1.0), (false, false));
            }
            assert_eq!(pair.latest(), [Sample { timestamp: 3, value: 2_001.0 }]);
        }
    }
}
