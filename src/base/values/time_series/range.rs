//! The query of TS.RANGE and its relatives.
//!
//! The samples of a bucket are always added from the oldest one on. So a reversed query returns the
//! same bits, only in the other order.

use std::ops::RangeInclusive;

use super::SeriesRef;
use super::aggregate::{Accumulator, Aggregator, Detail, Neighbours};
use super::cursor::{Cursor, Filter, Samples};
use super::sample::{Float, Sample, TIMESTAMP_MAX};
use crate::codec::{byte_form, owned_form};
use crate::values::steps;

/// The most aggregators of one query.
pub const AGGREGATORS_MAX: usize = 16;

/// The arguments of TS.RANGE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeQuery {
    /// The lowest timestamp.
    pub from: u64,
    /// The highest timestamp.
    pub to: u64,
    /// True if the newest row comes first.
    pub is_reversed: bool,
    /// LATEST: a compaction also shows its open bucket.
    pub wants_latest: bool,
    /// The filter, which comes before the aggregation.
    pub filter: Filter,
    /// The most rows.
    pub count: Option<u64>,
    /// AGGREGATION with its options.
    pub aggregation: Option<Aggregation>,
}

/// AGGREGATION with its options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aggregation {
    /// One for each value of a row.
    pub aggregators: Vec<Aggregator>,
    /// The duration of a bucket.
    pub bucket_ms: u64,
    /// A timestamp at which a bucket begins.
    pub align: u64,
    /// BUCKETTIMESTAMP.
    pub timestamp: BucketTimestamp,
    /// EMPTY.
    pub reports_empty: bool,
}

/// The time within a bucket that its row shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum BucketTimestamp {
    #[default]
    Start,
    Mid,
    End,
}

byte_form!(struct RangeQuery { from, to, is_reversed, wants_latest, filter, count, aggregation });
owned_form!(RangeQuery);
byte_form!(struct Aggregation { aggregators, bucket_ms, align, timestamp, reports_empty });
byte_form!(enum BucketTimestamp { 0 Start, 1 Mid, 2 End });

impl Aggregation {
    /// The timestamps of the bucket around a timestamp. The first bucket is cut at 0.
    pub fn bucket(timestamp: u64, bucket_ms: u64, align: u64) -> RangeInclusive<u64> {
        let bucket_ms = bucket_ms.max(1);
        let offset = match timestamp.checked_sub(align) {
            Some(distance) => distance % bucket_ms,
            None => bucket_ms - 1 - (align - timestamp - 1) % bucket_ms,
        };
        let end = timestamp.saturating_add(bucket_ms - 1 - offset);
        timestamp.saturating_sub(offset)..=end.min(TIMESTAMP_MAX)
    }

    fn shown_timestamp(&self, start: u64) -> u64 {
        let offset = match self.timestamp {
            BucketTimestamp::Start => 0,
            BucketTimestamp::Mid => self.bucket_ms / 2,
            BucketTimestamp::End => self.bucket_ms,
        };
        start.saturating_add(offset).min(TIMESTAMP_MAX)
    }
}

/// A row of a reply: a timestamp and its values, in 8 bytes each.
#[derive(Clone, Copy, Debug)]
pub struct RangeRow<'r>(pub &'r [u8]);

impl RangeRow<'_> {
    /// Its timestamp.
    pub fn timestamp(self) -> u64 {
        self.0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }

    /// The value of its sample, or one for each aggregator.
    pub fn values(self) -> impl ExactSizeIterator<Item = Float> {
        self.0.as_chunks().0.iter().skip(1).map(|bytes| Float(f64::from_le_bytes(*bytes)))
    }
}

/// The rows of a query. As an iterator it yields the first value of each.
#[derive(Debug)]
pub struct RangeRows<'a> {
    source: Source<'a>,
    count_left: u64,
    row: Vec<u8>,
}

#[derive(Debug)]
enum Source<'a> {
    Samples(Samples<'a>),
    Buckets(Buckets<'a>),
}

impl<'a> SeriesRef<'a> {
    /// Runs a query. `latest` is the open bucket of a compaction, if the query wants it.
    pub fn range(self, query: &'a RangeQuery, latest: Option<Sample>) -> RangeRows<'a> {
        let cursor = Cursor::new(self, &query.filter, latest);
        let source = match &query.aggregation {
            None => Source::Samples(cursor.into_samples(query.from..=query.to, query.is_reversed)),
            Some(aggregation) => Source::Buckets(Buckets::new(cursor, query, aggregation)),
        };
        RangeRows { source, count_left: query.count.unwrap_or(u64::MAX), row: Vec::new() }
    }
}

impl RangeRows<'_> {
    /// The next row.
    pub fn next_row(&mut self) -> Option<RangeRow<'_>> {
        self.count_left = self.count_left.checked_sub(1)?;
        self.row.clear();
        match &mut self.source {
            Source::Samples(samples) => self.row.extend_from_slice(&samples.next()?.pack()),
            Source::Buckets(buckets) => buckets.write_next(&mut self.row)?,
        }
        Some(RangeRow(&self.row))
    }

    /// The number of the remaining rows of a query with EMPTY, which no stored data bound.
    pub fn count_with_empty(&self) -> Option<u64> {
        let Source::Buckets(Buckets { aggregation, rest, .. }) = &self.source else { return None };
        let Aggregation { bucket_ms, align, reports_empty, .. } = **aggregation;
        let count = rest.as_ref().map_or(0, |rest| {
            let first_end = *Aggregation::bucket(*rest.start(), bucket_ms, align).end();
            1 + rest.end().saturating_sub(first_end).div_ceil(bucket_ms.max(1))
        });
        reports_empty.then_some(count.min(self.count_left))
    }

    /// The [work](Cursor::work) so far.
    pub fn work(&self) -> u64 {
        match &self.source {
            Source::Samples(samples) => samples.work(),
            Source::Buckets(buckets) => buckets.cursor.work(),
        }
    }
}

impl Iterator for RangeRows<'_> {
    type Item = Sample;

    fn next(&mut self) -> Option<Sample> {
        self.next_row()?.0.first_chunk().map(Sample::unpack)
    }
}

#[derive(Debug)]
struct Buckets<'a> {
    cursor: Cursor<'a>,
    query: &'a RangeQuery,
    aggregation: &'a Aggregation,
    detail: Detail,
    /// The timestamps of the remaining buckets. It is never empty.
    rest: Option<RangeInclusive<u64>>,
    /// The latest result of `gap_at`. All empty buckets of a gap need the same.
    gap: Option<Gap>,
}

/// Two neighbours among the samples that are not NaN. `None` stands for an end of the series.
type Gap = (Option<Sample>, Option<Sample>);

impl<'a> Buckets<'a> {
    fn new(mut cursor: Cursor<'a>, query: &'a RangeQuery, aggregation: &'a Aggregation) -> Self {
        let mut rest = Some(query.from..=query.to.min(TIMESTAMP_MAX));
        if aggregation.reports_empty {
            // EMPTY fills the gaps of a series, and nothing before or after it.
            let mut end = |is_last| {
                let sample = cursor.find(0..=TIMESTAMP_MAX, is_last);
                cursor.forget_position();
                sample.map(|it| it.timestamp)
            };
            let ends = end(false).zip(end(true));
            rest = ends.map(|(first, last)| first.max(query.from)..=last.min(query.to));
        }
        let details = aggregation.aggregators.iter().map(|it| it.detail());
        let detail = details.reduce(Detail::union).unwrap_or(Detail::All);
        let rest = rest.filter(|it| !it.is_empty());
        Buckets { cursor, query, aggregation, detail, rest, gap: None }
    }

    fn write_next(&mut self, row: &mut Vec<u8>) -> Option<()> {
        let Aggregation { aggregators, reports_empty, .. } = self.aggregation;
        let (bucket, accumulator) = loop {
            let (bucket, accumulator) = self.next_bucket()?;
            if *reports_empty || !aggregators.iter().all(|it| accumulator.is_empty_for(*it)) {
                break (bucket, accumulator);
            }
        };
        let mut neighbours = Neighbours::default();
        if aggregators.contains(&Aggregator::Twa)
            || accumulator.last().is_none() && aggregators.contains(&Aggregator::Last)
        {
            neighbours = self.neighbours(&bucket);
        }
        row.extend_from_slice(&self.aggregation.shown_timestamp(*bucket.start()).to_le_bytes());
        for aggregator in aggregators {
            let value = Float(accumulator.value(*aggregator, &neighbours));
            row.extend_from_slice(&value.bits().to_le_bytes());
        }
        Some(())
    }

    fn next_bucket(&mut self) -> Option<(RangeInclusive<u64>, Accumulator)> {
        steps::count(1);
        let ((from, to), is_reversed) = (self.rest.take()?.into_inner(), self.query.is_reversed);
        let Aggregation { bucket_ms, align, reports_empty, .. } = *self.aggregation;
        let mut timestamp = if is_reversed { to } else { from };
        if !reports_empty {
            timestamp = self.cursor.find(from..=to, is_reversed)?.timestamp;
        }
        let (start, end) = Aggregation::bucket(timestamp, bucket_ms, align).into_inner();
        self.rest = if is_reversed {
            (from < start).then(|| from..=start - 1)
        } else {
            (end < to).then(|| end + 1..=to)
        };
        Some((start..=end, self.cursor.accumulate_for(start.max(from)..=end.min(to), self.detail)))
    }

    fn neighbours(&mut self, bucket: &RangeInclusive<u64>) -> Neighbours {
        let RangeQuery { from, to, .. } = *self.query;
        let (start, next) = (from.max(*bucket.start()), to.min(*bucket.end()) + 1);
        let (before, after) = (self.gap_at(start).0, self.gap_at(next).1);
        Neighbours { start, end: next.min(to), before, after }
    }

    /// The last number before a timestamp, and the first one from there on.
    fn gap_at(&mut self, timestamp: u64) -> Gap {
        let is_around = |(before, after): &Gap| {
            before.is_none_or(|it| it.timestamp < timestamp)
                && after.is_none_or(|it| timestamp <= it.timestamp)
        };
        let gap = self.gap.filter(is_around).unwrap_or_else(|| {
            let before =
                timestamp.checked_sub(1).and_then(|end| self.cursor.find_number(0..=end, true));
            (before, self.cursor.find_number(timestamp..=TIMESTAMP_MAX, false))
        });
        *self.gap.insert(gap)
    }
}
