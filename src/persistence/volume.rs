//! The one account of a node's volume. When its space runs short, these give way in turn:
//!
//! | | gives way when |
//! |---|---|
//! | scheduled backups but the newest | the reserve and a copy of the data no longer fit |
//! | the states before flushes | the reserve no longer fits |
//! | replaced snapshots that slow followers still receive | the reserve no longer fits |
//! | dead bytes in the files of snapshots | a catch-up or an image would not fit |
//! | the retained log | it exceeds its part of the headroom (`replica/compaction/retention.rs`) |
//! | writes that add data | the headroom is gone (`replica/admission/disk_space.rs`) |
//!
//! The replica calculates the *reserve*, because it refuses writes by it. The first three rows
//! count as free space for all later ones. Each owner deletes its own files.

use std::io;
use std::sync::Arc;

use nodesync_raft::replica::{DiskSpace, Status};
use nodesync_raft::wal::{Disk, PLACEHOLDER};
use parking_lot::Mutex;

/// The placeholder takes the volume divided by this, …
const PLACEHOLDER_PART: u64 = 64;

/// … but no more than this.
const PLACEHOLDER_BYTES_MAX: u64 = 2 << 20;

/// A value file takes at most the volume divided by this, so that the reserve can take its copy.
const FILE_PART: u64 = 32;

/// Files that give way, in this order.
#[derive(Clone, Copy, Debug)]
pub enum Expendable {
    /// The scheduled backups on this volume, except for the newest.
    OldBackups,
    /// The states before flushes.
    KeptFlushes,
    /// The files that only a transfer of a replaced snapshot keeps.
    Transfers,
}

/// The volume of a data directory.
#[derive(Debug)]
pub struct Volume<D> {
    disk: Arc<D>,
    account: Mutex<Account>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    reserve: u64,
    data_bytes: u64,
    lacks_headroom: bool,
    /// The bytes of each kind of [`Expendable`].
    held: [u64; 3],
    /// True if all files of that kind must go. A quota may be lower than the reported free space.
    is_evicted: [bool; 3],
}

impl<D: Disk> Volume<D> {
    pub(super) fn new(disk: Arc<D>) -> Volume<D> {
        Volume { disk, account: Mutex::default() }
    }

    /// Takes in the replica's needs, and the size of the data. Call it between two snapshots.
    pub fn update(&self, status: &Status, data_bytes: u64) {
        let mut account = self.account.lock();
        (account.reserve, account.data_bytes) = (status.disk_reserve, data_bytes);
        account.lacks_headroom = status.disk_headroom == Some(0);
        // A link cannot judge this: at its next chunk a new snapshot may lie in the reserve.
        let [old_backups, kept_flushes, transfers] = account.held;
        if transfers > 0 && self.free().saturating_add(old_backups + kept_flushes) < account.reserve
        {
            account.is_evicted[Expendable::Transfers as usize] = true;
        }
    }

    /// Notes the space that deleting all files of this kind would free.
    pub fn set_held(&self, kind: Expendable, bytes: u64) {
        let mut account = self.account.lock();
        account.held[kind as usize] = bytes;
        account.is_evicted[kind as usize] &= bytes > 0;
    }

    /// The space that deleting all files of this kind would free.
    pub fn held(&self, kind: Expendable) -> u64 {
        self.account.lock().held[kind as usize]
    }

    /// The space of all expendable files.
    pub fn reclaimable(&self) -> u64 {
        self.account.lock().held.iter().sum()
    }

    /// True if the owner of these files must delete one.
    pub fn must_give_way(&self, kind: Expendable) -> bool {
        let account = *self.account.lock();
        account.is_evicted[kind as usize]
            || match kind {
                Expendable::OldBackups => self.free() < account.reserve + account.data_bytes,
                Expendable::KeptFlushes => !self.has_space_for(0),
                Expendable::Transfers => false,
            }
    }

    /// True if a new file of this length leaves the reserve, once the old backups are gone.
    pub fn has_space_for(&self, len: u64) -> bool {
        let Account { reserve, held: [old_backups, ..], .. } = *self.account.lock();
        self.free().saturating_add(old_backups) >= reserve + len
    }

    /// Takes in that a file has found no space. True if others will give way soon.
    pub fn note_full(&self) -> bool {
        let mut account = self.account.lock();
        let first = account.held.iter().position(|bytes| *bytes > 0);
        first.inspect(|kind| account.is_evicted[*kind] = true).is_some()
    }

    /// The result of `measure`, with the expendable files counted as usable space.
    pub fn measure(
        &self,
        measure: &mut dyn FnMut() -> io::Result<Option<DiskSpace>>,
    ) -> io::Result<Option<DiskSpace>> {
        // In this order: files that go meanwhile must count at least once.
        let bytes = self.reclaimable();
        Ok(measure()?.map(|it| DiskSpace { usable: it.usable.saturating_add(bytes), ..it }))
    }

    /// The free bytes, or the largest number if the file system does not tell.
    pub(super) fn free(&self) -> u64 {
        self.disk.free_bytes().unwrap_or(u64::MAX)
    }

    /// True if writes that add data are refused, as far as this volume decides.
    pub(super) fn lacks_headroom(&self) -> bool {
        self.account.lock().lacks_headroom
    }

    /// The dead bytes that value files may keep, if they have this many live and dead ones now.
    pub(super) fn garbage_max(&self, live: u64, dead: u64) -> u64 {
        if self.lacks_headroom() {
            return live / 32;
        }
        // A catch-up writes all values beside the old files. Half of the remaining space is for
        // the log, and for the garbage until the next collection.
        let spare = self.free().saturating_add(self.reclaimable() + dead).saturating_sub(live) / 2;
        // Less garbage costs more copies. The file at the head of a queue dies without any.
        spare.clamp(live / 8, live / 2)
    }

    /// The length near which a value file ends, if that is `usual` on a large volume.
    pub(super) fn value_file_bytes(&self, usual: u64) -> u64 {
        self.disk.volume_bytes().map_or(usual, |bytes| usual.min(bytes / FILE_PART))
    }

    /// Makes the placeholder, or gives it its full length. The next call repeats a failed attempt.
    pub fn hold_space(&self) {
        let (wanted, free) = (self.placeholder_bytes(), self.disk.free_bytes().unwrap_or(0));
        let len = match self.disk.open(PLACEHOLDER).and_then(|file| self.disk.len(&file)) {
            Ok(held) if held < wanted && wanted < free / 2 => wanted,
            // A start on a full volume has used some of its space, and a spare segment would take
            // the rest. The file system needs a few blocks of its own.
            Err(error) if error.kind() == io::ErrorKind::NotFound => wanted.min(free - free / 16),
            _ => 0,
        };
        if len > 0 {
            let _ = self.disk.reserve(PLACEHOLDER, len);
        }
    }

    /// Removes the placeholder, if a snapshot of about `least` to `most` bytes may need its space.
    pub fn release_space(&self, least: u64, most: u64) {
        let len = self.placeholder_bytes();
        // A hopeless attempt would only offer the space to the program that has filled the volume.
        if self.disk.free_bytes().is_some_and(|free| free < most + len && least < free + len) {
            let _ = self.disk.remove(PLACEHOLDER);
        }
    }

    fn placeholder_bytes(&self) -> u64 {
        (self.disk.volume_bytes().unwrap_or(0) / PLACEHOLDER_PART).min(PLACEHOLDER_BYTES_MAX)
    }
}
