//! The counts of the samples in chunks.
//!
//! A deletion must count its samples, and must not read gigabytes of cold chunks for that while
//! other writes wait. So a long series groups its chunks into *spans*. The row of a span stays in
//! memory. It counts the samples of the chunks that begin between its timestamp and that of the
//! next span. The oldest chunks may be in no span, so a short series has no such row.

use std::ops::Range;

use super::chunk::{CHUNK_SAMPLES_MAX, ChunkRef, chunk_key};
use super::head::Head;
use super::{SPAN, SeriesMut, SeriesRef};
use crate::values::Entry;

/// After this many samples, the next chunk begins a span. They take about a megabyte at most.
pub const SPAN_SAMPLES: u64 = 64 << 10;

#[derive(Clone, Copy)]
struct Span {
    start: u64,
    count: u64,
}

impl Span {
    fn of(row: Entry<'_>) -> Option<Span> {
        let start = u64::from_be_bytes(row.first.strip_prefix(&[SPAN])?.try_into().ok()?);
        Some(Span { start, count: u64::from_le_bytes(row.second.try_into().ok()?) })
    }
}

fn span_key(timestamp: u64) -> [u8; 9] {
    let mut key = chunk_key(timestamp);
    key[0] = SPAN;
    key
}

impl SeriesRef<'_> {
    fn span(self, row: usize) -> Option<Span> {
        self.0.get(row).and_then(Span::of)
    }

    /// The row of the span around a timestamp. Without such a span it is another row.
    fn span_row_at(self, timestamp: u64) -> usize {
        self.0.row_rank(&span_key(timestamp.saturating_add(1))).saturating_sub(1)
    }

    /// The rows of the spans that lie within these rows of chunks, and the rows of their chunks.
    fn spans_within(self, rows: &Range<usize>) -> Option<(Range<usize>, Range<usize>)> {
        let [from, to] =
            [rows.start, rows.end - 1].map(|row| self.chunk(row).summary.first.timestamp);
        let spans = self.0.row_rank(&span_key(from))..self.span_row_at(to);
        if spans.is_empty() {
            return None;
        }
        let first_chunk = |row| Some(self.0.row_rank(&chunk_key(self.span(row)?.start)));
        let chunks = first_chunk(spans.start)?..first_chunk(spans.end)?;
        // RESTORE can bring rows that disagree.
        let borders = [spans.end, rows.start, chunks.start, chunks.end, rows.end];
        borders.is_sorted().then_some((spans, chunks))
    }
}

impl SeriesMut<'_> {
    /// Begins a span for a new last chunk with this first timestamp, if the last span is full.
    pub(super) fn begin_span_if_due(&mut self, head: &Head, start: u64) {
        let series = self.as_ref();
        let last = series.span(series.span_row_at(start));
        if last.map_or(head.sealed_count, |span| span.count) >= SPAN_SAMPLES {
            self.rows.put_row(&span_key(start), &0_u64.to_le_bytes());
        }
    }

    /// Counts the samples that the chunk with this first timestamp has gained or lost. A span goes
    /// with its last sample, which renumbers the rows of all chunks.
    pub(super) fn count_samples(&mut self, head: &mut Head, start: u64, change: i64) {
        head.sealed_count = head.sealed_count.saturating_add_signed(change);
        let series = self.as_ref();
        let Some(span) = series.span(series.span_row_at(start)) else { return };
        match span.count.saturating_add_signed(change) {
            0 => _ = self.rows.remove_row(&span_key(span.start)),
            count => self.rows.put_row(&span_key(span.start), &count.to_le_bytes()),
        }
    }

    /// Removes whole chunks, and returns the number of their samples. It reads only the chunks of
    /// the spans at both ends.
    pub(super) fn remove_chunks(&mut self, head: &mut Head, rows: Range<usize>) -> u64 {
        if rows.is_empty() {
            return 0;
        }
        let series = self.as_ref();
        let (spans, unread) = series.spans_within(&rows).unwrap_or((0..0, rows.end..rows.end));
        let counts = spans.clone().filter_map(|row| series.span(row)).map(|span| span.count);
        let mut total =
            counts.fold(0, u64::saturating_add).min((unread.len() * CHUNK_SAMPLES_MAX) as u64);
        let mut read = Vec::new();
        for end in
            [rows.start..unread.start, unread.end..rows.end].into_iter().filter(|it| !it.is_empty())
        {
            // A short range stays loaded, so the writer finds what a rehearsal has read.
            series.0.load(end.clone());
            for window in series.0.windows(end, false) {
                let summaries = window.entries().map(|row| ChunkRef::of(row).summary);
                read.extend(summaries.map(|it| (it.first.timestamp, it.count)));
            }
        }
        self.rows.remove_rows(rows);
        if !spans.is_empty() {
            self.rows.remove_rows(spans);
        }
        head.sealed_count = head.sealed_count.saturating_sub(total);
        for (start, count) in read {
            self.count_samples(head, start, -(count as i64));
            total += count as u64;
        }
        total
    }
}
