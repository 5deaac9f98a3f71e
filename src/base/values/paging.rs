//! Large values page by page, for snapshots that write only what has changed.
//!
//! A value shows itself to a [`PageSink`] as a tree of *parts*: plain bytes, leaves, and branches
//! that have parts in turn. All bytes and leaves in their order are the value's usual encoding, so
//! that can be streamed from the disk without knowing the type.
//!
//! Each leaf and branch is [`Tracked`]: it remembers the block that holds it on disk, until it is
//! changed. A change passes all branches above its leaf, so a snapshot skips a remembered branch.
//!
//! With tiering, a page of a collection is stored with its [`Summary`] in the branch above it. It
//! can then leave the memory, and a start does not read it. Its block holds a part of the encoding,
//! like that of a leaf.

use std::borrow::Cow;
use std::mem;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};

use triomphe::Arc;

use super::cold::BlockRef;
use super::cold_page::{ColdPage, Summary};
use super::path_copy::{PathCopy, Relocatable};
use super::relocation::{Allocation, Relocation};
use crate::codec::Malformed;

/// The error for parts that no value of the type has.
pub const BAD_PARTS: Malformed = Malformed("pages of a value");

/// The storage's name of a block. The default names none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockId(pub u64);

/// Where a leaf or a branch remembers its block.
///
/// Only one snapshot at a time sets it, while it shares the page. The writer clears it only when
/// nobody shares the page. `set` releases and `get` acquires, so that a demotion which sees the new
/// block of a branch sees those of its children too.
#[derive(Debug, Default)]
pub struct BlockCell(AtomicU64);

impl BlockCell {
    /// The remembered block.
    pub fn get(&self) -> BlockId {
        BlockId(self.0.load(Ordering::Acquire))
    }

    /// Remembers a block.
    pub fn set(&self, block: BlockId) {
        self.0.store(block.0, Ordering::Release);
    }
}

/// A page is copied only to be changed, so the copy has no block.
impl Clone for BlockCell {
    fn clone(&self) -> BlockCell {
        BlockCell::default()
    }
}

/// A leaf or a branch that versions share. The only way to change it makes it forget its block.
#[derive(Clone, Debug)]
pub struct Tracked<T>(Arc<(BlockCell, T)>);

impl<T: Clone> Tracked<T> {
    /// New content, which is not on disk.
    #[inline]
    pub fn new(content: T) -> Tracked<T> {
        Tracked::loaded(BlockId::default(), content)
    }

    /// The content of this block.
    #[inline]
    pub fn loaded(block: BlockId, content: T) -> Tracked<T> {
        Tracked(Arc::new((BlockCell(AtomicU64::new(block.0)), content)))
    }

    /// The content, to change it. It is copied first if another version shares it.
    #[inline]
    pub fn make_mut(this: &mut Tracked<T>) -> &mut T {
        let (cell, content) = Arc::make_mut(&mut this.0);
        *cell = BlockCell::default();
        content
    }

    /// The content, unless another version shares it. It keeps its block, so the caller may change
    /// only addresses.
    pub(super) fn unshared(this: &mut Tracked<T>) -> Option<&mut T> {
        Arc::get_mut(&mut this.0).map(|(_, content)| content)
    }

    /// Shows its own allocation, and returns the [unshared](Tracked::unshared) content.
    pub(super) fn relocate<'t>(
        this: &'t mut Tracked<T>,
        relocation: &mut Relocation<'_>,
    ) -> Option<&'t mut T>
    where
        T: Default,
    {
        // Not a clone, which would forget the block.
        relocation.arc(&mut this.0, |both| Arc::new(mem::take(both))).map(|(_, content)| content)
    }

    /// Its own allocation.
    pub(super) fn allocation(this: &Tracked<T>) -> Allocation {
        Allocation::of_arc(&this.0)
    }

    /// The number of its owners.
    #[inline]
    pub fn strong_count(this: &Tracked<T>) -> usize {
        Arc::strong_count(&this.0)
    }

    /// Where it remembers its block.
    pub fn cell(&self) -> &BlockCell {
        &self.0.0
    }

    /// True if both are the same memory.
    pub fn ptr_eq(this: &Tracked<T>, other: &Tracked<T>) -> bool {
        Arc::ptr_eq(&this.0, &other.0)
    }
}

impl<T: Relocatable> Relocatable for Tracked<T> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        let with_block = |content| Tracked::loaded(self.cell().get(), content);
        walk.pointer(self, &**self, Tracked::allocation, with_block)
    }
}

impl<T> Deref for Tracked<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        &self.0.1
    }
}

/// Sees the parts of a value in order.
pub trait PageSink {
    /// A few bytes, which are stored in the branch around them.
    fn bytes(&mut self, bytes: &[u8]);

    /// A leaf.
    fn leaf(&mut self, cell: &BlockCell, bytes: &[u8]);

    /// A branch begins. If this returns true, its parts follow, and then [`PageSink::leave`].
    fn enter(&mut self, cell: &BlockCell) -> bool;

    /// The branch ends.
    fn leave(&mut self, cell: &BlockCell);

    /// A leaf of a collection, or a branch of leaves, that may be stored as one page with a
    /// summary. If this returns false, it follows as a plain leaf or branch.
    ///
    /// A cell that has a block must keep it, and its form: another key may refer to that block.
    fn page(&mut self, cell: &BlockCell, page: &dyn ResidentPage) -> bool;

    /// A page that is only on disk. It has no cell.
    fn cold_page(&mut self, page: &ColdPage);

    /// True if the tree of a sorted set's members is wanted too, so that it can leave the memory.
    fn wants_index(&self) -> bool;

    /// The remaining parts of the value are that tree, which is no part of the encoding. A tree
    /// that is on disk already is shown even if it is not wanted.
    fn begin_index(&mut self);
}

/// A page in memory, for [`PageSink::page`].
pub trait ResidentPage {
    /// The content of a new block, and its summary. `None` for a branch that is better stored leaf
    /// by leaf. It may read cold leaves, and never unwinds.
    fn pack(&self) -> Option<(Cow<'_, [u8]>, Summary)>;

    /// The summary of a page that was packed before, and had this digest. It hashes no content.
    fn summary(&self, digest: u64) -> Summary;
}

/// The blocks that completed snapshots have given to the pages in memory.
pub trait StoredPages: Send + Sync {
    /// The block of a page with the digest of its summary, or that of a plain leaf without one.
    /// `None` for a plain branch, and for a cell without a readable block.
    fn find(&self, cell: &BlockCell) -> Option<(BlockRef, Option<u64>)>;
}

/// One call that a [`PageSink`] has seen.
#[derive(Debug)]
pub enum Part {
    /// Plain bytes.
    Bytes(Vec<u8>),
    /// A leaf.
    Leaf(BlockId, Vec<u8>),
    /// A branch begins.
    Branch(BlockId),
    /// A page with a summary that is loaded into memory.
    Page(BlockId, Summary, Vec<u8>),
    /// A page with a summary that stays on disk.
    Cold(ColdPage),
    /// A branch ends, or the value.
    End,
}

/// Gives the parts of a value back in order.
pub trait PageSource {
    /// The next part.
    fn next_part(&mut self) -> Result<Part, Malformed>;

    /// Takes the mark of [`PageSink::begin_index`]. False if the next part is another one, or if
    /// the source skips the index.
    fn take_index(&mut self) -> bool;

    /// The block of a plain leaf that was just returned, if the leaf should not stay in memory.
    fn block_to_demote(&mut self, leaf: BlockId) -> Option<BlockRef>;

    /// The next part, which must be plain bytes.
    fn bytes(&mut self) -> Result<Vec<u8>, Malformed> {
        if let Part::Bytes(bytes) = self.next_part()? { Ok(bytes) } else { Err(BAD_PARTS) }
    }

    /// The next part, which must begin a branch.
    fn enter(&mut self) -> Result<BlockId, Malformed> {
        if let Part::Branch(block) = self.next_part()? { Ok(block) } else { Err(BAD_PARTS) }
    }

    /// The next part, which must be an end.
    fn leave(&mut self) -> Result<(), Malformed> {
        if let Part::End = self.next_part()? { Ok(()) } else { Err(BAD_PARTS) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::relocation::Placement;

    struct MoveAll;

    impl Placement for MoveAll {
        fn should_move(&mut self, _: Allocation) -> bool {
            true
        }

        fn note_move(&mut self, _: Allocation, _: Allocation) {}
    }

    #[test]
    fn a_moved_page_keeps_its_block_so_that_no_snapshot_writes_it_again() {
        let mut page = Tracked::loaded(BlockId(7), vec![1_u8]);
        let before = Tracked::allocation(&page);
        Tracked::relocate(&mut page, &mut Relocation::new(&mut MoveAll));
        assert_ne!(Tracked::allocation(&page), before);
        assert_eq!((page.cell().get(), page.as_slice()), (BlockId(7), &[1][..]));
    }
}
