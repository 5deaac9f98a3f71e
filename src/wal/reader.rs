//! Reads committed entries back from the segments, while another thread writes the log.
//!
//! The reader shares nothing with the writer. An index and a term identify an entry (Raft §5.3), so
//! superseded entries do no harm. A frame is valid only at its place, so neither does a segment
//! that is recycled meanwhile.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::frame::{self, LoggedRecord, Place};
use super::{Disk, WalOptions, segment};
use crate::replica::{EVICTED_LEN_MAX, StoredEntries};
use crate::types::{Entry, Index};

/// The least bytes of one read from a file.
const READ_LEN: usize = 64 << 10;

/// The beginning of a frame.
#[derive(Clone, Copy, Debug)]
struct FramePosition {
    segment: u64,
    offset: usize,
}

impl FramePosition {
    fn first_of(segment: u64) -> FramePosition {
        FramePosition { segment, offset: segment::HEADER_LEN }
    }
}

/// Reads entries of one log. Reads that continue each other need no search.
#[derive(Debug)]
pub struct LogReader<D> {
    disk: Arc<D>,
    options: WalOptions,
    /// The index after the latest entry that was read, and the position after its frame.
    cursor: Option<(Index, FramePosition)>,
}

impl<D> Clone for LogReader<D> {
    fn clone(&self) -> LogReader<D> {
        LogReader { disk: Arc::clone(&self.disk), ..*self }
    }
}

impl<D: Disk> LogReader<D> {
    pub(super) fn new(disk: Arc<D>, options: WalOptions) -> LogReader<D> {
        LogReader { disk, options, cursor: None }
    }

    /// Reads durable entries.
    ///
    /// # Errors
    /// The disk's; `NotFound` if an entry is dropped or damaged.
    pub fn read(&mut self, wanted: StoredEntries) -> io::Result<Vec<Entry>> {
        // The cursor may stand at the end of a segment that is dropped by now.
        let cursor = self.cursor.take().filter(|(next, _)| *next == wanted.first);
        let mut scan = match cursor.and_then(|(_, position)| self.scan(position).ok()) {
            Some(scan) => scan,
            None => self.scan(FramePosition::first_of(self.find_segment(wanted.first)?))?,
        };
        let (mut entries, mut next) = (Vec::new(), wanted.first);
        let mut has_seen_earlier = false;
        while next <= wanted.last {
            let Some(entry) = scan.next_entry()? else {
                scan = self.scan(FramePosition::first_of(scan.position.segment + 1))?;
                continue;
            };
            has_seen_earlier |= entry.index <= next;
            if entry.term == wanted.term && entry.index == next {
                entries.push(entry);
                next += 1;
            } else if entry.term == wanted.term && entry.index > next && has_seen_earlier {
                // The log has no gaps, so the wanted entry lay between those two.
                return Err(missing(next));
            }
        }
        self.cursor = Some((next, scan.position));
        Ok(entries)
    }

    /// The latest segment whose first entry is at or before `index`. That entry has replaced all
    /// from its index on, so the wanted one is not before it.
    fn find_segment(&self, index: Index) -> io::Result<u64> {
        let numbers = segment::numbers(&*self.disk)?;
        for &number in numbers.iter().rev() {
            let first = self.scan(FramePosition::first_of(number))?.next_entry()?;
            if first.is_some_and(|entry| entry.index <= index) {
                return Ok(number);
            }
        }
        // The oldest segment may begin with entries that were superseded.
        numbers.first().copied().ok_or_else(|| missing(index))
    }

    fn scan(&self, position: FramePosition) -> io::Result<SegmentScan<'_, D>> {
        let file = self.disk.open(&segment::name(position.segment))?;
        Ok(SegmentScan { reader: self, file, position, buffer: Vec::new(), buffer_offset: 0 })
    }
}

fn missing(index: Index) -> io::Error {
    io::Error::new(ErrorKind::NotFound, format!("entry {index} is missing or damaged"))
}

/// Reads the frames of one segment in order.
struct SegmentScan<'a, D: Disk> {
    reader: &'a LogReader<D>,
    file: D::File,
    position: FramePosition,
    buffer: Vec<u8>,
    buffer_offset: usize,
}

impl<D: Disk> SegmentScan<'_, D> {
    /// The next entry that is short enough to be evicted. `None` after the last valid frame.
    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let WalOptions { log_id, group, .. } = self.reader.options;
        let place = Place { log_id, segment: self.position.segment };
        loop {
            let offset = self.position.offset;
            let header = self.bytes(offset, frame::HEADER_LEN)?;
            let Some(len) = frame::announced_len(header, place, offset) else { return Ok(None) };
            let is_wanted = frame::is_entry(header) && len <= frame::HEADER_LEN + EVICTED_LEN_MAX;
            self.position.offset += len;
            if is_wanted {
                let frame = frame::read_first(self.bytes(offset, len)?, place, offset);
                // All formats encode an entry alike.
                return Ok(match frame.map(|frame| frame.decode(group, segment::FORMAT)) {
                    Some(Ok(LoggedRecord::Entry(entry))) => Some(entry),
                    _ => None,
                });
            }
        }
    }

    /// At least `len` bytes from `offset` on, unless the file ends before.
    fn bytes(&mut self, offset: usize, len: usize) -> io::Result<&[u8]> {
        if offset + len > self.buffer_offset + self.buffer.len() {
            self.buffer.resize(len.max(READ_LEN), 0);
            let mut filled = 0;
            while filled < len {
                let (at, space) = ((offset + filled) as u64, &mut self.buffer[filled..]);
                match self.reader.disk.read_at(&self.file, at, space)? {
                    0 => break,
                    read => filled += read,
                }
            }
            self.buffer.truncate(filled);
            self.buffer_offset = offset;
        }
        Ok(&self.buffer[offset - self.buffer_offset..])
    }
}
