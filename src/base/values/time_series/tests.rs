//! A series against a plain list of samples.

use super::*;
use crate::rng::Rng;

/// The retained samples in order.
#[derive(Default)]
struct Model {
    samples: Vec<Sample>,
    options: Options,
}

impl Model {
    fn retained_from(&self) -> u64 {
        self.samples.last().map_or(0, |last| self.options.retained_from(last.timestamp))
    }

    fn expire(&mut self) {
        let from = self.retained_from();
        self.samples.drain(..self.samples.partition_point(|it| it.timestamp < from));
    }

    fn add(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<(), Refused> {
        if sample.timestamp < self.retained_from() {
            return Err(Refused::Expired);
        }
        match self.samples.binary_search_by_key(&sample.timestamp, |it| it.timestamp) {
            Ok(at) => {
                self.samples[at].value = policy.resolve(self.samples[at].value, sample.value)?
            }
            Err(at) => self.samples.insert(at, sample),
        }
        self.expire();
        Ok(())
    }

    fn range(&self, query: &RangeQuery) -> Vec<Sample> {
        let (Filter { timestamps, values }, mut rows) = (&query.filter, self.samples.clone());
        rows.retain(|it| timestamps.is_empty() || timestamps.contains(&it.timestamp));
        rows.retain(|it| values.is_none_or(|(min, max)| min.0 <= it.value && it.value <= max.0));
        match &query.aggregation {
            None => rows.retain(|it| (query.from..=query.to).contains(&it.timestamp)),
            Some(aggregation) => rows = buckets(&rows, query, aggregation),
        }
        if query.is_reversed {
            rows.reverse();
        }
        rows.truncate(query.count.unwrap_or(u64::MAX) as usize);
        rows
    }
}

fn buckets(all: &[Sample], query: &RangeQuery, aggregation: &Aggregation) -> Vec<Sample> {
    let (Some(first), Some(last)) = (all.first(), all.last()) else { return Vec::new() };
    let (width, aggregator) = (aggregation.bucket_ms as i64, aggregation.aggregators[0]);
    let numbers = Vec::from_iter(all.iter().copied().filter(|it| !it.value.is_nan()));
    let rank = |samples: &[Sample], time| samples.partition_point(|it| it.timestamp < time);
    let (mut time, mut rows) = (first.timestamp.max(query.from), Vec::new());
    while time <= last.timestamp.min(query.to) {
        let border = time as i64 - (time as i64 - aggregation.align as i64).rem_euclid(width);
        let timestamp = border.max(0) as u64;
        let start = timestamp.max(query.from);
        time = (query.to + 1).min((border + width) as u64);
        let mut accumulator = Accumulator::default();
        all[rank(all, start)..rank(all, time)].iter().for_each(|it| accumulator.add(*it));
        let before = numbers[..rank(&numbers, start)].last().copied();
        let after = numbers.get(rank(&numbers, time)).copied();
        let neighbours = Neighbours { start, end: time.min(query.to), before, after };
        if aggregation.reports_empty || !accumulator.is_empty_for(aggregator) {
            rows.push(Sample { timestamp, value: accumulator.value(aggregator, &neighbours) });
        }
    }
    rows
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

fn any_value(rng: &mut Rng, style: u64) -> f64 {
    match style {
        0 => rng.below(100) as f64 - 20.0,
        1 => rng.below(9_000) as f64 / 100.0,
        2 => f64::from(u8::from(rng.chance(1, 40))) * 1e9,
        3 => f64::from(rng.below(1_000) as f32 / 7.0),
        4 => f64::from_bits(rng.bits()),
        _ => pick(rng, &[f64::NAN, f64::NAN, -0.0, 0.0, 1.5, f64::MAX, f64::INFINITY, 5e-324]),
    }
}

fn any_query(rng: &mut Rng, end: u64) -> RangeQuery {
    let mut timestamps = Vec::from_iter((0..pick(rng, &[0, 0, 0, 30])).map(|_| rng.below(end)));
    timestamps.sort_unstable();
    let values = rng.chance(1, 4).then_some((Float(0.0), Float(pick(rng, &[1.0, 95.0]))));
    let aggregation = Aggregation {
        aggregators: vec![pick(rng, &Aggregator::ALL)],
        bucket_ms: pick(rng, &[3, 50, 700, 100_000]),
        align: rng.below(end),
        reports_empty: rng.chance(1, 2),
        timestamp: BucketTimestamp::Start,
    };
    RangeQuery {
        from: rng.below(end) * rng.below(2),
        to: rng.below(2 * end),
        is_reversed: rng.chance(1, 2),
        wants_latest: false,
        filter: Filter { timestamps, values },
        count: rng.chance(1, 4).then_some(5),
        aggregation: rng.chance(3, 4).then_some(aggregation),
    }
}

/// Makes one change of both.
fn change(rng: &mut Rng, series: &mut SeriesMut<'_>, model: &mut Model, style: u64) {
    let mut end = model.samples.last().map_or(0, |it| it.timestamp) + 1;
    match rng.below(8) {
        0 => {
            model.options.retention_ms = pick(rng, &[0, 0, 0, 10, 900]);
            model.options.chunk_size = pick(rng, &[48, 256, 4096]);
            model.options.is_compressed = rng.chance(3, 4);
            series.set_options(model.options);
            model.expire();
        }
        1 => {
            let (from, before) = (rng.below(end), model.samples.len());
            let range = from..=from + pick(rng, &[0, 40, 600, end]);
            model.samples.retain(|it| !range.contains(&it.timestamp));
            assert_eq!(series.delete(range) as usize, before - model.samples.len());
        }
        kind => {
            let is_late = kind < 4;
            for _ in 0..rng.below(if is_late { 12 } else { 250 }) {
                end += if rng.chance(1, 30) { rng.below(90) } else { 2 };
                let timestamp = if is_late { rng.below(end) } else { end };
                let sample = Sample { timestamp, value: any_value(rng, style) };
                let policy = pick(rng, &DuplicatePolicy::ALL);
                assert_eq!(series.add(sample, Some(policy)).map(drop), model.add(sample, policy));
            }
        }
    }
}

fn series_of(options: Options, samples: impl Iterator<Item = (u64, f64)>) -> Collection {
    let mut rows = Collection::new(Kind::TimeSeries);
    rows.series_mut().set_options(options);
    let samples = Vec::from_iter(samples.map(|(timestamp, value)| Sample { timestamp, value }));
    assert!(rows.series_mut().extend(&samples));
    rows
}

#[test]
fn a_series_is_a_sorted_list_of_samples() {
    for seed in 0..14 {
        let (rng, mut model) = (&mut Rng::new(seed), Model::default());
        let mut rows = series_of(model.options, std::iter::empty());
        for step in 0..40 {
            let style = if seed % 7 == 6 { rng.below(6) } else { seed % 7 };
            change(rng, &mut rows.series_mut(), &mut model, style);
            let series = rows.as_ref().series().unwrap();
            assert!(series.samples(0..=u64::MAX).eq(model.samples.clone()), "{seed}, {step}");
            assert_eq!(series.sample_count() as usize, model.samples.len(), "{seed}, {step}");
            assert_eq!(series.last().as_ref(), model.samples.last());
            for _ in 0..4 {
                let query = any_query(rng, series.last().unwrap_or_default().timestamp + 9);
                let (found, expected) = (series.range(&query, None), model.range(&query));
                assert!(found.count_with_empty().is_none_or(|it| it == expected.len() as u64));
                assert_eq!(Vec::from_iter(found), expected, "{seed}, {step}: {query:?}");
            }
            let encoded = Vec::from_iter(rows.as_ref().pieces()).concat();
            assert_eq!(Collection::decode(Kind::TimeSeries, &encoded).unwrap(), rows);
        }
    }
}

#[test]
fn usual_samples_take_few_bits() {
    const COUNT: u64 = 20_000;
    let mut rng = Rng::new(1);
    for (style, bits_max) in [(0, 11), (1, 18), (2, 7), (3, 31), (4, 72)] {
        let samples = (0..COUNT).map(|at| (at * 1_000, any_value(&mut rng, style)));
        let bits = series_of(Options::default(), samples).as_ref().len() as u64 * 8 / COUNT;
        assert!(bits <= bits_max, "style {style}: {bits} bits");
    }
}

#[test]
fn expired_chunks_are_dropped_and_late_samples_leave_no_tiny_chunks() {
    let options = Options { retention_ms: 4_000, chunk_size: 256, ..Options::default() };
    let mut rows = series_of(options, (0..20_000).map(|at| (2 * at, (at % 100) as f64)));
    assert!(rows.as_ref().count() < 10);
    for at in 18_000..19_000 {
        rows.series_mut().add(Sample { timestamp: 2 * at + 1, value: 0.0 }, None).unwrap();
    }
    assert!(rows.as_ref().count() < 50);
    rows.series_mut().add(Sample { timestamp: 90_000, value: 0.0 }, None).unwrap();
    assert_eq!(rows.as_ref().count(), 1);
}

#[test]
fn summaries_spare_the_chunks_within_a_bucket() {
    let options = Options { chunk_size: 256, ..Options::default() };
    let rows = series_of(options, (0..20_000).map(|at| (at, (at % 100) as f64)));
    let aggregators = vec![Aggregator::Avg, Aggregator::Max];
    let aggregation = Aggregation { aggregators, bucket_ms: 50_000, ..Aggregation::default() };
    let query = RangeQuery { to: 50_000, aggregation: Some(aggregation), ..RangeQuery::default() };
    let mut found = rows.as_ref().series().unwrap().range(&query, None);
    assert!(found.next_row().unwrap().values().eq([Float(49.5), Float(99.0)]));
    assert!(found.work() < 2_000, "{}", found.work());
}

#[test]
fn aggregators_survive_large_values() {
    let of = |aggregator, values: &[f64]| {
        let mut accumulator = Accumulator::default();
        values.iter().for_each(|&value| accumulator.add(Sample { timestamp: 0, value }));
        accumulator.value(aggregator, &Neighbours::default())
    };
    assert_eq!(of(Aggregator::Avg, &[f64::MAX, f64::MAX]), f64::MAX);
    assert_eq!(of(Aggregator::VarS, &[1e15 + 1.0, 1e15 + 2.0, 1e15 + 3.0]), 1.0);
}

#[test]
fn the_text_of_a_value_means_that_value() {
    let mut rng = Rng::new(2);
    for round in 0..3_000 {
        let value = Float(any_value(&mut rng, round % 6) * pick(&mut rng, &[1.0, -1.0, 1e7]));
        assert_eq!(Float::parse(value.to_string().as_bytes()), Some(value));
        if let Some((digits, decimals)) = value.as_short_decimal() {
            let mut text = digits.to_string();
            text.insert(text.len() - decimals, '.');
            assert_eq!([value.to_string(), value.resp3_text()], [text.trim_end_matches('.'); 2]);
        }
    }
}

#[test]
fn regular_samples_of_each_width_come_back_and_fill_their_buckets() {
    let mut rng = Rng::new(3);
    for width in 0..20 {
        let pairs =
            Vec::from_iter((0..300).map(|at| (at * 7, rng.below(1 << width) as f64 / 10.0)));
        let rows = series_of(Options::default(), pairs.iter().copied());
        let series = rows.as_ref().series().unwrap();
        let samples = Vec::from_iter(series.samples(0..=TIMESTAMP_MAX));
        assert!(samples.iter().map(|it| (it.timestamp, it.value)).eq(pairs), "{width}");

        let aggregators = vec![Aggregator::Avg];
        let aggregation =
            Some(Aggregation { aggregators, bucket_ms: 60 + width, ..Default::default() });
        let query = RangeQuery { to: 3_000, aggregation, ..RangeQuery::default() };
        let model = Model { samples, ..Model::default() };
        assert_eq!(Vec::from_iter(series.range(&query, None)), model.range(&query), "{width}");
    }
}

#[test]
fn spans_count_the_samples_after_any_change() {
    const END: u64 = 10 * spans::SPAN_SAMPLES;
    let long = series_of(Options::default(), (0..END / 2).map(|at| (2 * at, 1.0)));
    assert_eq!(long.as_ref().series().unwrap().chunk_rows().start, 5, "the head and four spans");
    for seed in 0..6 {
        let (mut rng, mut rows) = (Rng::new(seed), long.clone());
        let mut model = Vec::from_iter((0..END).step_by(2));
        for _ in 0..5 {
            // Late samples fall into the gaps of deletions too, so chunks cross their spans' ends.
            for _ in 0..6 {
                let timestamp = rng.below(END);
                if let Err(at) = model.binary_search(&timestamp) {
                    model.insert(at, timestamp);
                    rows.series_mut().add(Sample { timestamp, value: 2.0 }, None).unwrap();
                }
            }
            let from = rng.below(END);
            let to = from + pick(&mut rng, &[99, END / 9, END / 2]);
            let [start, end] = [from, to + 1].map(|time| model.partition_point(|it| *it < time));
            assert_eq!(rows.series_mut().delete(from..=to), (end - start) as u64, "{seed}");
            model.drain(start..end);
            assert_eq!(rows.as_ref().series().unwrap().sample_count(), model.len() as u64);
        }
        assert_eq!(rows.series_mut().delete(0..=END), model.len() as u64, "{seed}");
        assert_eq!(rows.as_ref().count(), 1, "{seed}: only the head is left");
    }
}
