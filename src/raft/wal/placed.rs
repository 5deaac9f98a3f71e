//! A batch between its first write and its sync.
//!
//! A file system that copies on write (btrfs, ZFS, XFS after a reflink) reserves no space for
//! overwrites, so any write or sync of a segment may find the disk full. After that the device may
//! hold any part of the batch, and the page cache may have dropped its pages or marked them clean.
//! A second sync alone would succeed and write nothing. Therefore:
//!
//! - Each attempt writes all bytes of the batch from memory, and then syncs.
//! - The batch keeps its place and its bytes, so a mix of several attempts is a torn tail like any
//!   other. Later records wait for the next batch.
//! - A new segment joins the log only with its first sync. Before that, it must neither release an
//!   older segment nor be on record.

use std::io::{self, IoSlice};

use nodesync_base::types::{Index, SnapshotMeta, Version};

use super::bulk::BlockWriter;
use super::disk::Disk;
use super::frame::LongRecord;
use super::retention::{Contents, Segment};
use crate::replica::HardState;

/// The segment being written.
pub(super) struct Current<F> {
    pub file: F,
    /// The offset of the first batch that is not synced, in bytes.
    pub end: u64,
    /// The writer of a bulk segment.
    pub blocks: Option<BlockWriter>,
}

/// A segment whose first batch is not synced yet.
pub(super) struct NewSegment {
    pub segment: Segment,
    /// Its header and the restated state.
    pub preamble: Vec<u8>,
}

/// A batch whose checksums are computed for its place in the current segment.
pub(super) struct PlacedBatch {
    /// The segment that it begins.
    pub begins: Option<NewSegment>,
    pub long: Vec<LongRecord>,
    /// The frames after the last long record.
    pub frames: Vec<u8>,
    /// The length of `long` and `frames`, in bytes.
    pub len: usize,
    /// Its latest hard state.
    pub hard: Option<HardState>,
    /// The snapshot record after it.
    pub snapshot: SnapshotMeta,
    /// The clock after it.
    pub clock: Version,
    /// The commit index after it.
    pub commit: Index,
    /// Its effect on the retention of segments.
    pub contents: Contents,
}

impl<F> Current<F> {
    /// Writes the whole batch and syncs it. After an error the same call may be repeated.
    pub fn write<D: Disk<File = F>>(&mut self, disk: &D, batch: &PlacedBatch) -> io::Result<()> {
        let file = &self.file;
        // The preamble shares the sync of the first batch. Recovery takes a segment without a whole
        // first batch as never begun.
        let preamble = batch.begins.as_ref().map(|it| &it.preamble[..]);
        let pieces = batch.long.iter().flat_map(LongRecord::pieces).chain([&batch.frames[..]]);
        assert!(
            preamble.is_none_or(|preamble| preamble.len() as u64 == self.end),
            "the first batch of a segment follows the preamble"
        );
        if let Some(blocks) = &mut self.blocks {
            let offset = if preamble.is_some() { 0 } else { self.end };
            assert!(blocks.end() == offset, "a batch is written where its checksums place it");
            blocks.append_and_sync(disk, file, preamble.into_iter().chain(pieces))?;
        } else {
            if let Some(preamble) = preamble {
                disk.write_at(file, 0, preamble)?;
            }
            if batch.long.is_empty() {
                disk.write_at(file, self.end, &batch.frames)?;
            } else {
                let mut slices: Vec<_> = pieces.map(IoSlice::new).collect();
                disk.write_slices_at(file, self.end, &mut slices)?;
            }
            disk.sync(file)?;
        }
        self.end += batch.len as u64;
        Ok(())
    }
}
