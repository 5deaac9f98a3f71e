//! Sorts the rows of all batches, for a SORTBY after the first barrier.
//!
//! The rows that do not fit cost another pass over all matches. So the rows are packed: a short one
//! takes a sixth of its memory in a `Collector`.

use std::collections::VecDeque;
use std::{iter, mem};

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Reader, fallible};

use super::collector::BatchShape;
use super::order::{OrderRange, for_each_key};
use super::rows::Row;
use crate::expression::Datum;
use crate::index::{put_varint, take_varint};
use crate::{Budget, Error};

/// A chunk takes a sorter's memory divided by this. Its unpacked rows are one batch.
const CHUNK_PARTS: usize = 64;

/// The most bytes of the three lengths before a packed row.
const HEADER_BYTES_MAX: usize = 15;

/// The rows that were offered in a range, in order. The range shrinks when they take too much
/// memory. A clone shares the rows.
#[derive(Clone, Debug, Default)]
pub struct Sorter {
    range: OrderRange,
    chunks: VecDeque<Bytes>,
    /// True after it has returned some rows of its range, until it has returned all.
    pub is_draining: bool,
}

/// A row in a chunk.
#[derive(Clone, Copy)]
struct PackedRow<'a> {
    /// Its order key, which ends with its rank.
    key: &'a [u8],
    rank_len: usize,
    /// The byte forms of its values.
    values: &'a [u8],
}

impl Sorter {
    /// Its bytes in memory, which a budget holds.
    pub fn memory(&self) -> usize {
        self.chunks.iter().chain([&self.range.from]).chain(&self.range.until).map(Bytes::len).sum()
    }

    /// Takes the rows of a batch.
    pub fn offer(
        &mut self,
        shape: BatchShape<'_>,
        rows: Vec<Row>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let packed = self.pack(shape, rows, budget)?;
        if packed.is_empty() {
            return Ok(());
        }
        let mut new = budget.collect(packed_rows(&packed))?;
        budget.sort(&mut new, &|a, b| a.key.cmp(b.key))?;
        let before = self.memory();
        self.merge(shape, &new, budget)?;
        budget.release(before + packed.len());
        budget.hold(self.memory())
    }

    /// Returns the rows of the first chunk, and true if no more will follow. After the last chunk
    /// it begins the next range.
    pub fn take_rows(&mut self, budget: &mut Budget<'_>) -> Result<(Vec<Row>, bool), Error> {
        let (chunk, mut rows) = (self.chunks.pop_front().unwrap_or_default(), Vec::new());
        budget.release(chunk.len());
        for packed in packed_rows(&chunk) {
            let row = packed.unpack(budget)?;
            budget.hold(row.size())?;
            budget.push(&mut rows, row)?;
        }
        self.is_draining = !self.chunks.is_empty();
        let is_last = !self.is_draining && self.range.until.is_none();
        if !self.is_draining {
            self.range.from = self.range.until.take().unwrap_or_default();
        }
        Ok((rows, is_last))
    }

    /// Packs the rows that are in the range.
    fn pack(
        &self,
        shape: BatchShape<'_>,
        rows: Vec<Row>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<u8>, Error> {
        let (mut packed, mut values) = (Vec::<u8>::new(), Vec::<u8>::new());
        for row in rows {
            let (size, before) = (row.size(), packed.len());
            for_each_key(shape.barrier, &row.values, &row.rank, budget, &mut |key, _, budget| {
                if !self.range.contains(key) {
                    return Ok(());
                }
                budget.reserve(2 * (key.len() + size))?;
                values.clear();
                // A byte form is shorter than its value in memory.
                budget.allocate(&mut values, size)?;
                row.values.iter().for_each(|value| value.put(&mut values));
                let row = PackedRow { key, rank_len: row.rank.len(), values: &values };
                row.append_to(&mut packed, budget)
            })?;
            budget.release(size);
            budget.hold(packed.len() - before)?;
        }
        Ok(packed)
    }

    /// Merges sorted rows with its own into new chunks, and ends the range where these are full.
    fn merge(
        &mut self,
        shape: BatchShape<'_>,
        new: &[PackedRow<'_>],
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let former = mem::take(&mut self.chunks);
        let mut old = former.iter().flat_map(|chunk| packed_rows(chunk)).peekable();
        let (mut chunk, mut bytes, mut len, mut at) = (Vec::<u8>::new(), 0, 0, 0);
        loop {
            let next = new.get(at).copied();
            let earlier = old.next_if(|old| next.is_none_or(|next| old.key <= next.key));
            let Some(row) = earlier.or(next) else { break };
            // This also drops a document that a write has put into a second batch.
            at += usize::from(next.is_some_and(|next| next.key == row.key));
            let needed = bytes + chunk.len() + row.key.len() + row.values.len();
            budget.reserve(needed)?;
            if len > 0 && (len >= shape.len_max || needed > shape.bytes_max) {
                self.range.until = Some(budget.copy_reserved(row.key)?.into());
                break;
            }
            if chunk.len() > shape.bytes_max / CHUNK_PARTS {
                bytes += chunk.len();
                self.push_chunk(mem::take(&mut chunk));
            }
            row.append_to(&mut chunk, budget)?;
            len += 1;
        }
        self.push_chunk(chunk);
        Ok(())
    }

    fn push_chunk(&mut self, mut chunk: Vec<u8>) {
        Budget::shrink(&mut chunk);
        self.chunks.push_back(chunk.into());
    }
}

impl PackedRow<'_> {
    fn append_to(self, chunk: &mut Vec<u8>, budget: &mut Budget<'_>) -> Result<(), Error> {
        let bytes = HEADER_BYTES_MAX + self.key.len() + self.values.len();
        budget.allocate(chunk, bytes)?;
        for len in [self.key.len(), self.rank_len, self.values.len()] {
            put_varint(chunk, u32::try_from(len).map_err(|_| Budget::OUT_OF_MEMORY)?);
        }
        chunk.extend_from_slice(self.key);
        chunk.extend_from_slice(self.values);
        budget.spend(2 + bytes as u64 / 64)
    }

    fn unpack(self, budget: &mut Budget<'_>) -> Result<Row, Error> {
        budget.admit(self.values.len())?;
        let (mut reader, mut values) = (Reader::new(self.values), Vec::new());
        while !reader.is_empty() {
            // These bytes are our own, so only the allocator can fail.
            let value = fallible::decode(|| <Option<Datum> as ByteForm>::take(&mut reader));
            values.push(value.map_err(|_| Budget::OUT_OF_MEMORY)?);
        }
        Ok(Row { rank: budget.copy(&self.key[self.key.len() - self.rank_len..])?, values })
    }
}

fn packed_rows(mut chunk: &[u8]) -> impl Iterator<Item = PackedRow<'_>> {
    iter::from_fn(move || {
        let key_len = take_varint(&mut chunk)? as usize;
        let rank_len = take_varint(&mut chunk)? as usize;
        let values_len = take_varint(&mut chunk)? as usize;
        let (row, rest) = chunk.split_at(key_len + values_len);
        chunk = rest;
        Some(PackedRow { key: &row[..key_len], rank_len, values: &row[key_len..] })
    })
}
