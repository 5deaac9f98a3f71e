//! From a root to its value, or to the value's encoding. Both hold only the branches on the way to
//! the current block.

use std::sync::Arc;

use crc32fast::Hasher;

use super::blocks::{BRANCH, BYTES, Block, BlockTable, LEAF, ValueFiles};
use super::cache::{BlockCache, EXTENT_LEN};
use crate::codec::{ByteForm, Malformed, Reader};
use crate::storage::files::{FileSource, LoadError, StoredFile};
use crate::types::{Record, UnixTime, Version};
use crate::values::{Chunks, PageSource, Part};

/// More branches inside one another than the deepest JSON document has.
const DEPTH_MAX: usize = 1 << 10;

/// Reads the large values of one snapshot.
pub struct ValueReader {
    cache: BlockCache,
    /// The blocks of the loaded values.
    table: BlockTable,
    /// The length of the shortest loaded value.
    len_min: Option<u64>,
}

/// A value that is being read.
pub struct ValueStream {
    /// The length of its encoding.
    pub len: u64,
    /// The expiry of its key.
    pub expiry: Option<UnixTime>,
    /// The parts of the root and of each open branch, and the offset of the next one.
    open: Vec<(Vec<u8>, usize)>,
    /// A leaf of which only this many bytes have been streamed, and their checksum.
    leaf: Option<(Block, usize, Hasher)>,
    streamed: u64,
}

/// A part whose leaf is still on disk.
enum StoredPart {
    Bytes(Vec<u8>),
    Leaf(Block),
    Branch(Block),
    End,
}

impl StoredPart {
    fn take(reader: &mut Reader<'_>) -> Result<StoredPart, Malformed> {
        const FIELD: &str = "part of a large value";
        if reader.is_empty() {
            return Ok(StoredPart::End);
        }
        match reader.u8(FIELD)? {
            BYTES => Ok(StoredPart::Bytes(reader.bytes(FIELD)?.to_vec())),
            LEAF => Block::take(reader).map(StoredPart::Leaf),
            BRANCH => Block::take(reader).map(StoredPart::Branch),
            _ => Err(Malformed(FIELD)),
        }
    }
}

impl ValueStream {
    /// The next part. It goes into a branch, and out of it at its end.
    fn step(&mut self, cache: &mut BlockCache) -> Result<StoredPart, LoadError> {
        let has_room = self.open.len() < DEPTH_MAX;
        let Some((parts, offset)) = self.open.last_mut().filter(|_| has_room) else {
            return Err(cache.corrupt("branches of a large value"));
        };
        let mut reader = Reader::new(&parts[*offset..]);
        let part = StoredPart::take(&mut reader).map_err(|it| cache.corrupt(it.0))?;
        *offset = parts.len() - reader.rest().len();
        match part {
            StoredPart::Branch(block) => self.open.push((cache.block(block)?, 0)),
            StoredPart::End => _ = self.open.pop(),
            StoredPart::Bytes(_) | StoredPart::Leaf(_) => {}
        }
        Ok(part)
    }
}

impl ValueReader {
    /// A reader of the [files](ValueFiles::files) that a manifest lists.
    pub fn new(source: Arc<dyn FileSource>, files: Vec<(u64, StoredFile)>) -> ValueReader {
        let cache = BlockCache::new(source, files);
        ValueReader { cache, table: BlockTable::default(), len_min: None }
    }

    /// Begins to read the value with this root. It must be the newest root of its key: an older one
    /// may lead into files that are gone.
    pub fn open(&self, root: &[u8]) -> Result<ValueStream, LoadError> {
        let mut reader = Reader::new(root);
        let head = <(u64, Option<u64>)>::take(&mut reader);
        let (len, expiry) = head.map_err(|_| self.cache.corrupt("root of a large value"))?;
        let open = vec![(reader.rest().to_vec(), 0)];
        Ok(ValueStream { len, expiry: expiry.map(UnixTime), open, leaf: None, streamed: 0 })
    }

    /// Appends the next piece of the encoding, which may be empty. False after the last one. Damage
    /// in a long leaf shows only at its last piece.
    pub fn next(&mut self, stream: &mut ValueStream, out: &mut Vec<u8>) -> Result<bool, LoadError> {
        let start = out.len();
        let has_ended = stream.open.is_empty();
        if let Some((block, done, mut hasher)) = stream.leaf.take() {
            let end = (done + EXTENT_LEN).min(block.len as usize);
            self.cache.append(block, done..end, out)?;
            hasher.update(&out[start..]);
            if end < block.len as usize {
                stream.leaf = Some((block, end, hasher));
            } else {
                self.cache.check(block, hasher.finalize())?;
            }
        } else if !has_ended {
            match stream.step(&mut self.cache)? {
                StoredPart::Bytes(bytes) => out.extend_from_slice(&bytes),
                StoredPart::Leaf(block) => stream.leaf = Some((block, 0, Hasher::new())),
                StoredPart::Branch(_) | StoredPart::End => {}
            }
        }
        stream.streamed += (out.len() - start) as u64;
        if stream.streamed > stream.len || (has_ended && stream.streamed < stream.len) {
            return Err(self.cache.corrupt("length of a large value"));
        }
        Ok(!has_ended)
    }

    /// Builds the record with this [code](Record::code) from the newest root of its key.
    pub fn load(
        &mut self,
        version: Version,
        key: &[u8],
        code: u8,
        root: &[u8],
    ) -> Result<Record, LoadError> {
        let stream = self.open(root)?;
        self.len_min = Some(stream.len.min(self.len_min.unwrap_or(u64::MAX)));
        let mut loader = Loader { reader: self, stream, error: None };
        let record = loader.record(version, key, code);
        let error = loader.error.take();
        record.map_err(|it| error.unwrap_or_else(|| self.cache.corrupt(it.0)))
    }

    /// What the next snapshot goes on with, once all values have been loaded.
    pub fn into_files(self) -> ValueFiles {
        let (files, table) = (self.cache.files, self.table);
        // A collection is due at once, or a node that restarts often would never make one.
        ValueFiles { files, table, paged_len_min: self.len_min, data_bytes: 0, credit: u64::MAX }
    }
}

/// Gives a value its parts.
struct Loader<'a> {
    reader: &'a mut ValueReader,
    stream: ValueStream,
    /// The cause of the error that the value has got.
    error: Option<LoadError>,
}

impl Loader<'_> {
    fn record(&mut self, version: Version, key: &[u8], code: u8) -> Result<Record, Malformed> {
        let (len, expiry) = (self.stream.len as usize, self.stream.expiry);
        let record = match Record::object_type_of(code)? {
            Some(of) => Record::of_object(version, key, of.load_pages(self)?, expiry),
            None => Record::chunked(version, key, Chunks::load_pages(self, len)?, expiry),
        };
        self.leave().map(|()| record)
    }

    fn read_part(&mut self) -> Result<Part, LoadError> {
        let ValueReader { cache, table, .. } = &mut *self.reader;
        Ok(match self.stream.step(cache)? {
            StoredPart::Bytes(bytes) => Part::Bytes(bytes),
            StoredPart::Leaf(block) => Part::Leaf(table.add(block), cache.block(block)?),
            StoredPart::Branch(block) => Part::Branch(table.add(block)),
            StoredPart::End => Part::End,
        })
    }
}

impl PageSource for Loader<'_> {
    fn next_part(&mut self) -> Result<Part, Malformed> {
        self.read_part().map_err(|error| {
            self.error = Some(error);
            Malformed("block of a large value")
        })
    }
}
