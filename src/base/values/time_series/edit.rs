//! The changes of samples.

use std::ops::RangeInclusive;

use super::block::BLOCK_SAMPLES;
use super::chunk::{Chunk, chunk_key};
use super::head::{HEAD_LEN_MAX, Head};
use super::options::{DuplicatePolicy, Options, Refused};
use super::sample::{Float, Sample, TIMESTAMP_MAX};
use super::{HEAD, SOURCE, SeriesMut};

/// A change within a chunk cuts it into chunks of at most this many samples, so that further late
/// samples cost some microseconds each.
pub const REWRITTEN_SAMPLES_MAX: usize = 1 << 10;

/// The effect of a sample that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    /// It is the newest sample now.
    Appended,
    /// It has a new timestamp before the newest one.
    Inserted,
    /// Its timestamp existed, and has this value now, which may be the old one.
    Updated(Float),
    /// IGNORE has dropped it. This is the newest timestamp.
    Ignored(u64),
}

impl SeriesMut<'_> {
    /// Creates the series, or replaces its options.
    pub fn set_options(&mut self, options: Options) {
        let (mut head, mut tail) = self.open();
        if options.retention_ms != head.options.retention_ms {
            self.remove_expired(&mut head, &mut tail);
        }
        self.close(Head { options, ..head }, &tail);
    }

    /// Adds a sample to a series that exists. A `policy` overrides that of the series.
    pub fn add(
        &mut self,
        sample: Sample,
        policy: Option<DuplicatePolicy>,
    ) -> Result<Added, Refused> {
        let (row, timestamp) = (self.as_ref().head_row(), sample.timestamp);
        if let Some(longer) = row.with_appended(sample, &mut [0; HEAD_LEN_MAX]) {
            self.rows.put_row(&[HEAD], longer);
            return Ok(Added::Appended);
        }
        let options = &row.head.options;
        let policy = policy.or(options.duplicate_policy).unwrap_or(DuplicatePolicy::Block);
        if let Some(last) = row.last() {
            if timestamp < options.retained_from(last.timestamp) {
                return Err(Refused::Expired);
            }
            // A compaction keeps each of its buckets.
            if policy == DuplicatePolicy::Last
                && options.ignores(last, sample)
                && self.rows.as_ref().row(&[SOURCE]).is_none()
            {
                return Ok(Added::Ignored(last.timestamp));
            }
        }
        let (head, tail) = (row.head, row.tail());
        self.upsert(head, tail, sample, policy)
    }

    /// Adds a sample that only lengthens the tail, whatever the policy. False for any other one.
    pub fn append(&mut self, sample: Sample) -> bool {
        let (row, buffer) = (self.as_ref().head_row(), &mut [0; HEAD_LEN_MAX]);
        let Some(longer) = row.with_appended(sample, buffer) else { return false };
        self.rows.put_row(&[HEAD], longer);
        true
    }

    /// Appends samples to a series that exists, whatever IGNORE says. Returns false and changes
    /// nothing unless their timestamps rise from that of the newest sample.
    pub fn extend(&mut self, samples: &[Sample]) -> bool {
        let (head, mut tail) = self.open();
        tail.extend_from_slice(samples);
        let is_valid = tail.is_sorted_by(|a, b| a.timestamp < b.timestamp)
            && tail.last().is_none_or(|last| last.timestamp <= TIMESTAMP_MAX);
        if is_valid {
            self.close(head, &tail);
        }
        is_valid
    }

    /// Deletes the samples in a range, and returns their number. Without any it changes nothing.
    pub fn delete(&mut self, range: RangeInclusive<u64>) -> u64 {
        let range = self.as_ref().retained_from().max(*range.start())..=*range.end();
        let (mut head, mut tail) = self.open();
        if tail.last().is_some_and(|last| range.contains(&last.timestamp)) {
            self.remove_expired(&mut head, &mut tail);
        }
        let count = self.remove(&mut head, &mut tail, range);
        if count == 0 {
            return 0;
        }
        if tail.is_empty()
            && let Some(row) = self.as_ref().chunk_rows().next_back()
        {
            let mut samples = self.decompress(row);
            tail.extend(samples.pop());
            self.replace_chunk(&mut head, row, &samples);
        }
        self.close(head, &tail);
        count
    }

    fn upsert(
        &mut self,
        mut head: Head,
        mut tail: Vec<Sample>,
        sample: Sample,
        policy: DuplicatePolicy,
    ) -> Result<Added, Refused> {
        let is_newest = tail.last().is_none_or(|last| last.timestamp < sample.timestamp);
        let added = if tail.first().is_some_and(|first| sample.timestamp < first.timestamp)
            && let Some(row) = self.as_ref().chunk_row_at(sample.timestamp)
        {
            let mut samples = self.decompress(row);
            let added = merge(&mut samples, sample, policy)?;
            self.replace_chunk(&mut head, row, &samples);
            added
        } else {
            merge(&mut tail, sample, policy)?
        };
        self.close(head, &tail);
        Ok(if is_newest { Added::Appended } else { added })
    }

    /// The head and the tail, for a change that ends with `close`.
    fn open(&self) -> (Head, Vec<Sample>) {
        let row = self.as_ref().head_row();
        (row.head, row.tail())
    }

    /// Seals the full blocks of a tail of any length, drops expired chunks, and stores the head.
    fn close(&mut self, mut head: Head, tail: &[Sample]) {
        let (full, tail) =
            tail.split_at(tail.len().saturating_sub(1) / BLOCK_SAMPLES * BLOCK_SAMPLES);
        if !full.is_empty() {
            self.seal(&mut head, full);
        }
        let retained_from = tail.last().map_or(0, |it| head.options.retained_from(it.timestamp));
        if head.oldest_end < retained_from {
            self.drop_chunks_before(&mut head, retained_from);
        }
        self.put_head(&head, tail);
    }

    /// Appends samples to the last chunk, and to new ones when that is full.
    fn seal(&mut self, head: &mut Head, samples: &[Sample]) {
        let Options { is_compressed, chunk_size, .. } = head.options;
        // Any other last row counts as an empty chunk. A search might meet a cold page.
        let last = self.rows.as_ref().count().saturating_sub(1);
        let mut chunk = self.as_ref().chunk(last).to_chunk();
        let mut added = 0;
        for block in samples.chunks(BLOCK_SAMPLES) {
            while !chunk.push(block, is_compressed, chunk_size) {
                // Otherwise its row is unchanged, and no snapshot must write it again.
                if added > 0 {
                    self.put_chunk(head, &chunk, added);
                }
                self.begin_span_if_due(head, block[0].timestamp);
                (chunk, added) = (Chunk::default(), 0);
            }
            added += block.len();
        }
        self.put_chunk(head, &chunk, added);
    }

    fn drop_chunks_before(&mut self, head: &mut Head, timestamp: u64) {
        let (series, rows) = (self.as_ref(), self.as_ref().chunk_rows());
        let end_of = |row| series.chunk(row).summary.last.timestamp;
        let border = series.chunk_row_at(timestamp);
        let kept = border.map_or(rows.end, |row| row + usize::from(end_of(row) < timestamp));
        head.oldest_end = if kept < rows.end { end_of(kept) } else { u64::MAX };
        self.remove_chunks(head, rows.start..kept);
    }

    /// Removes all expired samples, before a change that would show them again.
    fn remove_expired(&mut self, head: &mut Head, tail: &mut Vec<Sample>) {
        if let Some(end) = self.as_ref().retained_from().checked_sub(1) {
            self.remove(head, tail, 0..=end);
        }
    }

    fn remove(
        &mut self,
        head: &mut Head,
        tail: &mut Vec<Sample>,
        range: RangeInclusive<u64>,
    ) -> u64 {
        let is_in_tail = tail.first().is_some_and(|first| first.timestamp <= *range.start());
        let mut count = remove_within(tail, &range);
        if !is_in_tail
            && !range.is_empty()
            && let Some(first) = self.as_ref().chunk_row_at(*range.start())
            && let Some(last) = self.as_ref().chunk_row_at(*range.end())
        {
            // From the end, because a change renumbers the later chunks. The rows of spans stand
            // before all chunks, and may go too.
            let earlier_chunks = first - self.as_ref().chunk_rows().start;
            let first_row = |it: &Self| it.as_ref().chunk_rows().start + earlier_chunks;
            count += self.cut_chunk(head, last, &range);
            if first < last {
                let between = first_row(self) + 1..first_row(self) + (last - first);
                count += self.remove_chunks(head, between);
                count += self.cut_chunk(head, first_row(self), &range);
            }
        }
        count
    }

    fn cut_chunk(&mut self, head: &mut Head, row: usize, range: &RangeInclusive<u64>) -> u64 {
        let mut samples = self.decompress(row);
        let count = remove_within(&mut samples, range);
        if count > 0 {
            self.replace_chunk(head, row, &samples);
        }
        count
    }

    fn decompress(&mut self, row: usize) -> Vec<Sample> {
        let mut samples = Vec::new();
        self.as_ref().chunk(row).decompress(&mut samples);
        self.rewritten_samples += samples.len() as u64;
        samples
    }

    fn replace_chunk(&mut self, head: &mut Head, row: usize, samples: &[Sample]) {
        let old = self.as_ref().chunk(row).summary;
        // A row that keeps its key is replaced in its page, and needs no cold neighbour.
        if samples.first().is_none_or(|first| first.timestamp != old.first.timestamp) {
            self.rows.remove_rows(row..row + 1);
        }
        if !samples.is_empty() {
            self.put_halving(head, samples);
        }
        self.count_samples(head, old.first.timestamp, -(old.count as i64));
    }

    /// Stores samples as one chunk, or else each half of them. To fill the first chunk instead
    /// would leave a tiny one behind for each late sample.
    fn put_halving(&mut self, head: &mut Head, samples: &[Sample]) {
        let (Options { is_compressed, chunk_size, .. }, mut chunk) =
            (head.options, Chunk::default());
        if samples.len() <= REWRITTEN_SAMPLES_MAX
            && samples.chunks(BLOCK_SAMPLES).all(|it| chunk.push(it, is_compressed, chunk_size))
        {
            return self.put_chunk(head, &chunk, samples.len());
        }
        let (older, newer) = samples.split_at(samples.len() / 2);
        self.put_halving(head, older);
        self.put_halving(head, newer);
    }

    /// Stores a chunk, of whose samples `added` are not counted yet.
    fn put_chunk(&mut self, head: &mut Head, chunk: &Chunk, added: usize) {
        let start = chunk.summary.first.timestamp;
        head.oldest_end = head.oldest_end.min(chunk.summary.last.timestamp);
        self.rows.put_row(&chunk_key(start), &chunk.to_row());
        self.count_samples(head, start, added as i64);
    }
}

fn merge(all: &mut Vec<Sample>, new: Sample, policy: DuplicatePolicy) -> Result<Added, Refused> {
    let at = all.partition_point(|sample| sample.timestamp < new.timestamp);
    if let Some(old) = all.get_mut(at).filter(|old| old.timestamp == new.timestamp) {
        old.value = policy.resolve(old.value, new.value)?;
        return Ok(Added::Updated(Float(old.value)));
    }
    all.insert(at, new);
    Ok(Added::Inserted)
}

fn remove_within(samples: &mut Vec<Sample>, range: &RangeInclusive<u64>) -> u64 {
    let before = samples.len();
    samples.retain(|sample| !range.contains(&sample.timestamp));
    (before - samples.len()) as u64
}
