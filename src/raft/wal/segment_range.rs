//! The durable record of the segments that must exist. Without it, a log that has lost its newest
//! segment looks like a sound and shorter one.
//!
//! The record is the name of an empty file, `segments-<oldest>-<newest>-<batch>`. A rename is
//! atomic, and needs no free block. The range grows after a segment's first sync, and shrinks
//! before a removal.

use std::io::{self, ErrorKind};

use super::disk::Disk;
use super::error::WalError;
use super::segment;
use super::snapshots::{UNFINISHED, is_full};

/// Segments that have each had a whole batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentRange {
    pub oldest: u64,
    pub newest: u64,
    /// All batches before this one were synced, so they are no torn tail.
    pub next_batch: u64,
}

impl SegmentRange {
    /// The recorded range. The log of an earlier release has none.
    pub fn read(disk: &impl Disk) -> io::Result<Option<SegmentRange>> {
        let files = disk.list()?;
        let all = files.iter().filter_map(|(name, _)| SegmentRange::parse(name));
        Ok(all.max_by_key(|range| (range.newest, range.oldest)))
    }

    pub fn parse(name: &str) -> Option<SegmentRange> {
        let mut numbers = name.strip_prefix("segments-")?.split('-');
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        Some(SegmentRange { oldest: next()?, newest: next()?, next_batch: next()? })
            .filter(|it| it.name() == name)
    }

    pub fn name(self) -> String {
        format!("segments-{:x}-{:x}-{:x}", self.oldest, self.newest, self.next_batch)
    }

    /// Replaces the `former` record. Returns `None` if the disk has no space for one.
    pub fn write(self, disk: &impl Disk, former: Option<Self>) -> io::Result<Option<Self>> {
        let from = former.map_or_else(|| format!("segments{UNFINISHED}"), SegmentRange::name);
        let made = if former.is_some() { Ok(()) } else { disk.begin(&from).map(drop) };
        match made.and_then(|()| disk.rename(&from, &self.name())) {
            Err(error) if error.kind() == ErrorKind::NotFound && former.is_some() => {
                self.write(disk, None)
            }
            // A full disk must still drop segments, which the former record would demand.
            Err(error) if is_full(&error) => {
                // It has the new name already if only the sync of the directory has failed.
                for name in [from, self.name()] {
                    match disk.remove(&name) {
                        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                        _ => {}
                    }
                }
                Ok(None)
            }
            written => written.map(|()| Some(self)),
        }
    }

    /// Fails unless the successive segments with these `numbers` cover the range. A log without any
    /// segment passes: its node joins as a new one.
    pub fn check(self, numbers: &[u64], checks_oldest: bool) -> Result<(), WalError> {
        let missing = match (numbers.first(), numbers.last()) {
            (_, Some(last)) if *last < self.newest => last + 1,
            (Some(first), _) if *first > self.oldest && checks_oldest => first - 1,
            _ => return Ok(()),
        };
        Err(self.lacks(missing))
    }

    pub fn lacks(self, number: u64) -> WalError {
        let what = format!("missing or incomplete, although {} lists it", self.name());
        WalError::Corrupt { file: segment::name(number), offset: 0, what }
    }
}
