//! The byte form of key files.
//!
//! A file is a row of *extents*, whose places the manifest knows. An extent is a stream of entries
//! in the order of slots and keys. It is cut into blocks of 64 KiB, of which the last is shorter.
//! Each block ends with a CRC32 that is seeded by its offset, so a misplaced block is found too.
//!
//! | entry | |
//! |---|---|
//! | kind u8, slot u24 | `EntryKind`; the slot is counted through all databases |
//! | length of the key u32, length of the body u32 | |
//! | key | its stored name |
//! | body | code u8 and version u64; value and expiry as in an image, a root or a stub |
//!
//! `value_files` describes roots and stubs.

use std::io;
use std::mem;

use bytes::{Buf, BufMut};
use nodesync_base::codec::pieces;
use nodesync_base::types::{Record, Version};
use nodesync_raft::wal::KEY_FILE;
use nodesync_store::flipped_bit;

use super::files::{FileSink, FileSource, LoadError, NewFile, read_exact};
use super::manifest::{Extent, KeyFile};

/// The length of a block with its checksum. A reader holds one block of each file.
const BLOCK_LEN: usize = 64 << 10;
const CHECKSUM_LEN: usize = 4;
const CONTENT_LEN: usize = BLOCK_LEN - CHECKSUM_LEN;

/// The length of an entry before its key.
pub(super) const ENTRY_HEAD_LEN: usize = 12;

/// The length of a record's code and version.
pub(super) const RECORD_HEAD_LEN: usize = 9;

/// The bytes of one write.
const WRITE_LEN: usize = 4 * BLOCK_LEN;

/// The extents of a full file. More let a start skip more dead bytes, and lengthen the manifest.
const EXTENTS_PER_FILE: u64 = 128;

/// The meaning of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryKind {
    /// The key has no record any more, not even a tombstone. The body is empty.
    Removed,
    /// The body is the record.
    Inline,
    /// The body is the code and the version of the record, and the root of its pages.
    Paged,
    /// The body is the code and the version of the record, and its stub.
    Stub,
}

impl EntryKind {
    const ALL: [EntryKind; 4] =
        [EntryKind::Removed, EntryKind::Inline, EntryKind::Paged, EntryKind::Stub];
}

/// The body of an entry whose value lies in value files.
#[derive(Clone, Copy)]
pub struct ApartBody<'a> {
    pub code: u8,
    pub version: Version,
    /// The root or the stub.
    pub rest: &'a [u8],
}

fn checksum(offset: u64, content: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut hasher = crc32fast::Hasher::new_with_initial(offset as u32);
    hasher.update(content);
    hasher.finalize().to_le_bytes()
}

/// The offsets and masks of the single flipped bits in the blocks of an extent.
pub(super) fn flipped_bits(source: &dyn FileSource, name: &str, extent: Extent) -> Vec<(u64, u8)> {
    let end = extent.offset + extent.len;
    let find = |offset: u64| {
        let mut block = vec![0; (end - offset).min(BLOCK_LEN as u64) as usize];
        read_exact(source, name, offset, &mut block).ok()?;
        let (content, stored) = block.split_last_chunk()?;
        let syndrome = u32::from_le_bytes(*stored) ^ u32::from_le_bytes(checksum(offset, content));
        flipped_bit(content.len(), syndrome).map(|(at, mask)| (offset + at as u64, mask))
    };
    (extent.offset..end).step_by(BLOCK_LEN).filter_map(find).collect()
}

/// Writes the key files of one snapshot. Entries must come in the order of slots and keys.
pub(super) struct KeyFileWriter<'a> {
    sink: &'a dyn FileSink,
    file_bytes: u64,
    finished: Vec<KeyFile>,
    file: Option<Box<dyn NewFile + 'a>>,
    /// The finished extents of the current file.
    extents: Vec<Extent>,
    extent: Option<Extent>,
    /// The bytes after the first `written` ones of the file.
    buffer: Vec<u8>,
    written: u64,
    /// The place of the current block in `buffer`.
    block_start: usize,
    /// The slot of the latest entry.
    slot: u32,
}

impl<'a> KeyFileWriter<'a> {
    /// A writer that ends each file with the entry that passes `file_bytes`.
    pub fn new(sink: &'a dyn FileSink, file_bytes: u64) -> KeyFileWriter<'a> {
        let (finished, file, extents, extent, buffer, written, block_start) = Default::default();
        KeyFileWriter {
            sink,
            file_bytes,
            finished,
            file,
            extents,
            extent,
            buffer,
            written,
            block_start,
            slot: 0,
        }
    }

    /// Writes that a key has no record.
    pub fn put_removal(&mut self, slot: u32, key: &[u8]) -> io::Result<()> {
        self.begin_entry(EntryKind::Removed, slot, key, 0)
    }

    /// Writes a record with its value.
    pub fn put_inline(&mut self, slot: u32, record: &Record) -> io::Result<()> {
        let value_len = record.encoded_len() - Record::ENCODED_LEN_MIN - record.key().len();
        self.begin_record(EntryKind::Inline, slot, record, value_len)?;
        pieces::try_each(|put| record.stream_value(put), |piece| self.put(piece))
    }

    /// Writes a record whose value lies in value files.
    pub fn put_apart(
        &mut self,
        kind: EntryKind,
        slot: u32,
        record: &Record,
        rest: &[u8],
    ) -> io::Result<()> {
        self.begin_record(kind, slot, record, rest.len())?;
        self.put(rest)
    }

    /// Makes the last file durable, and returns all files.
    pub fn finish(mut self) -> io::Result<Vec<KeyFile>> {
        self.end_file()?;
        Ok(self.finished)
    }

    fn begin_record(
        &mut self,
        kind: EntryKind,
        slot: u32,
        record: &Record,
        value_len: usize,
    ) -> io::Result<()> {
        self.begin_entry(kind, slot, record.key(), RECORD_HEAD_LEN + value_len)?;
        let mut head = [record.code(); RECORD_HEAD_LEN];
        head[1..].copy_from_slice(&record.version().0.to_le_bytes());
        self.put(&head)
    }

    fn begin_entry(
        &mut self,
        kind: EntryKind,
        slot: u32,
        key: &[u8],
        len: usize,
    ) -> io::Result<()> {
        let too_long = |_| io::Error::other("a record of 4 GiB or more has no place in a key file");
        let len = u32::try_from(len).map_err(too_long)?;
        // A reader merges the files by slots, and skips an extent by its first and last slot.
        assert!(slot >= self.slot, "the entries of key files come in the order of their slots");
        self.slot = slot;
        if self.offset() >= self.file_bytes {
            self.end_file()?;
        } else if let Some(extent) = self.extent
            && slot >= extent.end_slot
            && self.offset() - extent.offset >= self.file_bytes / EXTENTS_PER_FILE
        {
            self.end_extent();
        }
        let begun = Extent { offset: self.offset(), len: 0, first_slot: slot, end_slot: slot };
        self.extent.get_or_insert(begun).end_slot = slot + 1;
        let mut head = [0; ENTRY_HEAD_LEN];
        let mut fields = &mut head[..];
        fields.put_u32_le(slot << 8 | kind as u32);
        fields.put_u32_le(key.len() as u32);
        fields.put_u32_le(len);
        self.put(&head)?;
        self.put(key)
    }

    fn offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    fn put(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some((fitting, rest)) =
            bytes.split_at_checked(self.block_start + CONTENT_LEN - self.buffer.len())
        {
            self.buffer.extend_from_slice(fitting);
            self.end_block();
            if self.buffer.len() >= WRITE_LEN {
                self.write_blocks()?;
            }
            bytes = rest;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    fn end_block(&mut self) {
        let content = &self.buffer[self.block_start..];
        if !content.is_empty() {
            let checksum = checksum(self.written + self.block_start as u64, content);
            self.buffer.extend_from_slice(&checksum);
            self.block_start = self.buffer.len();
        }
    }

    fn end_extent(&mut self) {
        self.end_block();
        if let Some(extent) = self.extent.take() {
            let previous_end = self.extents.last().map_or(0, |last| last.offset + last.len);
            assert!(extent.offset == previous_end, "an extent begins where the previous one ends");
            self.extents.push(Extent { len: self.offset() - extent.offset, ..extent });
        }
    }

    fn write_blocks(&mut self) -> io::Result<()> {
        assert!(self.block_start == self.buffer.len(), "a block is written with its checksum");
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.sink.create()?),
        };
        file.write_all(&self.buffer)?;
        (self.written, self.block_start) = (self.offset(), 0);
        self.buffer.clear();
        Ok(())
    }

    fn end_file(&mut self) -> io::Result<()> {
        self.end_extent();
        if !self.buffer.is_empty() {
            self.write_blocks()?;
        }
        if let Some(file) = self.file.take() {
            let extents = mem::take(&mut self.extents);
            let file = file.finish(KEY_FILE)?;
            let end = extents.last().map(|last| last.offset + last.len);
            assert!(end == Some(file.len), "the last extent ends with its key file");
            self.finished.push(KeyFile { file, extents });
        }
        self.written = 0;
        Ok(())
    }
}

/// Reads the live entries of one key file.
pub(super) struct KeyFileReader {
    name: String,
    /// The extents after the current one, the last first.
    later: Vec<Extent>,
    /// The blocks of the current extent that are not read yet.
    extent: Extent,
    /// The verified content of the current block, of which `at` bytes are read.
    block: Vec<u8>,
    at: usize,
    block_offset: u64,
    /// The current entry.
    pub kind: EntryKind,
    pub slot: u32,
    pub key: Vec<u8>,
    /// The unread bytes of its body.
    pub body_len: usize,
}

impl KeyFileReader {
    /// A reader before the first entry of the file. It has no buffer yet, and sorts like the
    /// removal of an empty key in the first live slot.
    pub fn new(file: &KeyFile) -> KeyFileReader {
        KeyFileReader {
            name: file.file.name.clone(),
            later: file.extents.iter().rev().copied().collect(),
            extent: Extent { offset: 0, len: 0, first_slot: 0, end_slot: 0 },
            block: Vec::new(),
            at: 0,
            block_offset: 0,
            kind: EntryKind::Removed,
            slot: file.extents.first().map_or(0, |extent| extent.first_slot),
            key: Vec::new(),
            body_len: 0,
        }
    }

    /// False until the first [`KeyFileReader::advance`].
    pub fn has_begun(&self) -> bool {
        self.extent.end_slot > 0
    }

    /// Goes to the next live entry. False if there is none.
    pub fn advance(&mut self, source: &dyn FileSource) -> Result<bool, LoadError> {
        loop {
            if self.read_entry(source)? && self.slot < self.extent.end_slot {
                if self.slot >= self.extent.first_slot {
                    return Ok(true);
                }
            } else if let Some(extent) = self.later.pop() {
                (self.extent, self.at, self.body_len) = (extent, self.block.len(), 0);
            } else {
                (self.block, self.at) = (Vec::new(), 0);
                return Ok(false);
            }
        }
    }

    /// The next piece of the body, which is empty at its end.
    pub fn body_piece(&mut self, source: &dyn FileSource) -> Result<&[u8], LoadError> {
        let len = self.fill(source, self.body_len)?;
        (self.at, self.body_len) = (self.at + len, self.body_len - len);
        Ok(&self.block[self.at - len..self.at])
    }

    /// Reads a body with a root or a stub into an empty buffer.
    pub fn apart_body<'b>(
        &mut self,
        source: &dyn FileSource,
        body: &'b mut Vec<u8>,
    ) -> Result<ApartBody<'b>, LoadError> {
        if self.body_len < RECORD_HEAD_LEN {
            return Err(self.corrupt("length of a record"));
        }
        while self.body_len > 0 {
            body.extend_from_slice(self.body_piece(source)?);
        }
        let (mut head, rest) = body.split_at(RECORD_HEAD_LEN);
        Ok(ApartBody { code: head.get_u8(), version: Version(head.get_u64_le()), rest })
    }

    /// The error for damage in the current block.
    fn corrupt(&self, what: &'static str) -> LoadError {
        LoadError::corrupt(&self.name, self.block_offset, what)
    }

    /// Reads the next entry up to its body. False at the end of the extent.
    fn read_entry(&mut self, source: &dyn FileSource) -> Result<bool, LoadError> {
        self.skip_body(source)?;
        if self.at == self.block.len() && self.extent.len == 0 {
            return Ok(false);
        }
        let mut head = if self.block.len() - self.at >= ENTRY_HEAD_LEN {
            self.at += ENTRY_HEAD_LEN;
            &self.block[self.at - ENTRY_HEAD_LEN..]
        } else {
            self.read_into_key(source, ENTRY_HEAD_LEN)?;
            &self.key[..]
        };
        let (place, key_len, body_len) = (head.get_u32_le(), head.get_u32_le(), head.get_u32_le());
        let kind = EntryKind::ALL.get(usize::from(place as u8)).copied();
        self.kind = kind.ok_or_else(|| self.corrupt("kind of an entry"))?;
        (self.slot, self.body_len) = (place >> 8, body_len as usize);
        self.read_into_key(source, key_len as usize)?;
        Ok(true)
    }

    fn read_into_key(&mut self, source: &dyn FileSource, len: usize) -> Result<(), LoadError> {
        self.key.clear();
        while self.key.len() < len {
            let piece_len = self.fill(source, len - self.key.len())?;
            self.key.extend_from_slice(&self.block[self.at..self.at + piece_len]);
            self.at += piece_len;
        }
        Ok(())
    }

    fn skip_body(&mut self, source: &dyn FileSource) -> Result<(), LoadError> {
        while self.body_len > 0 {
            let fills_next_block = self.at == self.block.len() && self.body_len >= CONTENT_LEN;
            if fills_next_block && self.extent.len >= BLOCK_LEN as u64 {
                self.pass_block(BLOCK_LEN);
                self.body_len -= CONTENT_LEN;
            } else {
                self.body_piece(source)?;
            }
        }
        Ok(())
    }

    /// Returns how many of the next `len` bytes are in the block, after reading one if none is.
    #[inline]
    fn fill(&mut self, source: &dyn FileSource, len: usize) -> Result<usize, LoadError> {
        if len > 0 && self.at == self.block.len() {
            self.read_block(source)?;
        }
        Ok(len.min(self.block.len() - self.at))
    }

    fn read_block(&mut self, source: &dyn FileSource) -> Result<(), LoadError> {
        let len = self.extent.len.min(BLOCK_LEN as u64) as usize;
        if len <= CHECKSUM_LEN {
            return Err(self.corrupt("an extent ends inside an entry"));
        }
        self.pass_block(len);
        self.block.resize(len, 0);
        read_exact(source, &self.name, self.block_offset, &mut self.block)?;
        let (content, found) = self.block.split_at(len - CHECKSUM_LEN);
        if found != checksum(self.block_offset, content) {
            return Err(self.corrupt("checksum of a block"));
        }
        self.block.truncate(len - CHECKSUM_LEN);
        self.at = 0;
        Ok(())
    }

    fn pass_block(&mut self, len: usize) {
        self.block_offset = self.extent.offset;
        self.extent.offset = self.extent.offset.saturating_add(len as u64);
        self.extent.len -= len as u64;
    }
}
