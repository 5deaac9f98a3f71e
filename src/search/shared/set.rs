//! Sets of documents: those that an index keeps, and the union that a query collects.

use nodesync_base::values::{Allocation, PathCopy, Relocatable, relocatable};
use roaring::RoaringBitmap;
use triomphe::Arc;

use super::{ALLOCATION_BYTES, DocumentId};

/// The most documents in a sorted list. Each change copies the list.
const LISTED_MAX: usize = 256;

/// The low bits of the ids in one block: a block is one container of a roaring bitmap.
const BLOCK_BITS: u32 = 16;

/// The memory of a block beside its ids: the bitmap, and its list of containers.
const BLOCK_HEAD_BYTES: usize = 200;

/// A set of documents whose versions share blocks. A set of one takes no allocation, because many
/// tags are unique.
#[derive(Clone, Default)]
pub struct DocumentSet(Form);

#[derive(Clone, Default)]
enum Form {
    #[default]
    Empty,
    One(DocumentId),
    Listed(Arc<[DocumentId]>),
    Blocks(Arc<Blocks>),
}

#[derive(Clone, Default)]
struct Blocks {
    /// By the high bits of the ids.
    blocks: Vec<Option<Block>>,
    len: usize,
    bytes: usize,
}

#[derive(Clone, Default)]
struct Block(Arc<RoaringBitmap>);

impl Relocatable for DocumentSet {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<DocumentSet> {
        match &self.0 {
            Form::Empty | Form::One(_) => None,
            Form::Listed(ids) => ids.relocated(walk).map(Form::Listed).map(DocumentSet),
            Form::Blocks(blocks) => blocks.relocated(walk).map(Form::Blocks).map(DocumentSet),
        }
    }
}

relocatable!(struct Blocks { blocks });

impl Relocatable for Block {
    /// A bitmap hides the addresses of its buffers, so they move with its head.
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Block> {
        let copy = || Arc::new(RoaringBitmap::clone(&self.0));
        walk.leaf(&self.0, Allocation::of_arc, copy).map(Block)
    }
}

impl DocumentSet {
    /// The number of documents.
    pub fn len(&self) -> usize {
        if let Form::Blocks(blocks) = &self.0 { blocks.len } else { self.listed().len() }
    }

    /// True if it has no document.
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Form::Empty)
    }

    /// About the bytes that it has allocated.
    pub fn memory(&self) -> usize {
        match &self.0 {
            Form::Empty | Form::One(_) => 0,
            Form::Listed(ids) => ALLOCATION_BYTES + size_of_val(&**ids),
            Form::Blocks(blocks) => blocks.bytes + size_of_val(&*blocks.blocks),
        }
    }

    /// True if it has this document.
    pub fn contains(&self, id: DocumentId) -> bool {
        let Form::Blocks(blocks) = &self.0 else { return self.listed().binary_search(&id).is_ok() };
        let block = blocks.blocks.get((id >> BLOCK_BITS) as usize).and_then(Option::as_ref);
        block.is_some_and(|block| block.0.contains(id))
    }

    /// Adds a document, or removes it.
    pub fn set(&mut self, id: DocumentId, is_member: bool) {
        if self.contains(id) == is_member {
            return;
        }
        if let Form::Blocks(blocks) = &mut self.0 {
            Arc::make_mut(blocks).set(id, is_member);
            // Far below the limit of a list, so that no set changes its form with each write.
            if blocks.len <= LISTED_MAX / 2 {
                *self = DocumentSet::of(&self.iter().collect::<Vec<_>>());
            }
            return;
        }
        let ids = self.listed();
        *self = match ids.binary_search(&id) {
            Err(_) if ids.is_empty() => DocumentSet(Form::One(id)),
            Err(at) => DocumentSet::of(&[&ids[..at], &[id], &ids[at..]].concat()),
            Ok(at) => DocumentSet::of(&[&ids[..at], &ids[at + 1..]].concat()),
        };
    }

    /// Adds documents in ascending order. False if they do not follow those of a list.
    #[must_use]
    pub fn append(&mut self, ids: &[DocumentId]) -> bool {
        if let Form::Blocks(blocks) = &mut self.0 {
            Arc::make_mut(blocks).extend(ids);
        } else if self.listed().last() < ids.first() {
            *self = DocumentSet::of(&[self.listed(), ids].concat());
        } else {
            return false;
        }
        true
    }

    /// The documents in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = DocumentId> {
        self.listed().iter().copied().chain(self.blocks().flatten())
    }

    /// A copy for a query.
    pub fn to_bitmap(&self) -> RoaringBitmap {
        let mut union = Union::default();
        union.add_set(self);
        union.finish()
    }

    /// A copy of the documents that `within` has too, if there is such a limit.
    pub fn select(&self, within: Option<&RoaringBitmap>) -> RoaringBitmap {
        let Some(within) = within else { return self.to_bitmap() };
        let listed = self.listed().iter().filter(|id| within.contains(**id)).collect();
        self.blocks().fold(listed, |selected: RoaringBitmap, block| selected | (block & within))
    }

    /// The set of these ids, which ascend.
    fn of(ids: &[DocumentId]) -> DocumentSet {
        DocumentSet(match ids {
            [] => Form::Empty,
            [id] => Form::One(*id),
            _ if ids.len() <= LISTED_MAX => Form::Listed(ids.into()),
            _ => {
                let mut blocks = Blocks::default();
                blocks.extend(ids);
                Form::Blocks(Arc::new(blocks))
            }
        })
    }

    fn listed(&self) -> &[DocumentId] {
        match &self.0 {
            Form::Empty | Form::Blocks(_) => &[],
            Form::One(id) => std::slice::from_ref(id),
            Form::Listed(ids) => ids,
        }
    }

    fn blocks(&self) -> impl Iterator<Item = &RoaringBitmap> {
        let blocks = if let Form::Blocks(blocks) = &self.0 { &blocks.blocks[..] } else { &[] };
        blocks.iter().flatten().map(|block| &*block.0)
    }
}

impl Blocks {
    fn set(&mut self, id: DocumentId, is_member: bool) {
        self.edit(id, |block| _ = if is_member { block.insert(id) } else { block.remove(id) });
    }

    fn extend(&mut self, ids: &[DocumentId]) {
        for ids in ids.chunk_by(|one, other| one >> BLOCK_BITS == other >> BLOCK_BITS) {
            self.edit(ids[0], |block| block.extend(ids));
        }
    }

    /// Changes the block in which a document belongs.
    fn edit(&mut self, id: DocumentId, change: impl FnOnce(&mut RoaringBitmap)) {
        let at = (id >> BLOCK_BITS) as usize;
        if self.blocks.len() <= at {
            self.blocks.resize(at + 1, None);
        }
        let block = Arc::make_mut(&mut self.blocks[at].get_or_insert_default().0);
        let old_len = block.len() as usize;
        change(block);
        let new_len = block.len() as usize;
        self.len = self.len + new_len - old_len;
        self.bytes = self.bytes + block_bytes(new_len) - block_bytes(old_len);
        if new_len == 0 {
            self.blocks[at] = None;
        } else if new_len < old_len && new_len.is_power_of_two() {
            // The array of a container never shrinks, but a clone has no spare capacity.
            *block = block.clone();
        }
    }
}

/// A container has two bytes for each id in an array that doubles, or else one bit for all ids.
fn block_bytes(len: usize) -> usize {
    if len == 0 { 0 } else { BLOCK_HEAD_BYTES + (3 * len).min((1 << BLOCK_BITS) / 8) }
}

/// Collects documents in any order, with repeats, into a bitmap.
#[derive(Default)]
pub struct Union {
    /// Single documents, while they are few enough to be sorted.
    listed: Vec<DocumentId>,
    /// One bit for each id, after that. A bitmap would search its containers for each of them.
    bits: Vec<u8>,
    whole: RoaringBitmap,
}

impl Union {
    /// Sorting this many ids takes about as long as converting the bits of a million.
    const LISTED_MAX: usize = 4096;

    /// Adds one document.
    #[inline]
    pub fn add(&mut self, id: DocumentId) {
        if self.listed.len() < Union::LISTED_MAX {
            self.listed.push(id);
        } else {
            self.set_bit(id);
        }
    }

    /// Adds the documents of a set.
    pub fn add_set(&mut self, set: &DocumentSet) {
        set.listed().iter().for_each(|id| self.add(*id));
        set.blocks().for_each(|block| self.whole |= block);
    }

    /// All documents that were added.
    pub fn finish(mut self) -> RoaringBitmap {
        let mut listed = std::mem::take(&mut self.listed);
        if self.bits.is_empty() {
            listed.sort_unstable();
            return self.whole | RoaringBitmap::from_iter(listed);
        }
        listed.into_iter().for_each(|id| self.set_bit(id));
        self.whole | RoaringBitmap::from_lsb0_bytes(0, &self.bits)
    }

    /// Those of them that `within` has, if there is such a limit.
    pub fn finish_within(self, within: Option<&RoaringBitmap>) -> RoaringBitmap {
        match within {
            Some(within) => self.finish() & within,
            None => self.finish(),
        }
    }

    #[inline]
    fn set_bit(&mut self, id: DocumentId) {
        let at = id as usize / 8;
        if self.bits.len() <= at {
            self.bits.resize((at + 1).next_multiple_of((1 << BLOCK_BITS) / 8), 0);
        }
        self.bits[at] |= 1 << (id % 8);
    }
}
