//! What stays in memory of a page on disk: its summary, and the reference to its block.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use triomphe::Arc;

use super::cold::BlockRef;
use crate::codec::{ByteForm, Malformed, Reader};

/// A summary keeps this much of the first name. A search that this does not decide reads the page.
pub(super) const NAME_LEN_MAX: usize = 64;

/// Enough about the entries of a page to search past it, and to remove it unread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The digest that its entries would have as a collection.
    pub digest: u64,
    /// The mark of the first entry.
    pub(super) mark: u64,
    /// The beginning of the first name, where many entries may share a mark.
    pub(super) name: Box<[u8]>,
    pub(super) count: u32,
    /// The length of the packed entries.
    pub(super) len: u32,
    /// True if it stands for a branch with its leaves.
    pub(super) is_branch: bool,
}

impl ByteForm for Summary {
    fn put(&self, out: &mut Vec<u8>) {
        ((self.digest, self.mark), (self.count, self.len)).put(out);
        out.extend([self.is_branch.into(), self.name.len() as u8]);
        out.extend_from_slice(&self.name);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Summary, Malformed> {
        const FIELD: &str = "summary of a page";
        let ((digest, mark), (count, len)) = ByteForm::take(reader)?;
        let (is_branch, name_len) = (reader.bool(FIELD)?, reader.u8(FIELD)?);
        let name = reader.take(name_len.into(), FIELD)?.into();
        if count == 0 {
            return Err(Malformed(FIELD));
        }
        Ok(Summary { digest, mark, name, count, len, is_branch })
    }
}

/// A page on disk. All versions of a collection share it, and so does a clone.
#[derive(Clone, Debug)]
pub struct ColdPage(Arc<SharedPage>);

#[derive(Debug)]
struct SharedPage {
    summary: Summary,
    block: Mutex<BlockRef>,
    /// Both flags are only hints, so their accesses are relaxed.
    is_used: AtomicBool,
    is_claimed: AtomicBool,
}

impl ColdPage {
    /// The page in this block, which holds its packed entries.
    pub fn new(summary: Summary, block: BlockRef) -> ColdPage {
        let (is_used, is_claimed) = Default::default();
        ColdPage(Arc::new(SharedPage { summary, block: Mutex::new(block), is_used, is_claimed }))
    }

    /// Its summary.
    pub fn summary(&self) -> &Summary {
        &self.0.summary
    }

    /// Its block.
    pub fn block(&self) -> BlockRef {
        self.0.block.lock().clone()
    }

    /// Points all versions to a copy of its block, which must be readable already.
    pub fn move_to(&self, block: BlockRef) {
        // The old handle may be the last one, so it is dropped outside of the lock.
        let _old = std::mem::replace(&mut *self.0.block.lock(), block);
    }

    /// True if a command has read it since the last demotion passed, or is about to.
    pub(super) fn is_used(&self) -> bool {
        self.0.is_used.load(Ordering::Relaxed)
    }

    /// True for the first caller that wants to read it ahead.
    pub(super) fn claim(&self) -> bool {
        !self.0.is_claimed.swap(true, Ordering::Relaxed)
    }

    /// Lets it be read ahead again, once it has left the memory.
    pub(super) fn release(&self) {
        self.0.is_claimed.store(false, Ordering::Relaxed);
    }

    pub(super) fn set_used(&self, is_used: bool) {
        // Most calls write nothing, so that the readers of a hot page share its cache line.
        if self.is_used() != is_used {
            self.0.is_used.store(is_used, Ordering::Relaxed);
        }
    }
}
