//! Reads blocks through a few cached extents of each file.
//!
//! The pages of a value lie in the files of many snapshots. But each snapshot has written its pages
//! in the order in which a load asks for them, so each file is read about once, from front to back.

use std::ops::Range;
use std::sync::Arc;

use super::blocks::{Block, position_of};
use super::compression::decode;
use crate::files::{FileSource, LoadError, StoredFile, read_exact};

/// The bounds for the bytes of one read.
pub const EXTENT_LEN_MAX: usize = 128 << 10;
const EXTENT_LEN_MIN: usize = 4 << 10;

/// The extents get shorter if those of all files would take more memory than this.
const CACHE_BYTES_MAX: usize = 16 << 20;

/// The extents of one file. A branch is read before its children, and lies after them.
const EXTENTS_MAX: usize = 4;

/// The value files of a snapshot, for reading.
pub struct BlockCache {
    source: Arc<dyn FileSource>,
    pub files: Vec<(u64, StoredFile)>,
    /// For each file its extents with their offsets, the most recently used one last.
    extents: Vec<Vec<(usize, Vec<u8>)>>,
    extent_len: usize,
    /// True if most blocks are skipped, so that extents would be read in vain.
    pub is_sparse: bool,
    /// The position of the latest block's file, and the block's offset.
    latest: Option<(usize, u32)>,
}

impl BlockCache {
    pub fn new(source: Arc<dyn FileSource>, files: Vec<(u64, StoredFile)>) -> BlockCache {
        let share = CACHE_BYTES_MAX / EXTENTS_MAX / files.len().max(1);
        let extent_len = share.clamp(EXTENT_LEN_MIN, EXTENT_LEN_MAX);
        let extents = vec![Vec::new(); files.len()];
        BlockCache { source, files, extents, extent_len, is_sparse: false, latest: None }
    }

    /// An error at the latest block.
    pub fn corrupt(&self, what: &'static str) -> LoadError {
        match self.latest {
            Some((at, offset)) => LoadError::corrupt(&self.files[at].1.name, offset.into(), what),
            None => LoadError::corrupt("the key files", 0, what),
        }
    }

    /// Reads a block, checks it, and returns its content.
    pub fn block(&mut self, block: Block) -> Result<Vec<u8>, LoadError> {
        let mut bytes = Vec::new();
        self.append(block, 0..block.address.len as usize, &mut bytes)?;
        Ok(decode(block.address, bytes.into()).map_err(|what| self.corrupt(what))?.into_owned())
    }

    /// The position of the file that holds a block.
    pub fn locate(&self, block: Block) -> Result<usize, LoadError> {
        let end = u64::from(block.address.offset) + u64::from(block.address.len);
        let at = position_of(block.file, &self.files).filter(|at| end <= self.files[*at].1.len);
        at.ok_or_else(|| self.corrupt("reference to a block outside of the value files"))
    }

    /// Appends a range of a block's bytes, unchecked.
    pub fn append(
        &mut self,
        block: Block,
        range: Range<usize>,
        out: &mut Vec<u8>,
    ) -> Result<(), LoadError> {
        let (at, extent_len) = (self.locate(block)?, self.extent_len);
        self.latest = Some((at, block.address.offset));
        let mut next = block.address.offset as usize + range.start;
        if self.is_sparse || range.len() >= extent_len {
            let (name, start) = (&self.files[at].1.name, out.len());
            out.resize(start + range.len(), 0);
            return read_exact(&*self.source, name, next as u64, &mut out[start..]);
        }
        out.reserve(range.len());
        let end = next + range.len();
        while next < end {
            let bytes = &self.extent(at, next - next % extent_len)?[next % extent_len..];
            let len = bytes.len().min(end - next);
            out.extend_from_slice(&bytes[..len]);
            next += len;
        }
        Ok(())
    }

    /// The extent from `start` on, of the file at this position.
    fn extent(&mut self, at: usize, start: usize) -> Result<&[u8], LoadError> {
        let (file, extents) = (&self.files[at].1, &mut self.extents[at]);
        let bytes = if let Some(found) = extents.iter().rposition(|it| it.0 == start) {
            extents.remove(found).1
        } else {
            let is_full = extents.len() == EXTENTS_MAX;
            let mut bytes = if is_full { extents.remove(0).1 } else { Vec::new() };
            bytes.resize(self.extent_len.min(file.len as usize - start), 0);
            read_exact(&*self.source, &file.name, start as u64, &mut bytes)?;
            bytes
        };
        extents.push((start, bytes));
        Ok(&extents[extents.len() - 1].1)
    }
}
