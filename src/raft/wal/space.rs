//! Measures the data directory for `replica/admission/disk_space.rs`, and fits the log to it.

use std::io;

use super::segment::FileKind;
use super::snapshots::{PLACEHOLDER, data_file_index, is_temporary, snapshot_name};
use super::spare::SPARES_MAX;
use super::{Disk, FileDisk, Wal, WalOptions};
use crate::replica::DiskSpace;

/// A segment takes at most the volume divided by this. Even an empty log keeps three segments.
const VOLUME_PART: u64 = 128;

/// A segment that is fitted to its volume is a multiple of this.
const SEGMENT_STEP_BYTES: u64 = 64 << 10;

impl WalOptions {
    /// The options for segments of `segment_bytes`, or shorter ones if the volume is small.
    pub fn fitting(disk: &FileDisk, log_id: u64, segment_bytes: u64) -> WalOptions {
        let share = disk.volume_bytes().unwrap_or(u64::MAX) / VOLUME_PART;
        let longest = (share / SEGMENT_STEP_BYTES).max(1) * SEGMENT_STEP_BYTES;
        WalOptions { segment_bytes: segment_bytes.min(longest), ..WalOptions::new(log_id) }
    }
}

impl<D: Disk> Wal<D> {
    /// Measures the disk. `None` if its file system reports no size.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn space(&self) -> io::Result<Option<DiskSpace>> {
        let files = self.disk.list()?;
        let Some(free) = self.disk.free_bytes() else { return Ok(None) };
        let relied_on = snapshot_name(self.durable.snapshot);
        let (mut spares, mut snapshot, mut sealed) = (0, 0, 0);
        let mut reusable = self.unlinked.bytes();
        let placeholder = files.iter().find(|(name, _)| name == PLACEHOLDER).map_or(0, |it| it.1);
        for (name, len) in files {
            let is_spare =
                matches!(FileKind::of(&name), FileKind::Spare(_) | FileKind::Unfinished(_));
            let written_at = data_file_index(&name);
            let is_ahead = written_at.is_some_and(|index| index > self.durable.snapshot.index);
            if is_spare {
                spares += len;
            } else if is_temporary(&name) || is_ahead {
                // An unfinished snapshot lies in the space that is reserved for it.
                reusable += len;
            } else if name == relied_on || written_at.is_some() {
                snapshot += len;
            }
        }
        for segment in self.segments.iter().take(self.segments.len().saturating_sub(1)) {
            // A retained segment holds back all later ones.
            if sealed > 0 || segment.is_retained(self.durable.snapshot.index) {
                sealed += segment.len;
            } else {
                reusable += segment.len;
            }
        }
        let segment = self.options.segment_bytes;
        // A job that ends after two segments were recycled leaves a third spare, which stays.
        let missing = (SPARES_MAX as u64 * segment).saturating_sub(spares);
        let usable = free.saturating_add(reusable).saturating_sub(missing);
        let without_data =
            free.saturating_add(reusable + sealed + snapshot).saturating_sub(missing);
        let for_snapshot = free.saturating_add(placeholder);
        Ok(Some(DiskSpace { free, for_snapshot, usable, without_data, sealed, snapshot, segment }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::MemoryDisk;
    use crate::wal::segment::spare_name;

    #[test]
    fn two_spares_are_reserved_and_a_third_one_is_not_usable() {
        let disk = Arc::new(MemoryDisk::default());
        disk.set_capacity(Some(10_000));
        let options = WalOptions { segment_bytes: 1_000, ..WalOptions::new(1) };
        let (wal, _) = Wal::open(Arc::clone(&disk), options).unwrap();
        let usable = [1, 2, 3].map(|number| {
            disk.create(&spare_name(number), 1_000).unwrap();
            wal.space().unwrap().unwrap().usable
        });
        assert_eq!(usable, [8_000, 8_000, 7_000]);
    }
}
