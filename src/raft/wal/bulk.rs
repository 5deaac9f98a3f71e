//! Bulk segments: the log under a load of long batches.
//!
//! Zeros make each sync of a segment cheaper, but double the bytes that are written. A segment that
//! takes only a few dozen syncs does not repay them. So a bulk segment is only reserved. Its writes
//! bypass the page cache, because fresh pages cost the kernel more than the write itself. It is not
//! recycled: a short write into a page that is not cached would wait for a read.
//!
//! The spare stays unused meanwhile, and the log changes to it once the batches are short again.
//! Recovery sees no difference: reserved blocks read as zeros.

use std::io;

use super::disk::Disk;

/// Direct I/O needs offsets, lengths and addresses that are multiples of this.
const BLOCK_LEN: usize = 4 << 10;

/// The most bytes of one write.
const WRITE_LEN: usize = 1 << 20;

/// From this mean length of a batch on, the next segment is a bulk segment, …
const BEGIN_BYTES: u64 = 192 << 10;

/// … and below this one the log leaves it. The gap keeps a mixed load from wasting segments.
const END_BYTES: u64 = 16 << 10;

/// The mean follows about this many batches.
const BATCHES: u64 = 16;

/// A bulk segment needs free space for this many segments. On a fuller disk the unused rest of a
/// segment matters, and so does the early warning that a failed spare gives.
const FREE_SEGMENTS_MIN: u64 = 64;

/// The moving mean of the lengths of batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BatchLengths {
    mean: u64,
}

impl BatchLengths {
    pub(super) fn note(&mut self, len: u64) {
        // One huge value is no load of long batches.
        self.mean = (self.mean * (BATCHES - 1) + len.min(8 * BEGIN_BYTES)) / BATCHES;
    }

    /// True if the next segment should be a bulk segment.
    pub(super) fn begin_bulk(self, segment_bytes: u64, free_bytes: Option<u64>) -> bool {
        self.mean >= BEGIN_BYTES
            && segment_bytes.is_multiple_of(BLOCK_LEN as u64)
            && free_bytes.is_some_and(|free| free / FREE_SEGMENTS_MIN >= segment_bytes)
    }

    /// True if the log should leave a bulk segment before it is full.
    pub(super) fn end_bulk(self) -> bool {
        self.mean < END_BYTES
    }
}

/// Writes a file of zeros from its beginning, in whole blocks.
///
/// A partial last block is written again with the next batch, as the page cache would do. Its
/// synced bytes stay the same, so a torn write cannot damage them.
pub(super) struct BlockWriter {
    /// It never grows, so it never moves.
    buffer: Vec<u8>,
    /// The first aligned place in `buffer`.
    start: usize,
    /// The offset of that place in the file.
    offset: u64,
}

impl BlockWriter {
    pub(super) fn new() -> BlockWriter {
        let mut buffer = Vec::<u8>::with_capacity(BLOCK_LEN + WRITE_LEN);
        let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK_LEN;
        buffer.resize(start, 0);
        BlockWriter { buffer, start, offset: 0 }
    }

    /// The offset in the file at which the next append begins.
    pub(super) fn end(&self) -> u64 {
        self.offset + self.filled() as u64
    }

    /// Appends the pieces and syncs them. After an error the next call begins at the same offset.
    pub(super) fn append_and_sync<'a, D: Disk>(
        &mut self,
        disk: &D,
        file: &D::File,
        mut pieces: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        let (offset, partial_block) = (self.offset, self.buffer[self.start..].to_vec());
        let written = pieces.try_for_each(|piece| self.put(disk, file, piece));
        let synced = written.and_then(|()| self.flush(disk, file)).and_then(|()| disk.sync(file));
        if synced.is_err() {
            self.offset = offset;
            self.buffer.truncate(self.start);
            self.buffer.extend_from_slice(&partial_block);
        }
        synced
    }

    /// Appends bytes. The last ones reach the file only with [`BlockWriter::flush`].
    fn put<D: Disk>(&mut self, disk: &D, file: &D::File, mut bytes: &[u8]) -> io::Result<()> {
        while let Some((fitting, rest)) = bytes.split_at_checked(WRITE_LEN - self.filled()) {
            self.buffer.extend_from_slice(fitting);
            self.flush(disk, file)?;
            bytes = rest;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes all bytes, and keeps those of a partial block.
    fn flush<D: Disk>(&mut self, disk: &D, file: &D::File) -> io::Result<()> {
        let (start, len) = (self.start, self.filled());
        self.buffer.resize(start + len.next_multiple_of(BLOCK_LEN), 0);
        let blocks = &self.buffer[start..];
        assert!(
            self.offset.is_multiple_of(BLOCK_LEN as u64)
                && blocks.as_ptr().addr().is_multiple_of(BLOCK_LEN),
            "a direct write is aligned in the file and in memory"
        );
        disk.write_at(file, self.offset, blocks)?;
        let whole = len - len % BLOCK_LEN;
        self.buffer.truncate(start + len);
        self.buffer.drain(start..start + whole);
        self.offset += whole as u64;
        Ok(())
    }

    fn filled(&self) -> usize {
        self.buffer.len() - self.start
    }
}
