//! References to blocks, and the table from a page in memory to its block.

use std::sync::atomic::{AtomicU32, Ordering};

use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::Record;
use nodesync_base::values::cold::{Address, BlockRef};
use nodesync_base::values::{BlockCell, BlockId, Content, PageSink};

use crate::files::StoredFile;

/// The tags of parts.
pub const BYTES: u8 = 0;
pub const LEAF: u8 = 1;
pub const BRANCH: u8 = 2;
pub const PAGE: u8 = 3;
pub const INDEX: u8 = 4;

/// A reference to a block, as files hold it. It does not keep its file.
#[derive(Clone, Copy, Debug)]
pub struct Block {
    pub file: u32,
    pub address: Address,
}

/// A reference to an uncompressed block: file and offset, length and checksum.
pub type ShortBlock = ((u32, u32), (u32, u32));

impl Block {
    pub fn of(block: &BlockRef) -> Block {
        Block { file: block.file.number(), address: block.address }
    }

    pub fn of_short(((file, offset), (len, checksum)): ShortBlock) -> Block {
        Block { file, address: Address { offset, len, plain_len: len, checksum } }
    }

    pub fn short(self) -> ShortBlock {
        ((self.file, self.address.offset), (self.address.len, self.address.checksum))
    }
}

impl ByteForm for Block {
    fn put(&self, out: &mut Vec<u8>) {
        (self.short(), self.address.plain_len).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Block, Malformed> {
        let mut block = Block::of_short(ByteForm::take(reader)?);
        block.address.plain_len = u32::take(reader)?;
        Ok(block)
    }
}

/// What a block of a large value holds.
#[derive(Clone, Copy, Debug)]
pub enum BlockKind {
    Leaf,
    Branch,
    /// A page that may leave the memory, with the digest of its summary.
    Page(u64),
}

/// The low bits of a [`BlockId`] have the tag of its part.
const TAG_BITS: u32 = 2;

/// The blocks that pages in memory remember. A page holds only the table's number and a position,
/// so a new table makes all pages forget their blocks, wherever a reader or a script keeps them.
///
/// If a branch has a block here, the snapshot has the files of all blocks below it.
#[derive(Clone, Debug)]
pub struct BlockTable {
    number: u32,
    blocks: Vec<ShortBlock>,
    /// Only tiering needs these longer entries.
    pages: Vec<(Block, u64)>,
}

impl Default for BlockTable {
    fn default() -> BlockTable {
        // Relaxed: the numbers only have to differ. No table has that of a changed page, 0.
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        BlockTable { number, blocks: Vec::new(), pages: Vec::new() }
    }
}

impl BlockTable {
    /// The block of a page, unless the page has to be written.
    pub fn get(&self, cell: &BlockCell) -> Option<(Block, BlockKind)> {
        self.find(cell.get())
    }

    pub fn find(&self, BlockId(id): BlockId) -> Option<(Block, BlockKind)> {
        if id >> u32::BITS != u64::from(self.number) {
            return None;
        }
        // A copy of a table lacks the blocks that were added since.
        let at = (id as u32 >> TAG_BITS) as usize;
        match id as u8 % (1 << TAG_BITS) {
            PAGE => self.pages.get(at).map(|(block, digest)| (*block, BlockKind::Page(*digest))),
            LEAF => Some((Block::of_short(*self.blocks.get(at)?), BlockKind::Leaf)),
            _ => Some((Block::of_short(*self.blocks.get(at)?), BlockKind::Branch)),
        }
    }

    pub fn add(&mut self, block: Block, kind: BlockKind) -> BlockId {
        let (count, tag) = if let BlockKind::Page(digest) = kind {
            self.pages.push((block, digest));
            (self.pages.len(), PAGE)
        } else {
            self.blocks.push(block.short());
            (self.blocks.len(), if matches!(kind, BlockKind::Leaf) { LEAF } else { BRANCH })
        };
        let place = u32::try_from((count - 1) << TAG_BITS).expect("no memory holds 2^30 pages");
        BlockId((u64::from(self.number) << u32::BITS) | u64::from(place) | u64::from(tag))
    }
}

/// The position of a file among files whose numbers ascend.
pub fn position_of(file: u32, files: &[(u64, StoredFile)]) -> Option<usize> {
    files.binary_search_by_key(&u64::from(file), |(number, _)| *number).ok()
}

/// Shows the parts of a value that is stored page by page.
pub fn show_pages(record: &Record, sink: &mut dyn PageSink) {
    match (record.object(), record.content()) {
        (Some(object), _) => object.show_pages(sink),
        (None, Some(Content::Chunked(chunks))) => chunks.show_pages(sink),
        (None, _) => unreachable!("a flat record has no pages"),
    }
}
