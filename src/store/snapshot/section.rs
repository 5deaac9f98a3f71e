//! The frame of a snapshot: its head, and sections under their checksums.

use std::io::{self, Read, Write};

use bytes::BufMut;
use nodesync_base::codec::{Malformed, Reader, pieces};
use nodesync_base::types::{Founding, GroupId, SnapshotMeta};

use super::{
    FORMAT_MAX, FORMAT_WITHOUT_FOUNDING, MAGIC, RECORDS, SECTION_LEN, Snapshot, SnapshotError,
};

pub(super) const HEAD_LEN: usize = HEAD_START_LEN + Founding::ENCODED_LEN + CHECKSUM_LEN;

/// The part of the head that all formats share.
const HEAD_START_LEN: usize = 8 + 1 + 4 + 8 + 8;

const CHECKSUM_LEN: usize = 4;
pub(super) const SECTION_HEAD_LEN: usize = 1 + 4 + 4 + 4;

/// The memory of a buffer that is kept from one section to the next, in bytes.
const BUFFER_LEN_KEPT: usize = 1 << 20;

/// Decodes a value that fills `content` to its end.
pub(super) fn decode_whole<'a, T>(
    content: &'a [u8],
    decode: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    let mut reader = Reader::new(content);
    let value = decode(&mut reader)?;
    reader.finish("length of a section")?;
    Ok(value)
}

/// Writes the head and the sections of a snapshot.
pub(super) struct SectionWriter<'a> {
    pub out: &'a mut dyn Write,
    /// The number of bytes written.
    pub offset: u64,
}

impl SectionWriter<'_> {
    pub fn head(
        &mut self,
        version: u8,
        meta: SnapshotMeta,
        founding: Option<Founding>,
    ) -> io::Result<()> {
        let mut head = Vec::with_capacity(HEAD_LEN);
        head.put_slice(&MAGIC);
        head.put_u8(version);
        head.put_u32_le(GroupId::default().0);
        head.put_u64_le(meta.index);
        head.put_u64_le(meta.term);
        Founding::encode(founding, &mut head);
        head.put_u32_le(crc32fast::hash(&head));
        self.put(&head)
    }

    /// Writes a section and empties `content` for the next one.
    pub fn section(&mut self, kind: u8, content: &mut Vec<u8>) -> io::Result<()> {
        self.streamed_section(kind, |put| put(content))?;
        content.clear();
        content.shrink_to(BUFFER_LEN_KEPT);
        Ok(())
    }

    /// Writes a section whose content is in no buffer. `encode` runs twice, because the checksum
    /// stands before the content.
    pub fn streamed_section(
        &mut self,
        kind: u8,
        encode: impl Fn(&mut dyn FnMut(&[u8])),
    ) -> io::Result<()> {
        let mut len = 0;
        let mut checksum = crc32fast::Hasher::new();
        encode(&mut |piece| {
            len += piece.len();
            checksum.update(piece);
        });
        let len = u32::try_from(len).map_err(|_| {
            io::Error::other("a record of 4 GiB or more has no place in a snapshot")
        })?;
        let mut head = Vec::with_capacity(SECTION_HEAD_LEN);
        head.put_u8(kind);
        head.put_u32_le(len);
        head.put_u32_le(checksum.finalize());
        head.put_u32_le(crc32fast::hash(&head));
        self.put(&head)?;
        pieces::try_each(encode, |piece| self.put(piece))
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.offset += bytes.len() as u64;
        self.out.write_all(bytes)
    }
}

/// Reads the head and the sections of a snapshot.
pub(super) struct SectionReader<'a> {
    input: &'a mut dyn Read,
    /// The offset of the current section, or of the head.
    start: u64,
    /// The number of bytes read.
    pub end: u64,
    /// The current section's content, proved by its checksum. Of an overlong section of records it
    /// is one piece, and the proof comes with the last piece.
    pub content: Vec<u8>,
    /// The bytes of the section after `content`.
    unread_len: usize,
    /// The checksum of the section so far, and the one in its head.
    checksum: crc32fast::Hasher,
    expected_checksum: u32,
}

impl<'a> SectionReader<'a> {
    /// A reader of an input of which `offset` bytes have been read.
    pub fn new(input: &'a mut dyn Read, offset: u64) -> SectionReader<'a> {
        let (content, unread_len, checksum, expected_checksum) = Default::default();
        let start = offset;
        let end = offset;
        SectionReader { input, start, end, content, unread_len, checksum, expected_checksum }
    }

    pub fn head(&mut self) -> Result<(SnapshotMeta, Option<Founding>), SnapshotError> {
        let start: [u8; HEAD_START_LEN] = self.array()?;
        if start.starts_with(&Snapshot::MANIFEST_MAGIC) {
            return Err(self.corrupt("this is a manifest, which needs its whole data directory"));
        }
        if !start.starts_with(&MAGIC) {
            return Err(self.corrupt("this is no snapshot"));
        }
        let (format, group, meta) = self.sound(decode_whole(&start[MAGIC.len()..], |reader| {
            let format = reader.u8("version")?;
            let group = GroupId(reader.u32("group")?);
            let meta = SnapshotMeta { index: reader.u64("index")?, term: reader.u64("term")? };
            Ok((format, group, meta))
        }))?;
        // A newer format may have its checksum elsewhere, so its number counts before the checksum.
        if format > FORMAT_MAX {
            return Err(SnapshotError::NewerFormat(format));
        }
        let mut founding = [0; Founding::ENCODED_LEN];
        if format > FORMAT_WITHOUT_FOUNDING {
            founding = self.array()?;
        }
        let crc = u32::from_le_bytes(self.array::<CHECKSUM_LEN>()?);
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&start);
        if format > FORMAT_WITHOUT_FOUNDING {
            hasher.update(&founding);
        }
        if crc != hasher.finalize() {
            return Err(self.corrupt("checksum of the head"));
        }
        if format < FORMAT_WITHOUT_FOUNDING {
            return Err(SnapshotError::OlderFormat(format));
        }
        if group != GroupId::default() {
            return Err(self.corrupt("group"));
        }
        let founding = self.sound(decode_whole(&founding, Founding::decode))?;
        Ok((meta, founding))
    }

    /// Reads the next section into `content`; returns its kind.
    pub fn section(&mut self) -> Result<u8, SnapshotError> {
        self.start = self.end;
        let head: [u8; SECTION_HEAD_LEN] = self.array()?;
        let (kind, len, content_crc, head_crc) = self.sound(decode_whole(&head, |reader| {
            let kind = reader.u8("kind")?;
            let len = reader.u32("length")?;
            Ok((kind, len, reader.u32("checksum")?, reader.u32("checksum")?))
        }))?;
        // The length is proved before a buffer grows by it.
        if head_crc != crc32fast::hash(&head[..SECTION_HEAD_LEN - 4]) {
            return Err(self.corrupt("checksum of a section's head"));
        }
        self.unread_len = len as usize;
        self.expected_checksum = content_crc;
        self.checksum.reset();
        self.read_content(if kind == RECORDS { SECTION_LEN } else { usize::MAX })?;
        Ok(kind)
    }

    /// Appends the next piece of the sections of records. False once `section`, the kind of the
    /// current section, has become another one.
    pub fn next_records(
        &mut self,
        section: &mut u8,
        out: &mut Vec<u8>,
    ) -> Result<bool, SnapshotError> {
        while *section == RECORDS {
            if !self.content.is_empty() {
                out.append(&mut self.content);
                return Ok(true);
            }
            match self.unread_len {
                0 => *section = self.section()?,
                _ => self.read_content(SECTION_LEN)?,
            }
        }
        Ok(false)
    }

    fn read_content(&mut self, len_max: usize) -> Result<(), SnapshotError> {
        let len = self.unread_len.min(len_max);
        self.content.clear();
        self.content.shrink_to(BUFFER_LEN_KEPT);
        // At most this much in advance: a long buffer grows as its bytes arrive.
        self.content.reserve(len.min(BUFFER_LEN_KEPT));
        let read = (&mut *self.input).take(len as u64).read_to_end(&mut self.content)?;
        self.end += read as u64;
        if read < len {
            return Err(self.corrupt("cut off inside a section"));
        }
        self.unread_len -= len;
        self.checksum.update(&self.content);
        if self.unread_len == 0 && self.checksum.clone().finalize() != self.expected_checksum {
            return Err(self.corrupt("checksum of a section"));
        }
        Ok(())
    }

    /// Checks that the input ends here.
    pub fn finish(&mut self) -> Result<(), SnapshotError> {
        self.start = self.end;
        let mut more = Vec::new();
        match (&mut *self.input).take(1).read_to_end(&mut more)? {
            0 => Ok(()),
            _ => Err(self.corrupt("bytes after the end")),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let mut array = [0; N];
        self.input.read_exact(&mut array).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.corrupt("cut off"),
            _ => SnapshotError::Io(error),
        })?;
        self.end += N as u64;
        Ok(array)
    }

    pub fn corrupt(&self, what: &'static str) -> SnapshotError {
        SnapshotError::Corrupt { offset: self.start, what }
    }

    pub fn sound<T>(&self, decoded: Result<T, Malformed>) -> Result<T, SnapshotError> {
        decoded.map_err(|Malformed(what)| self.corrupt(what))
    }
}
