//! Searches and scans among the chunks of a series. They keep only a window of cold chunks in
//! memory, and decompress a chunk only if its summary does not answer.

use std::ops::{Range, RangeInclusive};

use super::SeriesRef;
use super::aggregate::{Accumulator, Detail};
use super::chunk::{ChunkRef, ChunkSummary};
use super::sample::{Float, Sample, TIMESTAMP_MAX};
use crate::codec::byte_form;
use crate::values::{Window, steps};

/// FILTER_BY_TS and FILTER_BY_VALUE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The wanted timestamps in ascending order; empty for all.
    pub timestamps: Vec<u64>,
    /// The lowest and the highest wanted value. NaN is never between them.
    pub values: Option<(Float, Float)>,
}

byte_form!(struct Filter { timestamps, values });

static NO_FILTER: Filter = Filter { timestamps: Vec::new(), values: None };

impl Filter {
    fn passes(&self, sample: &Sample) -> bool {
        self.values.is_none_or(|(min, max)| (min.0..=max.0).contains(&sample.value))
            && (self.timestamps.is_empty()
                || self.timestamps.binary_search(&sample.timestamp).is_ok())
    }

    fn passes_all(&self, chunk: &ChunkSummary) -> bool {
        self.timestamps.is_empty()
            && self.values.is_none_or(|(min, max)| min.0 <= chunk.min && chunk.max <= max.0)
    }

    fn passes_none(&self, chunk: &ChunkSummary) -> bool {
        let next = self.timestamps.partition_point(|it| *it < chunk.first.timestamp);
        self.timestamps.get(next).is_some_and(|it| *it > chunk.last.timestamp)
            || self.values.is_some_and(|(min, max)| chunk.max < min.0 || max.0 < chunk.min)
    }
}

/// A chunk that a cursor has visited.
#[derive(Debug, Default)]
struct Visited {
    row: Option<usize>,
    summary: ChunkSummary,
    /// Those that pass the filter, once `is_decompressed`.
    samples: Vec<Sample>,
    is_decompressed: bool,
}

/// Reads the retained samples of a series. Each call begins at the chunk where the previous one has
/// ended, so calls for nearby ranges are cheap.
#[derive(Debug)]
pub struct Cursor<'a> {
    series: SeriesRef<'a>,
    filter: &'a Filter,
    /// No sample outside of these timestamps is visible.
    visible: RangeInclusive<u64>,
    /// The rows of the chunks. The tail counts as the row `rows.end`.
    rows: Range<usize>,
    tail: Vec<Sample>,
    row: Option<usize>,
    window: Option<Window<'a>>,
    /// The latest even row and the latest odd one: a bucket often spans two chunks.
    visited: [Visited; 2],
    /// The positions of the latest bucket in its chunk. They only predict those of the next one.
    bucket: Range<usize>,
    work: u64,
}

impl<'a> Cursor<'a> {
    /// A cursor over the samples that pass a filter. `latest` follows the stored ones.
    pub(super) fn new(series: SeriesRef<'a>, filter: &'a Filter, latest: Option<Sample>) -> Self {
        let mut tail = series.head_row().tail();
        let newest = tail.last().map(|last| last.timestamp);
        tail.extend(latest.filter(|it| newest < Some(it.timestamp)));
        let lowest = filter.timestamps.first().copied().unwrap_or(0).max(series.retained_from());
        let highest = filter.timestamps.last().map_or(TIMESTAMP_MAX, |it| TIMESTAMP_MAX.min(*it));
        Cursor {
            series,
            filter,
            visible: lowest..=highest,
            rows: series.chunk_rows(),
            tail,
            row: None,
            window: None,
            visited: Default::default(),
            bucket: 0..0,
            work: 0,
        }
    }

    /// The number of the samples that it has decompressed, and of the chunks that it has visited.
    pub fn work(&self) -> u64 {
        self.work
    }

    /// The first sample in a range, or the last one.
    #[inline]
    pub fn find(&mut self, range: RangeInclusive<u64>, is_reversed: bool) -> Option<Sample> {
        if !is_reversed && let Some(all) = self.samples_around(*range.start()..=*range.start()) {
            let next = all[rank_near(all, *range.start(), self.bucket.end)];
            return (next.timestamp <= *range.end()).then_some(next);
        }
        self.find_where(range, is_reversed, |_| true)
    }

    /// The first sample in a range that is not NaN, or the last one.
    pub fn find_number(&mut self, range: RangeInclusive<u64>, is_reversed: bool) -> Option<Sample> {
        self.find_where(range, is_reversed, |sample| !sample.value.is_nan())
    }

    fn find_where(
        &mut self,
        range: RangeInclusive<u64>,
        is_reversed: bool,
        is_wanted: fn(&Sample) -> bool,
    ) -> Option<Sample> {
        let mut found = None;
        self.walk(range, is_reversed, &mut |cursor, row, range| {
            let mut samples = cursor.samples(row, range).iter().copied();
            found = if is_reversed { samples.rfind(is_wanted) } else { samples.find(is_wanted) };
            found.is_none()
        });
        found
    }

    /// The state of all aggregators after the samples in a range.
    pub fn accumulate(&mut self, range: RangeInclusive<u64>) -> Accumulator {
        self.accumulate_for(range, Detail::All)
    }

    pub(super) fn accumulate_for(
        &mut self,
        range: RangeInclusive<u64>,
        detail: Detail,
    ) -> Accumulator {
        let mut accumulator = Accumulator::default();
        // Most short buckets follow the previous one in its chunk, and have as many samples.
        if let Some(all) = self.samples_around(range.clone()) {
            let start = rank_near(all, *range.start(), self.bucket.end);
            let end = rank_near(all, *range.end() + 1, start + self.bucket.len());
            accumulator.add_all(&all[start..end], detail);
            self.bucket = start..end;
            return accumulator;
        }
        self.walk(range, false, &mut |cursor, row, range| {
            let chunk = cursor.visit(row).summary;
            let is_whole = range.contains(&chunk.first.timestamp)
                && range.contains(&chunk.last.timestamp)
                && cursor.filter.passes_all(&chunk);
            if !(is_whole && accumulator.add_summary(&chunk, detail)) {
                accumulator.add_all(cursor.samples(row, range), detail);
            }
            true
        });
        accumulator
    }

    /// The samples of the current row, if they are decompressed and enclose this visible range.
    #[inline]
    fn samples_around(&self, range: RangeInclusive<u64>) -> Option<&[Sample]> {
        let Visited { samples, is_decompressed, .. } = &self.visited[self.row? % 2];
        let lowest = samples.first()?.timestamp.max(*self.visible.start());
        let (from, to) = range.into_inner();
        let encloses = lowest <= from && from <= to && to <= samples.last()?.timestamp;
        (*is_decompressed && encloses).then_some(samples)
    }

    /// The samples in a range.
    pub(super) fn into_samples(self, range: RangeInclusive<u64>, is_reversed: bool) -> Samples<'a> {
        Samples { cursor: self, rest: Some(range), is_reversed, ready: Vec::new() }
    }

    /// Calls `see` with each row that overlaps the visible part of a range, until it returns false.
    fn walk(&mut self, range: RangeInclusive<u64>, is_reversed: bool, see: SeeRow<'_, 'a>) {
        let from = *range.start().max(self.visible.start());
        let to = *range.end().min(self.visible.end());
        if from > to {
            return;
        }
        let mut row = self.seek(if is_reversed { to } else { from });
        loop {
            self.row = Some(row);
            let ChunkSummary { first, last, count, .. } = self.visit(row).summary;
            let overlaps = count > 0 && first.timestamp <= to && from <= last.timestamp;
            let is_final = if is_reversed {
                row == self.rows.start || first.timestamp <= from
            } else {
                row == self.rows.end || to <= last.timestamp
            };
            if overlaps && !see(self, row, &(from..=to)) || is_final {
                return;
            }
            row = if is_reversed { row - 1 } else { row + 1 };
        }
    }

    /// The first row that ends at or after a timestamp, or else the tail.
    fn seek(&mut self, timestamp: u64) -> usize {
        if self.tail.first().is_some_and(|first| first.timestamp <= timestamp) {
            return self.rows.end;
        }
        // A search in the tree keeps its cold page loaded, so a scan steps from chunk to chunk.
        let nearby = self.row.filter(|row| *row < self.rows.end);
        let mut row =
            nearby.or_else(|| self.series.chunk_row_at(timestamp)).unwrap_or(self.rows.end);
        while row > self.rows.start && timestamp < self.visit(row).summary.first.timestamp {
            row -= 1;
        }
        while row < self.rows.end && self.visit(row).summary.last.timestamp < timestamp {
            row += 1;
        }
        row
    }

    /// Makes the next call search in the tree, because its range is far away.
    pub(super) fn forget_position(&mut self) {
        self.row = None;
    }

    #[inline]
    fn visit(&mut self, row: usize) -> &mut Visited {
        if self.visited[row % 2].row != Some(row) {
            let is_tail = row == self.rows.end;
            let summary =
                if is_tail { ChunkSummary::of(&self.tail) } else { self.chunk(row).summary };
            let visited = &mut self.visited[row % 2];
            (visited.row, visited.summary, visited.is_decompressed) = (Some(row), summary, false);
            self.work += 1;
        }
        &mut self.visited[row % 2]
    }

    /// The samples of a row that lie in a range and pass the filter.
    fn samples(&mut self, row: usize, range: &RangeInclusive<u64>) -> &[Sample] {
        if !self.visit(row).is_decompressed {
            self.decompress(row);
        }
        let all = &self.visited[row % 2].samples;
        &all[rank(all, *range.start())..rank(all, *range.end() + 1)]
    }

    fn decompress(&mut self, row: usize) {
        let Visited { summary, mut samples, .. } = std::mem::take(&mut self.visited[row % 2]);
        if self.filter.passes_none(&summary) {
            samples.clear();
        } else if row == self.rows.end {
            samples.clone_from(&self.tail);
        } else {
            self.chunk(row).decompress(&mut samples);
        }
        self.work += samples.len() as u64;
        if !self.filter.passes_all(&summary) {
            samples.retain(|sample| self.filter.passes(sample));
        }
        self.visited[row % 2] = Visited { row: Some(row), summary, samples, is_decompressed: true };
    }

    fn chunk(&mut self, row: usize) -> ChunkRef<'_> {
        let table = self.series.0;
        if table.is_loaded(row..row + 1) {
            return self.series.chunk(row);
        }
        let known = self.window.as_ref().map_or(row..row, |window| window.numbers.clone());
        if !known.contains(&row) {
            // Each window is twice as long as the previous one, so a short range reads little.
            let (count, is_reversed) = (2 * known.len() + 1, row < known.start);
            let rows = if is_reversed {
                (row + 1).saturating_sub(count)..row + 1
            } else {
                row..row + count
            };
            self.window = table.windows(rows, is_reversed).next();
        }
        SeriesRef(self.window.as_ref().map_or(table, Window::collection)).chunk(row)
    }
}

/// The [`rank`] of a timestamp, which costs two comparisons if it is the `expected` one.
#[inline]
fn rank_near(all: &[Sample], timestamp: u64, expected: usize) -> usize {
    match all.get(expected.saturating_sub(1)..=expected) {
        Some([before, next]) if before.timestamp < timestamp && timestamp <= next.timestamp => {
            expected
        }
        _ => rank(all, timestamp),
    }
}

/// The number of the samples before a timestamp.
#[inline]
fn rank(all: &[Sample], timestamp: u64) -> usize {
    let [first, last] = [all.first(), all.last()].map(|end| end.map_or(0, |it| it.timestamp));
    if timestamp <= first {
        return 0;
    } else if timestamp > last {
        return all.len();
    }
    // Most samples come at even intervals, and a search would cost as much as a short bucket.
    let part = (timestamp - first).cast_signed() as f64 / (last - first).cast_signed() as f64;
    let guess = (part * f64::from(all.len() as u32 - 1)) as u32 as usize;
    let is_before = |at: usize| all.get(at).is_some_and(|it| it.timestamp < timestamp);
    let guess = guess + usize::from(is_before(guess));
    if is_before(guess - 1) && !is_before(guess) {
        return guess;
    }
    all.partition_point(|it| it.timestamp < timestamp)
}

/// Takes a cursor, one of its rows, and the visible part of the wanted range.
type SeeRow<'s, 'a> = &'s mut dyn FnMut(&mut Cursor<'a>, usize, &RangeInclusive<u64>) -> bool;

/// The samples of a range. Their timestamps strictly rise, or strictly fall.
#[derive(Debug)]
pub struct Samples<'a> {
    cursor: Cursor<'a>,
    /// The timestamps beyond `ready`.
    rest: Option<RangeInclusive<u64>>,
    is_reversed: bool,
    /// The rest of a chunk, the next sample last.
    ready: Vec<Sample>,
}

impl Samples<'_> {
    /// The [work](Cursor::work) so far.
    pub fn work(&self) -> u64 {
        self.cursor.work
    }

    fn refill(&mut self) -> Option<()> {
        let (rest, ready) = (self.rest.take()?, &mut self.ready);
        self.cursor.walk(rest.clone(), self.is_reversed, &mut |cursor, row, range| {
            ready.extend_from_slice(cursor.samples(row, range));
            ready.is_empty()
        });
        if self.is_reversed {
            self.rest = ready.first()?.timestamp.checked_sub(1).map(|end| *rest.start()..=end);
        } else {
            self.rest = Some(ready.last()?.timestamp + 1..=*rest.end());
            ready.reverse();
        }
        Some(())
    }
}

impl Iterator for Samples<'_> {
    type Item = Sample;

    #[inline]
    fn next(&mut self) -> Option<Sample> {
        steps::count(1);
        if self.ready.is_empty() {
            self.refill()?;
        }
        self.ready.pop()
    }
}

/// A chunk or the tail, for TS.INFO DEBUG.
#[derive(Clone, Copy, Debug)]
pub struct ChunkInfo {
    /// Its first timestamp.
    pub start: u64,
    /// Its last timestamp.
    pub end: u64,
    /// The number of its samples, also of the expired ones.
    pub count: usize,
    /// Its bytes.
    pub len: usize,
}

impl<'a> SeriesRef<'a> {
    /// A cursor over its samples.
    pub fn cursor(self) -> Cursor<'a> {
        Cursor::new(self, &NO_FILTER, None)
    }

    /// Its samples in a range, the oldest one first.
    pub fn samples(self, range: RangeInclusive<u64>) -> Samples<'a> {
        self.cursor().into_samples(range, false)
    }

    /// The number of its samples. With a retention it may read the first chunk.
    pub fn sample_count(self) -> u64 {
        let (row, retained_from) = (self.head_row(), self.retained_from());
        let expired = |all: &[Sample]| all.partition_point(|it| it.timestamp < retained_from);
        let (tail, mut oldest) = (row.tail(), Vec::new());
        if retained_from > 0 {
            self.chunk(self.chunk_rows().start).decompress(&mut oldest);
        }
        let sealed = row.head.sealed_count.saturating_sub(expired(&oldest) as u64);
        sealed.saturating_add((tail.len() - expired(&tail)) as u64)
    }

    /// Shows each chunk, and then the tail.
    pub fn describe_chunks(self, see: &mut dyn FnMut(ChunkInfo)) {
        let mut show = |ChunkSummary { first, last, count, .. }, len| {
            see(ChunkInfo { start: first.timestamp, end: last.timestamp, count, len });
        };
        for window in self.0.windows(self.chunk_rows(), false) {
            window.entries().for_each(|row| show(ChunkRef::of(row).summary, row.second.len()));
        }
        let tail = self.head_row().tail();
        show(ChunkSummary::of(&tail), tail.len() * Sample::LEN);
    }
}
