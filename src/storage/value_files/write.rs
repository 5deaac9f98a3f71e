//! Writes the pages and branches that have no block yet, each branch after its children.

use std::io::{self, BufWriter, IntoInnerError, Write};

use super::blocks::{BRANCH, BYTES, Block, LEAF, ValueFiles, show_pages};
use super::garbage::{self, CREDIT_PER_BYTE};
use crate::codec::{ByteForm, put_bytes};
use crate::storage::files::{FileSink, NewFile};
use crate::types::Record;
use crate::values::{BlockCell, PageSink};
use crate::wal::VALUE_FILE;

/// A value stays in its key file if more than this many of its length fit into a file: below
/// 32 KiB. Scattered blocks would save little there, and slow a start down.
const VALUES_PER_FILE_MAX: u64 = 2 << 10;

/// The most bytes of one write to a file.
const BUFFER_LEN: usize = 256 << 10;

/// Writes the large values of one snapshot.
pub struct ValueWriter<'a> {
    values: ValueFiles,
    directory: &'a dyn FileSink,
    file_bytes: u64,
    moved_keys: Vec<Vec<u8>>,
    /// The current file, its number and its length.
    file: Option<BufWriter<Box<dyn NewFile + 'a>>>,
    number: u64,
    offset: u64,
    /// The parts of the root, and of each open branch below it.
    open: Vec<Vec<u8>>,
    /// A [`PageSink`] cannot fail, so the first error waits here.
    error: Option<io::Error>,
}

impl<'a> ValueWriter<'a> {
    /// Begins a snapshot after the one that has left `values`. `records` are all of its records,
    /// which take `data_bytes` of memory. A file ends after `file_bytes`.
    pub(in crate::storage) fn begin(
        mut values: ValueFiles,
        directory: &'a dyn FileSink,
        records: &mut dyn Iterator<Item = &Record>,
        data_bytes: u64,
        file_bytes: u64,
    ) -> ValueWriter<'a> {
        // The bound never rises, or the garbage collection would overlook values with blocks.
        let len_min = values.paged_len_min.unwrap_or(u64::MAX);
        values.paged_len_min = Some(len_min.min(file_bytes / VALUES_PER_FILE_MAX));
        let number = values.files.last().map_or(0, |(number, _)| number + 1);
        let moved_keys = garbage::collect(&mut values, records, data_bytes, file_bytes);
        let (file, open, error) = (None, Vec::new(), None);
        ValueWriter {
            values,
            directory,
            file_bytes,
            moved_keys,
            file,
            number,
            offset: 0,
            open,
            error,
        }
    }

    /// The keys that this snapshot must put even if they have not changed, in any order. Their old
    /// roots lead into files that it gives up.
    pub fn moved_keys(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.moved_keys)
    }

    /// Writes the changed pages of a large value, and returns its root, which has less than a
    /// megabyte. `None` for any other record: the key file holds that itself.
    #[inline]
    pub fn put(&mut self, record: &Record) -> io::Result<Option<Vec<u8>>> {
        let Some(len) = self.values.paged_len(record) else { return Ok(None) };
        let mut root = Vec::new();
        (len, record.deadline().map(|time| time.0)).put(&mut root);
        self.open.push(root);
        show_pages(record, self);
        self.error.take().map_or(Ok(self.open.pop()), Err)
    }

    /// About the length of the root that [`ValueWriter::put`] would return. It writes nothing.
    pub fn root_len(&self, record: &Record) -> Option<usize> {
        self.values.paged_len(record)?;
        let mut len = RootLen(0);
        show_pages(record, &mut len);
        Some(len.0)
    }

    /// Makes the blocks durable. If the snapshot fails after all, drop the result.
    pub fn finish(mut self) -> io::Result<ValueFiles> {
        self.end_file()?;
        Ok(self.values)
    }

    fn end_file(&mut self) -> io::Result<()> {
        let Some(file) = self.file.take() else { return Ok(()) };
        let stored = file.into_inner().map_err(IntoInnerError::into_error)?.finish(VALUE_FILE)?;
        self.values.credit = self.values.credit.saturating_add(stored.len * CREDIT_PER_BYTE);
        self.values.files.push((self.number, stored));
        (self.number, self.offset) = (self.number + 1, 0);
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<Block> {
        if self.offset >= self.file_bytes {
            self.end_file()?;
        }
        let narrow = |number: u64| u32::try_from(number).map_err(io::Error::other);
        let block = Block {
            file: narrow(self.number)?,
            offset: narrow(self.offset)?,
            len: narrow(bytes.len() as u64)?,
            checksum: crc32fast::hash(bytes),
        };
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(BufWriter::with_capacity(BUFFER_LEN, self.directory.create()?)),
        };
        // In pieces, so that the file is synced within a huge element too.
        for piece in bytes.chunks(BUFFER_LEN) {
            file.write_all(piece)?;
        }
        self.offset += bytes.len() as u64;
        Ok(block)
    }

    /// Writes the block of a page, and refers to it.
    fn write(&mut self, tag: u8, cell: &BlockCell, bytes: &[u8]) {
        if self.error.is_some() {
            return;
        }
        match self.append(bytes) {
            Ok(block) => {
                cell.set(self.values.table.add(block));
                self.refer(tag, cell);
            }
            Err(error) => self.error = Some(error),
        }
    }

    /// Refers to the block of a page. False if it has none.
    fn refer(&mut self, tag: u8, cell: &BlockCell) -> bool {
        let Some(block) = self.values.table.get(cell) else { return false };
        block.put(self.begin_part(tag));
        true
    }

    fn begin_part(&mut self, tag: u8) -> &mut Vec<u8> {
        let parts = self.open.last_mut().expect("the root is open");
        parts.push(tag);
        parts
    }
}

/// Adds up the parts of a root.
struct RootLen(usize);

impl PageSink for RootLen {
    fn bytes(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn leaf(&mut self, _: &BlockCell, _: &[u8]) {
        self.0 += size_of::<Block>();
    }

    fn enter(&mut self, _: &BlockCell) -> bool {
        self.0 += size_of::<Block>();
        false
    }

    fn leave(&mut self, _: &BlockCell) {}
}

impl PageSink for ValueWriter<'_> {
    fn bytes(&mut self, bytes: &[u8]) {
        put_bytes(self.begin_part(BYTES), bytes);
    }

    fn leaf(&mut self, cell: &BlockCell, bytes: &[u8]) {
        if !self.refer(LEAF, cell) {
            self.write(LEAF, cell, bytes);
        }
    }

    fn enter(&mut self, cell: &BlockCell) -> bool {
        if self.error.is_some() || self.refer(BRANCH, cell) {
            return false;
        }
        self.open.push(Vec::new());
        true
    }

    fn leave(&mut self, cell: &BlockCell) {
        let parts = self.open.pop().expect("the branch was entered");
        self.write(BRANCH, cell, &parts);
    }
}
