//! Gives each block of a snapshot a place in one of that snapshot's files.

use std::io::{self, BufWriter, ErrorKind, IntoInnerError};
use std::sync::Arc;

use nodesync_base::values::cold::BlockRef;
use nodesync_raft::wal::VALUE_FILE;

use super::blocks::{Block, position_of};
use super::cache::BlockCache;
use super::compression::{BlockContent, BlockEncoder, WRITE_LEN};
use super::directory::KnownFile;
use super::garbage::{CREDIT_PER_BYTE, Context};
use super::state::ValueFiles;
use crate::files::{FileSink, NewFile, StoredFile};

/// The value files of a snapshot that is being written.
pub struct BlockOutput<'a> {
    pub values: ValueFiles,
    context: Context<'a>,
    sink: &'a dyn FileSink,
    file: Option<(KnownFile, BufWriter<Box<dyn NewFile + 'a>>)>,
    encoder: BlockEncoder,
    /// Reads the files that the snapshot gives up.
    old_files: BlockCache,
}

impl<'a> BlockOutput<'a> {
    pub(crate) fn new(
        values: ValueFiles,
        sink: &'a dyn FileSink,
        context: Context<'a>,
    ) -> BlockOutput<'a> {
        let stored = |number: u32| context.directory.get(number)?.state.lock().stored();
        let old = values.given_up.iter().filter_map(|it| Some((u64::from(*it), stored(*it)?)));
        let old_files = BlockCache::new(Arc::clone(&context.directory.source), old.collect());
        let encoder = BlockEncoder::default();
        BlockOutput { values, context, sink, file: None, encoder, old_files }
    }

    /// Writes a block. It can be read after [`BlockOutput::end_file`].
    pub fn append(&mut self, content: BlockContent<'_>) -> io::Result<BlockRef> {
        if self.encoder.plain_bytes >= self.context.value_file_bytes {
            self.end_file()?;
        }
        let (known, file) = match &mut self.file {
            Some(open) => open,
            none => {
                let file = BufWriter::with_capacity(WRITE_LEN, self.sink.create()?);
                none.insert((self.context.directory.add_new(), file))
            }
        };
        Ok(BlockRef { address: self.encoder.append(content, file)?, file: known.handle.clone() })
    }

    /// Makes the current file durable.
    pub fn end_file(&mut self) -> io::Result<()> {
        let Some((known, file)) = self.file.take() else { return Ok(()) };
        let stored = file.into_inner().map_err(IntoInnerError::into_error)?.finish(VALUE_FILE)?;
        known.state.lock().finish(&stored);
        let plain_bytes = std::mem::take(&mut self.encoder).plain_bytes;
        self.list(known.handle.number(), stored, plain_bytes);
        Ok(())
    }

    fn list(&mut self, number: u32, file: StoredFile, new_bytes: u64) {
        let ValueFiles { files, credit, .. } = &mut self.values;
        if let Err(at) = files.binary_search_by_key(&u64::from(number), |(number, _)| *number) {
            files.insert(at, (number.into(), file));
            *credit = credit.saturating_add(new_bytes * CREDIT_PER_BYTE);
        }
    }

    /// The file of a block, unless it lies in another directory.
    fn file_of(&self, block: &BlockRef) -> Option<KnownFile> {
        self.context.directory.get(block.file.number()).filter(|it| it.handle == block.file)
    }

    /// Makes the file of an existing block one of the snapshot's. False if the block must move.
    pub fn keep(&mut self, block: &BlockRef) -> bool {
        let number = block.file.number();
        self.values.is_tiered = true;
        let is_leaving = self.values.given_up.binary_search(&number).is_ok();
        let Some(known) = self.file_of(block).filter(|_| !is_leaving) else { return false };
        if position_of(number, &self.values.files).is_some() {
            return true;
        }
        // The value was spilled, or this snapshot builds on no earlier one.
        let state = known.state.lock();
        let Some(file) = state.stored().filter(|_| !state.is_given_up) else { return false };
        let len = file.len;
        self.list(number, file, len);
        // Nobody has counted the garbage in this file.
        self.values.has_work_left = true;
        true
    }

    /// Copies a cold block. An unreadable block keeps its place and its file until its key is
    /// healed or deleted, because the log could never be compacted without snapshots.
    pub fn copy(&mut self, block: &BlockRef) -> io::Result<BlockRef> {
        let known = self.file_of(block);
        // The blocks of a file come in their order, so long reads serve many of them.
        let cached = known.as_ref().and_then(|_| self.old_files.block(Block::of(block)).ok());
        let failure = match cached.map_or_else(|| block.read(), Ok) {
            Ok(content) => return self.append(BlockContent::Bytes(&content)),
            Err(failure) => failure,
        };
        let Some(file) = known.and_then(|known| known.state.lock().stored()) else {
            return Err(io::Error::new(ErrorKind::InvalidData, failure));
        };
        self.list(failure.file, file, 0);
        // Its other blocks still move.
        if let Err(at) = self.values.given_up.binary_search(&failure.file) {
            self.values.given_up.insert(at, failure.file);
        }
        Ok(block.clone())
    }
}
