//! The row of a chunk. Its key has the first timestamp, and its value a summary and the blocks.

use std::ops::Range;

use super::block::{self, BLOCK_SAMPLES};
use super::sample::{Float, Sample, TIMESTAMP_MAX};
use super::{CHUNK, SeriesRef};
use crate::codec::{ByteForm, Malformed, Reader};
use crate::values::{Entry, steps};

/// The most bytes of a chunk, whatever CHUNK_SIZE says: each new block copies and hashes them.
pub const CHUNK_LEN_MAX: usize = 4 << 10;

/// The most samples of a chunk. A read of one sample decompresses all of them.
pub const CHUNK_SAMPLES_MAX: usize = 8 << 10;

/// The bytes of a row beside its blocks: the key, the summary, and two lengths.
const OVERHEAD_LEN: usize = 9 + 50 + 3;

/// The integers of a chunk have an exact sum in any order if each is below this bound.
const SUMMAND_END: f64 = (1_u64 << 52) as f64 / CHUNK_SAMPLES_MAX as f64;

/// The facts about a chunk that need no decompression.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChunkSummary {
    pub count: usize,
    pub first: Sample,
    pub last: Sample,
    /// NaN if any value is NaN.
    pub min: f64,
    pub max: f64,
    /// NaN unless it is exact. A rounded sum would make results depend on the borders of chunks.
    pub sum: f64,
}

impl ChunkSummary {
    /// The summary of these samples.
    pub fn of(samples: &[Sample]) -> ChunkSummary {
        let mut summary = ChunkSummary::default();
        samples.iter().for_each(|sample| summary.add(*sample));
        summary
    }

    #[inline]
    fn add(&mut self, sample: Sample) {
        let value = sample.value;
        if self.count == 0 {
            (self.first, self.min, self.max) = (sample, value, value);
        }
        (self.count, self.last) = (self.count + 1, sample);
        self.min = if value < self.min || value.is_nan() { value } else { self.min };
        self.max = if value > self.max { value } else { self.max };
        let is_exact = value.abs() < SUMMAND_END && value as i64 as f64 == value;
        self.sum += if is_exact { value } else { f64::NAN };
    }
}

/// A chunk for reading.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChunkRef<'a> {
    pub summary: ChunkSummary,
    blocks: &'a [u8],
}

impl<'a> ChunkRef<'a> {
    /// The chunk in a row. Any other row counts as a chunk without samples.
    pub fn of(row: Entry<'a>) -> ChunkRef<'a> {
        ChunkRef::read(row).unwrap_or_default()
    }

    fn read(row: Entry<'a>) -> Result<ChunkRef<'a>, Malformed> {
        let (_, start) = <(u8, [u8; 8])>::from_bytes(row.first)?;
        let reader = &mut Reader::new(row.second);
        let (count, last) = (reader.u16("samples")?.into(), Sample::take(reader)?);
        let first = Sample { timestamp: u64::from_be_bytes(start), value: f64::take(reader)? };
        let (min, (max, sum)) = ByteForm::take(reader)?;
        let is_sound = (1..=CHUNK_SAMPLES_MAX).contains(&count)
            && (first.timestamp..=TIMESTAMP_MAX).contains(&last.timestamp)
            && row.second.len() <= CHUNK_LEN_MAX;
        let summary = ChunkSummary { count, first, last, min, max, sum };
        is_sound.then_some(ChunkRef { summary, blocks: reader.rest() }).ok_or(Malformed("chunk"))
    }

    /// Replaces `samples` by its own. Their timestamps rise, and agree with the summary.
    pub fn decompress(self, samples: &mut Vec<Sample>) {
        let ChunkRef { summary: ChunkSummary { count, first, last, .. }, blocks } = self;
        steps::count_bytes(count * Sample::LEN);
        samples.resize(count, first);
        let is_sound = block::take_all(blocks, first, samples).is_some()
            && (samples.first(), samples.last()) == (Some(&first), Some(&last));
        if !is_sound {
            samples.clear();
        }
    }

    /// A copy that can take more blocks.
    pub fn to_chunk(self) -> Chunk {
        let mut blocks = Vec::with_capacity(self.blocks.len() + 2 * BLOCK_SAMPLES * Sample::LEN);
        blocks.extend_from_slice(self.blocks);
        Chunk { summary: self.summary, blocks }
    }
}

/// A chunk that is being built.
#[derive(Debug, Default)]
pub struct Chunk {
    pub summary: ChunkSummary,
    blocks: Vec<u8>,
}

impl Chunk {
    /// Appends a block, unless the chunk would exceed `len_max`. The first block always fits.
    pub fn push(&mut self, samples: &[Sample], is_compressed: bool, len_max: u32) -> bool {
        let (is_first, len) = (self.summary.count == 0, self.blocks.len());
        let previous = if is_first { samples[0] } else { self.summary.last };
        block::put(&mut self.blocks, previous, samples, is_compressed);
        let fits = OVERHEAD_LEN + self.blocks.len() <= CHUNK_LEN_MAX.min(len_max as usize)
            && self.summary.count + samples.len() <= CHUNK_SAMPLES_MAX;
        if !fits && !is_first {
            self.blocks.truncate(len);
            return false;
        }
        samples.iter().for_each(|sample| self.summary.add(*sample));
        true
    }

    /// The value of its row.
    pub fn to_row(&self) -> Vec<u8> {
        let ChunkSummary { count, first, last, min, max, sum } = self.summary;
        let mut row = Vec::with_capacity(OVERHEAD_LEN + self.blocks.len());
        (count as u16, last).put(&mut row);
        for number in [first.value, min, max, sum] {
            Float(number).put(&mut row);
        }
        row.extend_from_slice(&self.blocks);
        row
    }
}

/// The key of the chunk that begins at this timestamp.
pub fn chunk_key(timestamp: u64) -> [u8; 9] {
    let mut key = [CHUNK; 9];
    key[1..].copy_from_slice(&timestamp.to_be_bytes());
    key
}

impl<'a> SeriesRef<'a> {
    /// The numbers of the rows of its chunks.
    pub fn chunk_rows(self) -> Range<usize> {
        self.0.row_rank(&[CHUNK])..self.0.count()
    }

    /// The row of the last chunk that begins at or before a timestamp, or else of the first chunk.
    pub fn chunk_row_at(self, timestamp: u64) -> Option<usize> {
        let (rows, next) = (self.chunk_rows(), chunk_key(timestamp.saturating_add(1)));
        (!rows.is_empty()).then(|| self.0.row_rank(&next).saturating_sub(1).max(rows.start))
    }

    /// The chunk in the row with this number. A cold one stays loaded.
    pub(super) fn chunk(self, row: usize) -> ChunkRef<'a> {
        self.0.get(row).map(ChunkRef::of).unwrap_or_default()
    }
}
