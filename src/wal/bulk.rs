//! Bulk segments: the log under a load of long batches.
//!
//! Zeros make each sync of a segment cheaper, but double the bytes that are written. A segment that
//! takes only a few dozen syncs does not repay them. So a bulk segment is only reserved, and its
//! synced pages leave the page cache, where the next batch reuses them. It is not recycled, because
//! a short write into a page that is not cached would wait for a read.
//!
//! The spare stays unused meanwhile, and the log changes to it once the batches are short again.
//! Recovery sees no difference: reserved blocks read as zeros.

/// From this mean length of a batch on, the next segment is a bulk segment, …
const BEGIN_BYTES: u64 = 192 << 10;

/// … and below this one the log leaves it. The gap keeps a mixed load from wasting segments.
const END_BYTES: u64 = 16 << 10;

/// The mean follows about this many batches.
const BATCHES: u64 = 16;

/// A bulk segment needs free space for this many segments. On a fuller disk the unused rest of a
/// segment matters, and so does the early warning that a failed spare gives.
const FREE_SEGMENTS_MIN: u64 = 64;

/// The moving mean of the lengths of batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BatchLengths {
    mean: u64,
}

impl BatchLengths {
    pub(super) fn note(&mut self, len: u64) {
        // One huge value is no load of long batches.
        self.mean = (self.mean * (BATCHES - 1) + len.min(8 * BEGIN_BYTES)) / BATCHES;
    }

    /// True if the next segment should be a bulk segment.
    pub(super) fn begin_bulk(self, segment_bytes: u64, free_bytes: Option<u64>) -> bool {
        self.mean >= BEGIN_BYTES
            && free_bytes.is_some_and(|free| free / FREE_SEGMENTS_MIN >= segment_bytes)
    }

    /// True if the log should leave a bulk segment before it is full.
    pub(super) fn end_bulk(self) -> bool {
        self.mean < END_BYTES
    }
}
