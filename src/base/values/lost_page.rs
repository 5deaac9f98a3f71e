//! A damaged page of a collection, as a node describes it to a peer that has another version.

use super::cold::BlockRef;
use super::{Collection, CollectionRef, Summary};
use crate::codec::byte_form;

/// One step of a search reads about this many bytes.
const STRETCH_LEN: usize = 512 << 10;

/// A page that a node cannot read.
#[derive(Clone, Debug)]
pub struct LostPage {
    /// 1 for the tree of a sorted set's names, and otherwise 0.
    tree: u8,
    /// The likely number of its first entry.
    pub first: u64,
    summary: Summary,
}

byte_form!(struct LostPage { tree, first, summary });

impl LostPage {
    /// The length of its packed entries.
    pub fn packed_len(&self) -> usize {
        self.summary.len as usize
    }
}

impl CollectionRef<'_> {
    /// The first cold page whose block `is_lost`, and that block.
    pub fn lost_page(self, is_lost: &dyn Fn(&BlockRef) -> bool) -> Option<(LostPage, BlockRef)> {
        self.trees().zip(0..).find_map(|(entries, tree)| {
            let (first, page) = entries.lost_page(is_lost)?;
            let summary = page.summary().clone();
            Some((LostPage { tree, first: first as u64, summary }, page.block()))
        })
    }

    /// Takes one step of the search for a page. Returns the number of its first entry here, and its
    /// packed entries. Step 0 looks near the likely place, and the others go through all entries.
    pub fn find_page(self, page: &LostPage, step: u32) -> Option<(usize, Vec<u8>)> {
        let (tree, stretch) = (self.trees().nth(page.tree.into())?, self.stretch_count());
        let find = |start: usize, count: usize| tree.find_page(&page.summary, start..start + count);
        let likely = self.count().min(page.first as usize);
        match step as usize {
            0 => find(likely, 1).or_else(|| find(likely.saturating_sub(stretch), 2 * stretch)),
            step => find((step - 1) * stretch, stretch),
        }
    }

    /// The last step of [`CollectionRef::find_page`].
    pub fn last_search_step(self) -> u32 {
        self.count().div_ceil(self.stretch_count()) as u32
    }

    fn stretch_count(self) -> usize {
        STRETCH_LEN.div_ceil(self.mean_len())
    }
}

impl Collection {
    /// Replaces the cold page in this block by packed entries, if they match its summary.
    pub fn mend_page(&mut self, block: &BlockRef, packed: &[u8]) -> bool {
        // Both trees of a sorted set share the block of a long member.
        let has_mended_names = self.members.as_mut().is_some_and(|it| it.mend(block, packed));
        self.entries.mend(block, packed) || has_mended_names
    }
}
