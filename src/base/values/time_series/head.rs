//! The first rows of a series, which stay in memory while its chunks are cold.

use std::ops::RangeInclusive;

use super::block::BLOCK_SAMPLES;
use super::options::{DuplicatePolicy, Options};
use super::sample::{Float, Sample, TIMESTAMP_MAX};
use super::{HEAD, LABELS, SeriesMut, SeriesRef};
use crate::values::page::{Entries, Width, put_field};

/// The fields before the tail take this many words of 8 bytes.
const FIELD_WORDS: usize = 6;

/// The most bytes of the first row.
pub const HEAD_LEN_MAX: usize = 8 * FIELD_WORDS + BLOCK_SAMPLES * Sample::LEN;

/// The fields before the tail. An append changes none of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    pub options: Options,
    /// The number of the samples in chunks, also of the expired ones.
    pub sealed_count: u64,
    /// No chunk ends before this timestamp. So an append knows without a search if one expires.
    pub oldest_end: u64,
}

// Each sample reads these fields, so they have fixed places.
impl Head {
    fn pack(&self) -> [u64; FIELD_WORDS] {
        let Options { retention_ms, chunk_size, is_compressed, duplicate_policy, ignore } =
            self.options;
        let policy = duplicate_policy.map_or(u8::MAX, |policy| policy as u8);
        let short = u64::from(chunk_size) << 16 | u64::from(is_compressed) << 8 | u64::from(policy);
        [retention_ms, short, ignore.0, ignore.1.bits(), self.sealed_count, self.oldest_end]
    }

    #[inline]
    fn unpack(words: &[[u8; 8]; FIELD_WORDS]) -> Head {
        let word = |at: usize| u64::from_le_bytes(words[at]);
        let options = Options {
            retention_ms: word(0),
            chunk_size: (word(1) >> 16) as u32,
            is_compressed: word(1) >> 8 & 1 == 1,
            duplicate_policy: DuplicatePolicy::ALL.get(usize::from(word(1) as u8)).copied(),
            ignore: (word(2), Float(f64::from_bits(word(3)))),
        };
        Head { options, sealed_count: word(4), oldest_end: word(5) }
    }
}

/// The first row.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadRow<'a> {
    pub head: Head,
    /// The whole value.
    bytes: &'a [u8],
    tail: &'a [[u8; Sample::LEN]],
}

impl HeadRow<'_> {
    #[inline]
    fn read(bytes: &[u8]) -> Option<HeadRow<'_>> {
        let head = Head::unpack(bytes.as_chunks().0.first_chunk()?);
        let (tail, rest) = bytes[8 * FIELD_WORDS..].as_chunks();
        (tail.len() <= BLOCK_SAMPLES && rest.is_empty()).then_some(HeadRow { head, bytes, tail })
    }

    /// The newest sample.
    #[inline]
    pub fn last(&self) -> Option<Sample> {
        self.tail.last().map(Sample::unpack).filter(|it| it.timestamp <= TIMESTAMP_MAX)
    }

    /// The samples of the tail. Their timestamps rise.
    pub fn tail(&self) -> Vec<Sample> {
        let mut tail = Vec::with_capacity(self.tail.len() + 1);
        tail.extend(self.tail.iter().map(Sample::unpack));
        if self.last().is_none() || !tail.is_sorted_by(|a, b| a.timestamp < b.timestamp) {
            tail.clear();
        }
        tail
    }

    /// The value of the row with one more sample, if that only lengthens the tail.
    #[inline]
    pub fn with_appended<'b>(
        &self,
        sample: Sample,
        buffer: &'b mut [u8; HEAD_LEN_MAX],
    ) -> Option<&'b [u8]> {
        let (last, timestamp, len) = (self.last()?, sample.timestamp, self.bytes.len());
        let follows = (last.timestamp + 1..=TIMESTAMP_MAX).contains(&timestamp)
            && !self.head.options.ignores(last, sample);
        if !follows || !self.absorbs(1, timestamp..=timestamp) {
            return None;
        }
        buffer[..len].copy_from_slice(self.bytes);
        buffer[len..len + Sample::LEN].copy_from_slice(&sample.pack());
        Some(&buffer[..len + Sample::LEN])
    }

    /// True if the tail can take `count` samples in this range, and no chunk expires by them.
    #[inline]
    pub fn absorbs(&self, count: usize, timestamps: RangeInclusive<u64>) -> bool {
        self.tail.len() + count <= BLOCK_SAMPLES
            && self.last().is_some_and(|last| last.timestamp <= *timestamps.start())
            && self.head.options.retained_from(*timestamps.end()) <= self.head.oldest_end
    }
}

impl<'a> SeriesRef<'a> {
    #[inline]
    pub(super) fn head_row(self) -> HeadRow<'a> {
        let first = Entries::new(self.0.entries.at(0).page.bytes, Width::Two).next();
        first.and_then(|row| HeadRow::read(row.second)).unwrap_or_default()
    }

    /// Its options.
    pub fn options(self) -> Options {
        self.head_row().head.options
    }

    /// Its newest sample.
    pub fn last(self) -> Option<Sample> {
        self.head_row().last()
    }

    /// The lowest timestamp that has not expired.
    pub fn retained_from(self) -> u64 {
        let row = self.head_row();
        row.last().map_or(0, |last| row.head.options.retained_from(last.timestamp))
    }

    /// True if adding `count` samples within this range touches no chunk.
    pub fn adds_to_head(self, count: usize, timestamps: RangeInclusive<u64>) -> bool {
        self.head_row().absorbs(count, timestamps)
    }

    /// Its labels in one string, which is equal for equal labels.
    pub fn packed_labels(self) -> &'a [u8] {
        self.0.row(&[LABELS]).unwrap_or_default()
    }

    /// The names and values of its labels, in the client's order. A name may repeat.
    pub fn labels(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a> {
        Entries::new(self.packed_labels(), Width::Two).map(|label| (label.first, label.second))
    }
}

impl SeriesMut<'_> {
    /// Replaces the labels of a series that exists.
    pub fn set_labels(&mut self, labels: &[(&[u8], &[u8])]) {
        let mut packed = Vec::new();
        for (name, value) in labels {
            put_field(&mut packed, name);
            put_field(&mut packed, value);
        }
        if packed.is_empty() {
            self.rows.remove_row(&[LABELS]);
        } else {
            self.rows.put_row(&[LABELS], &packed);
        }
    }

    pub(super) fn put_head(&mut self, head: &Head, tail: &[Sample]) {
        let mut row = Vec::with_capacity(HEAD_LEN_MAX);
        head.pack().iter().for_each(|word| row.extend_from_slice(&word.to_le_bytes()));
        tail.iter().for_each(|sample| row.extend_from_slice(&sample.pack()));
        self.rows.put_row(&[HEAD], &row);
    }
}
