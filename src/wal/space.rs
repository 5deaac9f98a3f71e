//! Measures the space of the data directory, for `replica/disk_space.rs`.

use std::io;

use super::segment::FileKind;
use super::snapshots::{Snapshots, UNFINISHED};
use super::spare::SPARES_MAX;
use super::{Disk, Wal};
use crate::replica::DiskSpace;

impl<D: Disk> Wal<D> {
    /// Measures the disk. `None` if its file system reports no size.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn space(&self) -> io::Result<Option<DiskSpace>> {
        let files = self.disk.list()?;
        let Some(free) = self.disk.free_bytes() else { return Ok(None) };
        let relied_on = Snapshots::<D>::name(self.durable.snapshot);
        let (mut reusable, mut snapshot, mut sealed) = (0, 0, 0);
        for (name, len) in files {
            let is_spare =
                matches!(FileKind::of(&name), FileKind::Spare(_) | FileKind::Unfinished(_));
            // An unfinished snapshot lies in the space that is reserved for it.
            if is_spare || name.ends_with(UNFINISHED) {
                reusable += len;
            } else if name == relied_on {
                snapshot = len;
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
        let usable = free.saturating_add(reusable).saturating_sub(SPARES_MAX as u64 * segment);
        Ok(Some(DiskSpace { free, usable, sealed, snapshot, segment }))
    }
}
