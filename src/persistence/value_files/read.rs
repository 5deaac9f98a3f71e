//! From a root or a stub to its record, or to the value's encoding. Both hold only the branches on
//! the way to the current block.

use std::sync::Arc;

use crc32fast::Hasher;
use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::{Record, UnixTime};
use nodesync_base::values::cold::{BlockRef, ValueFile};
use nodesync_base::values::{BlockId, Chunks, ColdPage, PageSource, Part, Summary};

use super::blocks::{BRANCH, BYTES, Block, BlockKind, BlockTable, INDEX, LEAF, PAGE};
use super::cache::{BlockCache, EXTENT_LEN_MAX};
use super::directory::Directory;
use super::state::ValueFiles;
use crate::files::{LoadError, StoredFile};
use crate::key_file::ApartBody;

/// More branches inside one another than the deepest JSON document has.
const DEPTH_MAX: usize = 1 << 10;

/// What a load does with the values that may stay on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadMode {
    /// It reads them into memory.
    Resident,
    /// It reads neither the value of a stub nor a page with a summary.
    AsStored,
    /// It also drops the pages that were written without tiering, once it has read them.
    Cold,
    /// It reads all blocks, but keeps no page of a collection that has a summary.
    Verify,
}

/// Reads the values in the value files of one snapshot.
pub struct ValueReader {
    cache: BlockCache,
    /// One for each file of the cache.
    handles: Vec<ValueFile>,
    mode: LoadMode,
    /// The blocks of the loaded values.
    table: BlockTable,
    /// The length of the shortest loaded value.
    len_min: Option<u64>,
    /// True if a value has got another form than the files have, because tiering was switched.
    pub has_converted: bool,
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
    Page(Block, Summary),
    Index,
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
            LEAF => Ok(StoredPart::Leaf(Block::of_short(ByteForm::take(reader)?))),
            BRANCH => Ok(StoredPart::Branch(Block::of_short(ByteForm::take(reader)?))),
            PAGE => Ok(StoredPart::Page(Block::take(reader)?, Summary::take(reader)?)),
            INDEX => Ok(StoredPart::Index),
            _ => Err(Malformed(FIELD)),
        }
    }
}

impl ValueStream {
    /// The next part. It goes into a branch, and out of it at its end.
    fn step(&mut self, cache: &mut BlockCache) -> Result<StoredPart, LoadError> {
        let may_descend = self.open.len() < DEPTH_MAX;
        let Some((parts, offset)) = self.open.last_mut().filter(|_| may_descend) else {
            return Err(cache.corrupt("branches of a large value"));
        };
        let mut reader = Reader::new(&parts[*offset..]);
        let part = StoredPart::take(&mut reader).map_err(|it| cache.corrupt(it.0))?;
        *offset = parts.len() - reader.rest().len();
        match part {
            StoredPart::Branch(block) => self.open.push((cache.block(block)?, 0)),
            StoredPart::End => _ = self.open.pop(),
            _ => {}
        }
        Ok(part)
    }
}

impl ValueReader {
    /// A reader of the [files](ValueFiles::files) that a manifest lists.
    pub fn new(directory: &Directory, files: &[(u64, StoredFile)], mode: LoadMode) -> ValueReader {
        let handles = files.iter().map(|it| directory.add_listed(it.0 as u32, &it.1)).collect();
        let cache = BlockCache::new(Arc::clone(&directory.source), files.to_vec());
        let (table, len_min, has_converted) = Default::default();
        ValueReader { cache, handles, mode, table, len_min, has_converted }
    }

    fn reference(&self, block: Block) -> Result<BlockRef, LoadError> {
        let file = self.handles[self.cache.locate(block)?].clone();
        Ok(BlockRef { file, address: block.address })
    }

    fn stub(&self, key: &[u8], body: ApartBody<'_>) -> Result<(Record, Block), LoadError> {
        let corrupt = |Malformed(what)| self.cache.corrupt(what);
        let mut reader = Reader::new(body.rest);
        let block = Block::take(&mut reader).map_err(corrupt)?;
        let place = self.reference(block)?;
        let stub = Record::decode_stub(body.version, key, body.code, place, &mut reader);
        Ok((stub.map_err(corrupt)?, block))
    }

    /// Builds the record of a stub in a key file.
    pub fn load_stub(&mut self, key: &[u8], body: ApartBody<'_>) -> Result<Record, LoadError> {
        let (stub, block) = self.stub(key, body)?;
        if matches!(self.mode, LoadMode::AsStored | LoadMode::Cold) {
            return Ok(stub);
        }
        self.has_converted = true;
        let (bytes, expiry) = (self.cache.block(block)?, stub.deadline());
        let record = Record::object_type_of(body.code).and_then(|object_type| match object_type {
            Some(of) => Ok(Record::of_object(body.version, key, of.decode(&bytes)?, expiry)),
            None => Ok(Record::expiring(body.version, key, Some(&bytes[..]), expiry)),
        });
        record.map_err(|it| self.cache.corrupt(it.0))
    }

    /// Begins to read the value of a stub in a key file.
    pub fn open_stub(&self, key: &[u8], body: ApartBody<'_>) -> Result<ValueStream, LoadError> {
        let (stub, block) = self.stub(key, body)?;
        let (len, leaf) = (block.address.plain_len.into(), Some((block, 0, Hasher::new())));
        Ok(ValueStream { len, expiry: stub.deadline(), open: Vec::new(), leaf, streamed: 0 })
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
        let has_ended = stream.open.is_empty() && stream.leaf.is_none();
        let compressed = stream.leaf.take_if(|(it, ..)| it.address.len != it.address.plain_len);
        if let Some((block, ..)) = compressed {
            out.append(&mut self.cache.block(block)?);
        } else if let Some((block, done, mut hasher)) = stream.leaf.take() {
            let end = (done + EXTENT_LEN_MAX).min(block.address.len as usize);
            self.cache.append(block, done..end, out)?;
            hasher.update(&out[start..]);
            if end < block.address.len as usize {
                stream.leaf = Some((block, end, hasher));
            } else if hasher.finalize() != block.address.checksum {
                return Err(self.cache.corrupt("checksum of a block"));
            }
        } else if !has_ended {
            match stream.step(&mut self.cache)? {
                StoredPart::Bytes(bytes) => out.extend_from_slice(&bytes),
                StoredPart::Leaf(block) | StoredPart::Page(block, _) => {
                    stream.leaf = Some((block, 0, Hasher::new()));
                }
                StoredPart::Index => stream.open.clear(),
                StoredPart::Branch(_) | StoredPart::End => {}
            }
        }
        stream.streamed += (out.len() - start) as u64;
        if stream.streamed > stream.len || (has_ended && stream.streamed < stream.len) {
            return Err(self.cache.corrupt("length of a large value"));
        }
        Ok(!has_ended)
    }

    /// Builds a record from the newest root of its key.
    pub fn load(&mut self, key: &[u8], body: ApartBody<'_>) -> Result<Record, LoadError> {
        let stream = self.open(body.rest)?;
        self.len_min = Some(stream.len.min(self.len_min.unwrap_or(u64::MAX)));
        let mut loader = Loader { reader: self, stream, error: None };
        let record = loader.record(key, body);
        let error = loader.error.take();
        record.map_err(|it| error.unwrap_or_else(|| self.cache.corrupt(it.0)))
    }

    /// What the next snapshot goes on with, once all values have been loaded.
    pub fn into_files(self, data_bytes: u64) -> ValueFiles {
        let is_tiered = self.mode == LoadMode::Cold;
        ValueFiles {
            files: self.cache.files,
            table: self.table,
            paged_len_min: self.len_min.filter(|_| !is_tiered),
            data_bytes_peak: data_bytes,
            // A collection is due at once, or a node that restarts often would never make one.
            credit: u64::MAX,
            is_tiered,
            ..ValueFiles::default()
        }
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
    fn record(&mut self, key: &[u8], body: ApartBody<'_>) -> Result<Record, Malformed> {
        let ApartBody { code, version, .. } = body;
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
            StoredPart::Leaf(it) => Part::Leaf(table.add(it, BlockKind::Leaf), cache.block(it)?),
            StoredPart::Branch(block) => Part::Branch(table.add(block, BlockKind::Branch)),
            StoredPart::Page(block, summary) => self.read_page(block, summary)?,
            StoredPart::Index => return Err(cache.corrupt("index of a large value")),
            StoredPart::End => Part::End,
        })
    }

    fn read_page(&mut self, block: Block, summary: Summary) -> Result<Part, LoadError> {
        let reader = &mut *self.reader;
        match reader.mode {
            LoadMode::Resident => {
                reader.has_converted = true;
                let id = reader.table.add(block, BlockKind::Page(summary.digest));
                return Ok(Part::Page(id, summary, reader.cache.block(block)?));
            }
            LoadMode::Verify => drop(reader.cache.block(block)?),
            LoadMode::AsStored | LoadMode::Cold => reader.cache.is_sparse = true,
        }
        Ok(Part::Cold(ColdPage::new(summary, reader.reference(block)?)))
    }
}

impl PageSource for Loader<'_> {
    fn next_part(&mut self) -> Result<Part, Malformed> {
        self.read_part().map_err(|error| {
            self.error = Some(error);
            Malformed("block of a large value")
        })
    }

    fn take_index(&mut self) -> bool {
        let Some((parts, offset)) = self.stream.open.last_mut() else { return false };
        let is_next = parts.get(*offset) == Some(&INDEX);
        // A stored index would load each long member a second time, and a new one shares it. The
        // index ends its root.
        if is_next && self.reader.mode == LoadMode::Resident {
            (*offset, self.reader.has_converted) = (parts.len(), true);
            return false;
        }
        *offset += usize::from(is_next);
        is_next
    }

    fn block_to_demote(&mut self, leaf: BlockId) -> Option<BlockRef> {
        let reader = &mut *self.reader;
        let (block, _) = reader.table.find(leaf).filter(|_| reader.mode == LoadMode::Cold)?;
        reader.has_converted = true;
        reader.reference(block).ok()
    }
}
