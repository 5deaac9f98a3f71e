//! Reads blocks through a few cached extents of each file.
//!
//! The pages of a value lie in the files of many snapshots. But each snapshot has written its pages
//! in the order in which a load asks for them, so each file is read about once, from front to back.

use std::ops::Range;
use std::sync::Arc;

use super::blocks::{Block, position_of};
use crate::storage::files::{FileSource, LoadError, StoredFile, read_exact};

/// The bytes of one read.
pub const EXTENT_LEN: usize = 128 << 10;

/// The extents of one file. A branch is read before its children, and lies after them.
const EXTENTS_MAX: usize = 4;

/// The value files of a snapshot, for reading.
pub struct BlockCache {
    source: Arc<dyn FileSource>,
    pub files: Vec<(u64, StoredFile)>,
    /// For each file its extents with their offsets, the most recently used one last.
    extents: Vec<Vec<(usize, Vec<u8>)>>,
    /// The position of the latest block's file, and the block's offset.
    latest: Option<(usize, u32)>,
}

impl BlockCache {
    pub fn new(source: Arc<dyn FileSource>, files: Vec<(u64, StoredFile)>) -> BlockCache {
        BlockCache { source, extents: vec![Vec::new(); files.len()], files, latest: None }
    }

    /// An error at the latest block.
    pub fn corrupt(&self, what: &'static str) -> LoadError {
        match self.latest {
            Some((at, offset)) => LoadError::corrupt(&self.files[at].1.name, offset.into(), what),
            None => LoadError::corrupt("the key files", 0, what),
        }
    }

    /// Reads a block, and checks it.
    pub fn block(&mut self, block: Block) -> Result<Vec<u8>, LoadError> {
        let mut bytes = Vec::new();
        self.append(block, 0..block.len as usize, &mut bytes)?;
        self.check(block, crc32fast::hash(&bytes)).map(|()| bytes)
    }

    /// Compares the checksum of the latest block with that in its reference.
    pub fn check(&self, block: Block, checksum: u32) -> Result<(), LoadError> {
        if checksum == block.checksum { Ok(()) } else { Err(self.corrupt("checksum of a block")) }
    }

    /// Appends a range of a block's bytes, unchecked.
    pub fn append(
        &mut self,
        block: Block,
        range: Range<usize>,
        out: &mut Vec<u8>,
    ) -> Result<(), LoadError> {
        let block_end = u64::from(block.offset) + u64::from(block.len);
        let at = position_of(block, &self.files).filter(|at| block_end <= self.files[*at].1.len);
        let at =
            at.ok_or_else(|| self.corrupt("reference to a block outside of the value files"))?;
        self.latest = Some((at, block.offset));
        out.reserve(range.len());
        let mut next = block.offset as usize + range.start;
        let end = next + range.len();
        while next < end {
            let bytes = &self.extent(at, next - next % EXTENT_LEN)?[next % EXTENT_LEN..];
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
            bytes.resize(EXTENT_LEN.min(file.len as usize - start), 0);
            read_exact(&*self.source, &file.name, start as u64, &mut bytes)?;
            bytes
        };
        extents.push((start, bytes));
        Ok(&extents[extents.len() - 1].1)
    }
}
