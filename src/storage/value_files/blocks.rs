//! What a node knows about its value files between two snapshots.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::codec::byte_form;
use crate::storage::files::StoredFile;
use crate::types::Record;
use crate::values::{BlockCell, BlockId, Content, PageSink};

/// The tags of parts.
pub const BYTES: u8 = 0;
pub const LEAF: u8 = 1;
pub const BRANCH: u8 = 2;

/// A reference to a block.
#[derive(Clone, Copy, Debug)]
pub struct Block {
    pub file: u32,
    pub offset: u32,
    pub len: u32,
    pub checksum: u32,
}

byte_form!(struct Block { file, offset, len, checksum });

/// The blocks that pages in memory remember. A page holds only the table's number and a position,
/// so a new table makes all pages forget their blocks, wherever a reader or a script keeps them.
///
/// If a branch has a block here, all pages below it have theirs here too.
#[derive(Debug)]
pub struct BlockTable {
    number: u32,
    blocks: Vec<Block>,
}

impl Default for BlockTable {
    fn default() -> BlockTable {
        // Relaxed: the numbers only have to differ. No table has that of a changed page, 0.
        static NEXT: AtomicU32 = AtomicU32::new(1);
        BlockTable { number: NEXT.fetch_add(1, Ordering::Relaxed), blocks: Vec::new() }
    }
}

impl BlockTable {
    /// The block of a page, unless the page has to be written.
    pub fn get(&self, cell: &BlockCell) -> Option<Block> {
        let BlockId(id) = cell.get();
        (id >> u32::BITS == u64::from(self.number)).then(|| self.blocks[id as u32 as usize])
    }

    pub fn add(&mut self, block: Block) -> BlockId {
        let position = u32::try_from(self.blocks.len()).expect("no memory holds 2^32 pages");
        self.blocks.push(block);
        BlockId((u64::from(self.number) << u32::BITS) | u64::from(position))
    }
}

/// The value files of the latest snapshot. The default has none, so all pages are written anew.
///
/// A page remembers one block, so only one of these at a time may be in use for a value.
#[derive(Debug, Default)]
pub struct ValueFiles {
    /// With their numbers, which ascend.
    pub(super) files: Vec<(u64, StoredFile)>,
    pub(super) table: BlockTable,
    /// No root in a key file is of a shorter value.
    pub(super) paged_len_min: Option<u64>,
    /// The size of the state at the latest snapshot.
    pub(super) data_bytes: u64,
    /// The next collection of garbage is due when this reaches the size of the state.
    pub(super) credit: u64,
}

impl ValueFiles {
    /// The files with their numbers, for the manifest.
    pub fn files(&self) -> &[(u64, StoredFile)] {
        &self.files
    }

    /// The length of a value's encoding, if the value belongs into value files.
    #[inline]
    pub(super) fn paged_len(&self, record: &Record) -> Option<u64> {
        if !record.is_large_object() && !record.is_chunked() {
            return None;
        }
        let len = record.object().map_or_else(|| record.value_weight(), |it| it.encoded_len());
        // A load would make a small collection flat, and that remembers no blocks.
        let stays_apart = || record.collection().is_none_or(|it| it.to_owned().is_large());
        (len as u64 >= self.paged_len_min? && stays_apart()).then_some(len as u64)
    }
}

/// The position of a block's file among files whose numbers ascend.
pub fn position_of(block: Block, files: &[(u64, StoredFile)]) -> Option<usize> {
    files.binary_search_by_key(&u64::from(block.file), |(number, _)| *number).ok()
}

/// Shows the parts of a value that belongs into value files.
pub fn show_pages(record: &Record, sink: &mut dyn PageSink) {
    match (record.object(), record.content()) {
        (Some(object), _) => object.show_pages(sink),
        (None, Some(Content::Chunked(chunks))) => chunks.show_pages(sink),
        (None, _) => unreachable!("a flat record has no pages"),
    }
}
