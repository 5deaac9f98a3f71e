//! Ranges of value files that read wrongly, for a while or for ever.
//!
//! A fault waits for the next read of a value file, so it strikes a block that somebody needs. The
//! file keeps its right bytes, which lets a check look past the fault.

use std::io;
use std::ops::Range;

use crate::wal::VALUE_FILE;

/// The way in which a part of a file fails.
#[derive(Clone, Copy, Debug)]
pub struct ReadFault {
    /// True if reads return an error. Otherwise they return wrong bytes.
    pub is_reported: bool,
    /// The most bytes that fail, from the beginning of the first read on.
    pub len_max: u64,
    /// The number of reads that fail; `None` for all.
    pub reads: Option<u32>,
}

#[derive(Clone, Debug)]
struct BadRange {
    file: u64,
    bytes: Range<u64>,
    fault: ReadFault,
}

/// The read faults of one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct BadSectors {
    /// The fault that waits for a read.
    pub next: Option<ReadFault>,
    /// While this is above 0, all reads succeed.
    pub observers: u32,
    ranges: Vec<BadRange>,
}

/// True for a value file, also for one that is still being spilled into.
pub(super) fn holds_values(name: &str) -> bool {
    name.ends_with(VALUE_FILE) || name.starts_with("spill-")
}

impl BadSectors {
    /// True if the next read of a value file begins a fault.
    pub fn is_waiting(&self) -> bool {
        self.next.is_some() && self.observers == 0
    }

    /// Begins the waiting fault within these bytes of a file.
    pub fn strike(&mut self, file: u64, bytes: Range<u64>) {
        if let Some(fault) = self.next.take_if(|_| !bytes.is_empty()) {
            let end = bytes.end.min(bytes.start.saturating_add(fault.len_max));
            self.ranges.push(BadRange { file, bytes: bytes.start..end, fault });
        }
    }

    /// Spoils the right bytes that a read has got from `offset` on.
    pub fn spoil(&mut self, file: u64, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let mut result = Ok(());
        for bad in self.ranges.iter_mut().filter(|it| it.file == file && self.observers == 0) {
            let hit = bad.bytes.start.max(offset)..bad.bytes.end.min(offset + bytes.len() as u64);
            if hit.is_empty() {
                continue;
            }
            bad.fault.reads = bad.fault.reads.map(|reads| reads.saturating_sub(1));
            if bad.fault.is_reported {
                result = Err(io::Error::other("bad sector"));
            }
            for byte in &mut bytes[(hit.start - offset) as usize..(hit.end - offset) as usize] {
                // A digit stays a digit as a rule, so only a checksum can tell.
                *byte = byte.wrapping_add(1);
            }
        }
        self.ranges.retain(|it| it.fault.reads != Some(0));
        result
    }

    /// True if some read of this file will fail.
    pub fn affect(&self, file: u64) -> bool {
        self.ranges.iter().any(|it| it.file == file)
    }

    /// Ends all faults but the lasting ones.
    pub fn keep_lasting(&mut self) {
        self.next = None;
        self.ranges.retain(|it| it.fault.reads.is_none());
    }
}
