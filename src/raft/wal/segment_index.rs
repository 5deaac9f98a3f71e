//! The indexes of retained segments, which save a start from reading them.
//!
//! `retained-<number>.index` says that recovery needs nothing of that segment or an earlier one. It
//! has the terms and lengths of the committed entries since the index before it. An index is only
//! a hint, so it is never synced: a start reads all segments from the first one that lacks it.
//!
//! | bytes | field |
//! |---|---|
//! | 8, 8 | log id, segment number |
//! | 8 | the highest index of an entry in the segment |
//! | any | as [`EvictedEntries::encode_upto`] writes them |
//! | 4 | CRC-32 of all before |

use std::collections::VecDeque;
use std::io;

use bytes::BufMut;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Entry, Index, SnapshotMeta};

use super::retention::Segment;
use super::{Disk, segment};
use crate::replica::{EvictedEntries, Recovered};

const PREFIX: &str = "retained-";
const SUFFIX: &str = ".index";

/// This many of the newest retained segments get no index. Most holds end within a second.
const UNINDEXED: usize = 3;

fn name(number: u64) -> String {
    format!("{PREFIX}{number:016x}{SUFFIX}")
}

/// The oldest segments of a log, as far as they have indexes.
#[derive(Debug, Default)]
pub(super) struct IndexedSegments {
    pub segments: VecDeque<Segment>,
    pub entries: EvictedEntries,
}

impl IndexedSegments {
    /// Reads the indexes of the segments with these `numbers`.
    pub(super) fn read(disk: &impl Disk, log_id: u64, numbers: &[u64]) -> IndexedSegments {
        let mut found = IndexedSegments::default();
        // The last segment may never have begun, and then the one before it is the last.
        for &number in &numbers[..numbers.len().saturating_sub(2)] {
            if found.add(disk, log_id, number).is_none() {
                break;
            }
        }
        found
    }

    fn add(&mut self, disk: &impl Disk, log_id: u64, number: u64) -> Option<()> {
        let bytes = disk.read(&name(number)).ok()?;
        let (content, crc) = bytes.split_last_chunk::<4>()?;
        let mut reader = Reader::new(content);
        let place = (reader.u64("log id").ok()?, reader.u64("segment number").ok()?);
        if place != (log_id, number) || crc32fast::hash(content).to_le_bytes() != *crc {
            return None;
        }
        let len = disk.len(&disk.open_to_read(&segment::name(number)).ok()?).ok()?;
        let mut segment = Segment::new(number, len);
        (segment.highest, segment.is_indexed) = (reader.u64("highest index").ok()?, true);
        self.entries.decode_more(&mut reader).ok()?;
        self.segments.push_back(segment);
        Some(())
    }
}

/// Writes and removes the indexes of a running log.
#[derive(Debug)]
pub(super) struct SegmentIndexer {
    log_id: u64,
    cache_bytes: usize,
    /// The entries after those of the indexed and the dropped segments.
    entries: EvictedEntries,
}

impl SegmentIndexer {
    /// Continues a recovered log, and removes the indexes that its start has not used.
    pub(super) fn open(
        disk: &impl Disk,
        log_id: u64,
        cache_bytes: usize,
        recovered: &Recovered,
        segments: &VecDeque<Segment>,
    ) -> io::Result<SegmentIndexer> {
        let indexed = segments.iter().take_while(|segment| segment.is_indexed);
        let used: Vec<String> = indexed.clone().map(|segment| name(segment.number)).collect();
        for (file, _) in disk.list()? {
            let is_index = file.starts_with(PREFIX) && file.ends_with(SUFFIX);
            if is_index && used.binary_search(&file).is_err() {
                disk.remove(&file)?;
            }
        }
        let mut entries =
            recovered.stored.as_ref().map(|it| it.evicted.clone()).unwrap_or_default();
        indexed.for_each(|segment| entries.drop_upto(segment.highest));
        recovered.entries.iter().for_each(|entry| entries.push(entry, cache_bytes));
        Ok(SegmentIndexer { log_id, cache_bytes, entries })
    }

    /// Notes an appended entry, which replaces all from its index on.
    pub(super) fn put_entry(&mut self, entry: &Entry) {
        self.entries.truncate(entry.index);
        self.entries.push(entry, self.cache_bytes);
    }

    /// Notes a snapshot that replaces the whole log.
    pub(super) fn restart_at(&mut self, meta: SnapshotMeta) {
        self.entries = EvictedEntries::after(meta);
    }

    /// Indexes the segments that recovery does not need. All appended records must be durable.
    pub(super) fn write(
        &mut self,
        disk: &impl Disk,
        segments: &mut VecDeque<Segment>,
        snapshot: Index,
    ) {
        let first = segments.partition_point(|segment| segment.is_indexed);
        let unneeded = segments.range(first..).take_while(|it| !it.is_retained(snapshot)).count();
        for segment in segments.range_mut(first..first + unneeded.saturating_sub(UNINDEXED)) {
            let mut bytes = Vec::new();
            for number in [self.log_id, segment.number, segment.highest] {
                bytes.put_u64_le(number);
            }
            self.entries.encode_upto(segment.highest, &mut bytes);
            bytes.put_u32_le(crc32fast::hash(&bytes));
            // A failure only makes the next start slower.
            let _ = disk.begin(&name(segment.number)).and_then(|it| disk.write_at(&it, 0, &bytes));
            self.entries.drop_upto(segment.highest);
            segment.is_indexed = true;
        }
    }

    /// Forgets a dropped segment.
    pub(super) fn forget(&mut self, disk: &impl Disk, segment: &Segment) {
        self.entries.drop_upto(segment.highest);
        if segment.is_indexed {
            // A file that cannot be removed now is removed at the next start.
            let _ = disk.remove(&name(segment.number));
        }
    }
}
