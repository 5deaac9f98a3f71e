//! What a node knows about its value files between two snapshots.

use std::mem;
use std::sync::atomic::Ordering;

use nodesync_base::types::{Record, Version};
use nodesync_base::values::ColdPage;
use nodesync_base::values::cold::BlockRef;
use nodesync_store::slot::slot_of;

use super::blocks::{BlockTable, position_of};
use super::directory::Directory;
use crate::files::StoredFile;

/// The value files of the latest snapshot. The default has none, so all resident pages are written
/// anew, and cold values bring their files back.
///
/// A page remembers one block, so only one of these at a time may be in use for a value.
#[derive(Default)]
pub struct ValueFiles {
    /// With their numbers, which ascend.
    pub(super) files: Vec<(u64, StoredFile)>,
    pub(super) table: BlockTable,
    /// Without tiering, no root in a key file is of a shorter value.
    pub(super) paged_len_min: Option<u64>,
    /// The size of the state at the latest snapshot.
    pub(super) data_bytes: u64,
    /// The largest such size since the latest collection of garbage.
    pub(super) data_bytes_peak: u64,
    /// The next collection is due when this reaches the size of the state.
    pub(super) credit: u64,
    /// True if the latest collection has left work for the next snapshot.
    pub(super) has_work_left: bool,
    /// True if the disk took no new data at the latest snapshot.
    pub(super) has_lacked_headroom: bool,
    /// True if it has moved blocks. A demotion meanwhile may have taken their old places.
    pub(super) has_moved: bool,
    /// True if tiering is on, or has left cold values behind.
    pub(super) is_tiered: bool,
    /// The stubs in the key files that the store may not have, in the order of slots and keys.
    pub(super) new_stubs: Vec<Record>,
    /// The long documents, sketches and strings that the latest snapshot has written.
    pub(super) long_values: Vec<(Vec<u8>, Version)>,
    /// The files that it has given up, and the cold pages that it has copied.
    pub(super) given_up: Vec<u32>,
    pub(super) moved_pages: Vec<(ColdPage, BlockRef)>,
}

impl ValueFiles {
    /// The files with their numbers, for the manifest.
    pub fn files(&self) -> &[(u64, StoredFile)] {
        &self.files
    }

    /// The stubs that the store should adopt.
    pub fn new_stubs(&self) -> &[Record] {
        &self.new_stubs
    }

    /// Forgets all files, but not the stubs: the store may still adopt them, so the key files must
    /// go on naming their blocks.
    pub fn started_over(&self) -> ValueFiles {
        ValueFiles { new_stubs: self.new_stubs.clone(), ..ValueFiles::default() }
    }

    /// The block of a whole value. A stub that the store has not adopted yet counts first, because
    /// the key files have that one.
    pub(super) fn block_of<'a>(&'a self, record: &'a Record) -> Option<&'a BlockRef> {
        let order = |stub: &Record| {
            (slot_of(stub.key()), stub.key()).cmp(&(slot_of(record.key()), record.key()))
        };
        self.new_stubs.binary_search_by(order).map_or(record, |at| &self.new_stubs[at]).block()
    }

    /// Lets the values in memory use the new blocks, once their snapshot is durable.
    pub fn publish(&mut self, directory: &Directory) {
        for number in mem::take(&mut self.given_up) {
            if let Some(file) = directory.get(number) {
                file.state.lock().is_given_up = true;
            }
        }
        for (page, block) in mem::take(&mut self.moved_pages) {
            page.move_to(block);
        }
        let pages = if self.is_tiered { self.table.clone() } else { BlockTable::default() };
        *directory.pages.lock() = pages;
        let bytes = self.files.iter().map(|(_, file)| file.len).sum();
        // Relaxed: it is only shown.
        directory.open_files.counters.value_file_bytes.store(bytes, Ordering::Relaxed);
    }

    /// True if a collection is due for another reason than new garbage.
    pub(super) fn has_urgent_work(&self, directory: &Directory) -> bool {
        let is_listed = |number| position_of(number, &self.files).is_some();
        self.has_work_left
            || directory.has(&|file, has_users| match (file.is_given_up, has_users) {
                (false, _) => file.is_damaged && is_listed(file.number),
                (true, true) => self.has_moved,
                // It stayed for unreadable blocks, whose keys are healed or deleted now.
                (true, false) => is_listed(file.number),
            })
    }

    /// True if a collection is worth a try on a disk that takes no new data.
    pub fn may_free_space(&self, data_bytes: u64) -> bool {
        let has_shrunk = data_bytes < self.data_bytes_peak - self.data_bytes_peak / 32;
        self.is_tiered && !self.files.is_empty() && (has_shrunk || !self.has_lacked_headroom)
    }

    /// True if a snapshot would free or replace files, now that the state has `data_bytes`.
    pub fn wants_snapshot(&self, directory: &Directory, data_bytes: u64, gain_min: u64) -> bool {
        let deleted = self.data_bytes_peak.saturating_sub(data_bytes);
        let has_shrunk = deleted > (self.data_bytes_peak / 8).max(gain_min) || data_bytes == 0;
        let is_due = has_shrunk && !directory.postpones_garbage.load(Ordering::Relaxed);
        self.is_tiered && !self.files.is_empty() && (is_due || self.has_urgent_work(directory))
    }
}
