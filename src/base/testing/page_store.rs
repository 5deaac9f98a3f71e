//! Cold pages without a store or a disk.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};

use parking_lot::Mutex;

use crate::values::cold::{Address, BlockReader, BlockRef, Unreadable, ValueFile};
use crate::values::*;

/// One value file in memory.
#[derive(Default)]
pub(crate) struct Device {
    bytes: Mutex<Vec<u8>>,
    reads: AtomicUsize,
    loaded_bytes: AtomicI64,
    pub is_broken: AtomicBool,
}

impl BlockReader for Arc<Device> {
    fn read(&self, address: Address) -> Result<Vec<u8>, String> {
        let mut read = Err("broken".into());
        self.read_adjacent(&[address], &mut |content| read = Ok(content.into_owned()));
        read
    }

    fn read_adjacent(&self, addresses: &[Address], see: &mut dyn FnMut(Cow<'_, [u8]>)) {
        self.reads.fetch_add(1, Relaxed);
        for it in addresses.iter().filter(|_| !self.is_broken.load(Relaxed)) {
            see(Cow::Borrowed(&self.bytes.lock()[it.offset as usize..][..it.len as usize]));
        }
    }

    fn count_loaded(&self, bytes: i64) {
        self.loaded_bytes.fetch_add(bytes, Relaxed);
    }

    fn report(&self, _: &Unreadable) {}

    fn count_blocking_read(&self) {}
}

/// Takes snapshots of pages, and remembers their blocks.
pub struct PageStore {
    pub(crate) device: Arc<Device>,
    file: ValueFile,
    pages: Vec<(BlockRef, Option<u64>)>,
}

impl Default for PageStore {
    fn default() -> PageStore {
        let device = Arc::<Device>::default();
        PageStore { file: ValueFile::new(0, Box::new(device.clone())), device, pages: Vec::new() }
    }
}

impl PageStore {
    /// Stores a block.
    pub fn put(&self, content: &[u8]) -> BlockRef {
        let mut bytes = self.device.bytes.lock();
        let (offset, len) = (bytes.len() as u32, content.len() as u32);
        bytes.extend_from_slice(content);
        let address = Address { offset, len, plain_len: len, checksum: 0 };
        BlockRef { file: self.file.clone(), address }
    }

    /// Moves pages of about these bytes here. Returns the bytes that this has freed.
    pub fn demote(&mut self, collection: &mut Collection, bytes: usize, spares_hot: bool) -> usize {
        collection.as_ref().show_pages(self);
        collection.demote(Demotion { stored: self, bytes, seed: bytes as u64, spares_hot })
    }

    /// A copy of a collection with its pages here.
    pub fn cold_copy(&mut self, collection: &Collection) -> Collection {
        let mut copy = collection.clone();
        self.demote(&mut copy, usize::MAX, false);
        copy
    }

    /// The reads since the last call.
    pub fn reads(&self) -> usize {
        self.device.reads.swap(0, Relaxed)
    }

    /// The bytes of the pages that readers hold now.
    pub fn loaded_bytes(&self) -> i64 {
        self.device.loaded_bytes.load(Relaxed)
    }
}

impl StoredPages for PageStore {
    fn find(&self, cell: &BlockCell) -> Option<(BlockRef, Option<u64>)> {
        self.pages.get(cell.get().0.checked_sub(1)? as usize).cloned()
    }
}

impl PageSink for PageStore {
    fn bytes(&mut self, _: &[u8]) {}

    fn leaf(&mut self, _: &BlockCell, _: &[u8]) {}

    fn enter(&mut self, _: &BlockCell) -> bool {
        true
    }

    fn leave(&mut self, _: &BlockCell) {}

    fn page(&mut self, cell: &BlockCell, page: &dyn ResidentPage) -> bool {
        if self.find(cell).is_none() {
            let Some((content, summary)) = page.pack() else { return false };
            self.pages.push((self.put(&content), Some(summary.digest)));
            cell.set(BlockId(self.pages.len() as u64));
        }
        true
    }

    fn cold_page(&mut self, _: &ColdPage) {}

    fn wants_index(&self) -> bool {
        true
    }

    fn begin_index(&mut self) {}
}
