//! Reads committed entries back from the segments, while another thread writes the log.
//!
//! The reader shares nothing with the writer. An index and a term identify an entry (Raft §5.3), so
//! superseded entries do no harm. A frame is valid only at its place, so neither does a segment
//! that is recycled meanwhile.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Entry, Index, Term};

use super::frame::{self, Place};
use super::{Disk, WalOptions, segment};
use crate::replica::StoredEntries;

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
                entries.push(scan.read(entry)?);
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
        let file = self.disk.open_to_read(&segment::name(position.segment))?;
        Ok(SegmentScan { reader: self, file, position, buffer: Bytes::new(), buffer_offset: 0 })
    }
}

fn missing(index: Index) -> io::Error {
    io::Error::new(ErrorKind::NotFound, format!("entry {index} is missing or damaged"))
}

/// The frame of an entry. Its index and term are not verified until it is read.
#[derive(Clone, Copy, Debug)]
struct EntryFrame {
    index: Index,
    term: Term,
    offset: usize,
    len: usize,
}

/// Reads the frames of one segment in order.
struct SegmentScan<'a, D: Disk> {
    reader: &'a LogReader<D>,
    file: D::File,
    position: FramePosition,
    /// The entries that were read share it.
    buffer: Bytes,
    buffer_offset: usize,
}

impl<D: Disk> SegmentScan<'_, D> {
    fn place(&self) -> Place {
        Place { log_id: self.reader.options.log_id, segment: self.position.segment }
    }

    /// Finds the next entry without reading all of it. `None` after the last valid frame.
    fn next_entry(&mut self) -> io::Result<Option<EntryFrame>> {
        let place = self.place();
        loop {
            let offset = self.position.offset;
            let head = self.bytes(offset, frame::HEADER_LEN + Entry::ENCODED_LEN_MIN)?;
            let Some(len) = frame::announced_len(&head, place, offset) else { return Ok(None) };
            self.position.offset += len;
            let mut payload = Reader::new(&head[frame::HEADER_LEN..]);
            if frame::is_entry(&head)
                && let (Ok(index), Ok(term)) = (payload.u64("index"), payload.u64("term"))
            {
                return Ok(Some(EntryFrame { index, term, offset, len }));
            }
        }
    }

    /// Reads and verifies the entry that was just found.
    fn read(&mut self, found: EntryFrame) -> io::Result<Entry> {
        let bytes = self.bytes(found.offset, found.len)?;
        let frame = frame::read_first(&bytes, self.place(), found.offset);
        // All formats encode an entry alike.
        let entry = frame.and_then(|it| Entry::decode(&mut Reader::new(it.payload), &bytes).ok());
        entry.ok_or_else(|| missing(found.index))
    }

    /// At least `len` bytes from `offset` on, unless the file ends before.
    fn bytes(&mut self, offset: usize, len: usize) -> io::Result<Bytes> {
        if offset + len > self.buffer_offset + self.buffer.len() {
            let (mut buffer, mut filled) = (vec![0; len.max(READ_LEN)], 0);
            while filled < len {
                let at = (offset + filled) as u64;
                match self.reader.disk.read_at(&self.file, at, &mut buffer[filled..])? {
                    0 => break,
                    read => filled += read,
                }
            }
            buffer.truncate(filled);
            (self.buffer, self.buffer_offset) = (buffer.into(), offset);
        }
        Ok(self.buffer.slice(offset - self.buffer_offset..))
    }
}
