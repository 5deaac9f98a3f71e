//! From files to state: reads all segments, judges every byte that matters, and leaves a log that
//! can be appended to.
//!
//! **A torn tail or damage?** A batch is written only after the sync of the batch before it has
//! returned. A frame of batch *j* therefore proves that all batches before *j* were once whole on
//! the disk. If one of them is unreadable now, the disk has lost acknowledged data, and the log is
//! `Corrupt`. An unreadable batch with no later batch behind it was never acknowledged: it is a
//! torn tail, and is cut. One case looks the same and is not: the very last batch was acknowledged
//! and rotted before anything else was written. No checksum can tell the two apart. The close
//! record covers the common case, a rotten last batch between a clean stop and the next start. The
//! recorded range (`segment_range.rs`) covers all batches but those of the last seconds.
//!
//! **Sealed segments.** The log leaves a segment only after all its batches were synced, and the
//! header of the next segment names the batch that follows. Fewer batches than that are damage. So
//! is a sealed segment without any batch, because each segment began with one.
//!
//! **A last segment that never began.** Its first writes, made durable by one sync, are the header,
//! the restated state and the first batch. The header lies in one sector, so after a crash it is
//! either the old content (zeros, or the valid header of a recycled file's former life) or the new
//! header; any other bytes are damage. With old content, or with a new header and no whole batch
//! behind it, the first sync never returned, unless a later batch is found. The file then holds
//! nothing acknowledged: it is removed, and the segment before it is the last one again.
//!
//! **Cutting.** The remains of a torn batch are overwritten with zeros. The number of the cut batch
//! is used again, so without the zeros a second crash could mix frames of both. A crash while the
//! zeros are being written leaves even less of the torn batch, so cutting may be repeated.
//!
//! **Rewriting the last whole batch.** Its bytes may come from the page cache alone: the process
//! was killed before the sync, or the sync failed and the kernel then took the pages for clean.
//! State that recovery reports must be durable, so the batch is written again with the same bytes
//! and synced with the zeros. With copy-on-write this needs free space, which the placeholder and
//! the spares give up.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use nodesync_base::types::Entry;

use super::segment_range::SegmentRange;
use crate::replica::Recovered;

use super::disk::Disk;
use super::evicting::StoredLogBuilder;
use super::frame::{LoggedRecord, Place};
use super::history::LogReplay;
use super::retention::{self, Segment};
use super::segment::{self, FORMAT, FileKind, HEADER_LEN, Header, InvalidRecord, Start};
use super::segment_index::IndexedSegments;
use super::snapshots::{PLACEHOLDER, is_full};
use super::{WalError, WalOptions};

/// The log as recovery found it and left it.
pub(super) struct RecoveredLog {
    pub recovered: Recovered,
    /// In order.
    pub segments: VecDeque<Segment>,
    /// The offset after the last batch of each segment that was read, by its number.
    pub ends: BTreeMap<u64, u64>,
    pub next_batch: u64,
    /// The format of the last segment.
    pub format: u8,
}

/// The last segment's repair, which waits until the whole log has been judged.
struct TailRepair {
    name: String,
    offset: u64,
    /// The last whole batch, and zeros for all that follows it.
    bytes: Vec<u8>,
    /// The length of that batch.
    batch_len: usize,
}

impl TailRepair {
    fn run(&self, disk: &impl Disk) -> io::Result<()> {
        let file = disk.open(&self.name)?;
        let write =
            |bytes| disk.write_at(&file, self.offset, bytes).and_then(|()| disk.sync(&file));
        match write(&self.bytes) {
            Err(error) if is_full(&error) => {}
            written => return written,
        }
        for (name, _) in disk.list()? {
            if name == PLACEHOLDER || matches!(FileKind::of(&name), FileKind::Spare(_)) {
                disk.remove(&name)?;
            }
        }
        // In a recycled file the zeros may be as long as a segment. A hole needs no space.
        let zeros = self.offset + self.batch_len as u64..self.offset + self.bytes.len() as u64;
        let has_hole = disk.discard(&file, zeros).is_ok();
        write(if has_hole { &self.bytes[..self.batch_len] } else { &self.bytes })
    }
}

/// The segments that a reading verifies.
#[derive(Clone, Copy)]
pub(super) enum Coverage {
    /// Also the retained ones.
    All,
    /// Those without an index. Only a reading with a cache can use the indexes.
    Unindexed,
}

enum LogVerdict {
    Sound(Box<RecoveredLog>, Option<TailRepair>),
    /// The last segment never began.
    LastNeverBegan,
}

/// Reads the log on `disk`. On an error nothing has been changed, unless the disk has failed or
/// is full.
pub(super) fn recover<D: Disk>(
    disk: &D,
    options: &WalOptions,
    cache_bytes: Option<usize>,
    see: &mut dyn FnMut(&Entry),
) -> Result<RecoveredLog, WalError> {
    let coverage = if cache_bytes.is_some() { Coverage::Unindexed } else { Coverage::All };
    let (log, repair, never_began) = judge_all(disk, options, cache_bytes, coverage, see)?;
    // The whole log is sound: only now may the disk be changed.
    if let Some(number) = never_began {
        disk.remove(&segment::name(number))?;
    }
    if let Some(repair) = repair {
        repair.run(disk)?;
    }
    Ok(log)
}

/// Reads the log on `disk`; changes nothing.
pub(super) fn read<D: Disk>(
    disk: &D,
    options: &WalOptions,
    cache_bytes: usize,
    coverage: Coverage,
) -> Result<RecoveredLog, WalError> {
    Ok(judge_all(disk, options, Some(cache_bytes), coverage, &mut |_| ())?.0)
}

/// Returns the log, its repair, and the number of a last segment that never began.
fn judge_all<D: Disk>(
    disk: &D,
    options: &WalOptions,
    cache_bytes: Option<usize>,
    coverage: Coverage,
    see: &mut dyn FnMut(&Entry),
) -> Result<(RecoveredLog, Option<TailRepair>, Option<u64>), WalError> {
    // In this order, because a running node may add a segment meanwhile.
    let range = SegmentRange::read(disk)?;
    let (mut numbers, mut never_began) = (segment_numbers(disk)?, None);
    range.map_or(Ok(()), |range| range.check(&numbers, options.checks_oldest))?;
    loop {
        match judge(disk, options, &numbers, cache_bytes, coverage, see)? {
            // Judge again without it: the segment before it now follows the rules for a last one,
            // so later batches behind an unreadable one are looked for in it too. This happens once
            // at most, because as a sealed segment it has just shown a whole first batch.
            LogVerdict::LastNeverBegan => never_began = numbers.pop(),
            LogVerdict::Sound(log, repair) => {
                let has_files = !numbers.is_empty() || never_began.is_some();
                return match range.filter(|range| has_files && log.next_batch < range.next_batch) {
                    Some(range) => Err(range.lacks(range.newest)),
                    None => Ok((*log, repair, never_began)),
                };
            }
        }
    }
}

/// Reads the segments of `coverage`; changes nothing.
fn judge<D: Disk>(
    disk: &D,
    options: &WalOptions,
    numbers: &[u64],
    cache_bytes: Option<usize>,
    coverage: Coverage,
    see: &mut dyn FnMut(&Entry),
) -> Result<LogVerdict, WalError> {
    let IndexedSegments { segments, entries } = match coverage {
        Coverage::All => IndexedSegments::default(),
        Coverage::Unindexed => IndexedSegments::read(disk, options.log_id, numbers),
    };
    let indexed = segments.len();
    let mut reading = LogReading {
        options,
        see,
        replay: LogReplay::new(cache_bytes.map(|bytes| StoredLogBuilder::new(bytes, entries))),
        segments,
        ends: BTreeMap::new(),
        next_batch: None,
        format: FORMAT,
    };
    let mut repair = None;
    for (at, number) in numbers.iter().enumerate().skip(indexed) {
        let bytes = disk.read(&segment::name(*number))?;
        if at + 1 < numbers.len() {
            reading.read_sealed(*number, &bytes)?;
        } else {
            repair = reading.read_last(*number, bytes)?;
        }
    }
    let LogReading { replay, segments, ends, next_batch, format, .. } = reading;
    let recovered = replay.finish().map_err(|what| {
        let oldest = segment::name(numbers.first().copied().unwrap_or_default());
        WalError::Corrupt { file: oldest, offset: 0, what }
    })?;
    if segments.len() < numbers.len() {
        return Ok(LogVerdict::LastNeverBegan);
    }

    let next_batch = next_batch.unwrap_or(1);
    let log = RecoveredLog { recovered, segments, ends, next_batch, format };
    Ok(LogVerdict::Sound(Box::new(log), repair))
}

/// The numbers of the segments on the disk, ascending and without a gap.
fn segment_numbers<D: Disk>(disk: &D) -> Result<Vec<u64>, WalError> {
    let numbers = segment::numbers(disk)?;
    for pair in numbers.windows(2) {
        // The log removes its oldest segment only, so it has not removed a file in a gap.
        if pair[1] != pair[0] + 1 {
            let what = format!("missing, although {} is here", segment::name(pair[1]));
            let file = segment::name(pair[0] + 1);
            return Err(WalError::Corrupt { file, offset: 0, what });
        }
    }
    Ok(numbers)
}

/// The state of a reading between two segments.
struct LogReading<'a> {
    options: &'a WalOptions,
    see: &'a mut dyn FnMut(&Entry),
    replay: LogReplay,
    segments: VecDeque<Segment>,
    /// The offset after the last whole batch of each segment that was read.
    ends: BTreeMap<u64, u64>,
    /// `None` before the oldest segment.
    next_batch: Option<u64>,
    /// Of the segment just read.
    format: u8,
}

impl LogReading<'_> {
    /// Reads a segment that a later one follows. It was left only after all its batches were
    /// synced, so everything unreadable in it is damage.
    fn read_sealed(&mut self, number: u64, bytes: &[u8]) -> Result<(), WalError> {
        let Some(header) = self.header(number, bytes)? else {
            return Err(corrupt(number, 0, "no header, although a later segment exists"));
        };
        self.check_first_batch(number, &header)?;
        let walk = self.walk(number, &header, bytes)?;
        // Batches missing at the end show in the next header's `first_batch`. If the next segment
        // never began, it has no header, so a segment without any batch is refused here.
        if walk.end == HEADER_LEN {
            return Err(corrupt(
                number,
                walk.end,
                "the first batch of a sealed segment is unreadable",
            ));
        }
        Ok(())
    }

    /// Reads the last segment, whose tail may be torn; `None` if the segment never began.
    fn read_last(&mut self, number: u64, file: Vec<u8>) -> Result<Option<TailRepair>, WalError> {
        let bytes = &file[..];
        let place = Place { log_id: self.options.log_id, segment: number };
        // The log drops older segments only after a commit to this one, so if they are gone, its
        // first batch was synced.
        let has_begun = self.next_batch.is_none() && number != 1;
        let Some(header) = self.header(number, bytes)? else {
            if has_begun {
                return Err(corrupt(number, 0, "no header, and the segments before it are gone"));
            }
            // The header and the first batch share a sync. A later batch proves that the sync
            // returned, and so that the header is lost.
            let first_batch = self.next_batch.unwrap_or(1);
            return match segment::find_later(bytes, place, HEADER_LEN, first_batch) {
                Some(at) => Err(lost(number, 0, at)),
                None => Ok(None),
            };
        };
        self.check_first_batch(number, &header)?;
        let walk = self.walk(number, &header, bytes)?;
        // Damage, not a torn tail: batch j+1 is written only after the sync of batch j, so a frame
        // of a later batch proves that the unreadable one was acknowledged.
        if let Some(at) = segment::find_later(bytes, place, walk.end, walk.next_batch) {
            return Err(lost(number, walk.end, at));
        }
        if walk.end == HEADER_LEN {
            if has_begun {
                return Err(corrupt(number, walk.end, "the first batch is unreadable"));
            }
            // The first sync never returned, so nothing in the file was acknowledged.
            self.segments.pop_back();
            return Ok(None);
        }
        // A torn tail: cutting it loses no acknowledged write. Rewrite the last whole batch, which
        // may be in the page cache only, and zero everything behind it, because the torn batch's
        // number is used again.
        let used = len_without_zeros(bytes);
        let mut again = file;
        again.truncate(walk.end.max(used));
        again.drain(..walk.last_start);
        let (offset, batch_len) = (walk.last_start as u64, walk.end - walk.last_start);
        again[batch_len..].fill(0);
        Ok(Some(TailRepair { name: segment::name(number), offset, bytes: again, batch_len }))
    }

    /// The segment's own header; `None` if its first write has not reached the disk.
    fn header(&self, number: u64, bytes: &[u8]) -> Result<Option<Header>, WalError> {
        match Start::of(bytes) {
            Start::Zeros => Ok(None),
            // The header lies in one sector, so a torn write cannot have left these bytes.
            Start::Damaged => Err(corrupt(number, 0, "the header is damaged")),
            // The checksum holds, so the file is sound and belongs to another program version.
            Start::OtherFormat(version) => {
                let file = segment::name(number);
                Err(if version > FORMAT {
                    WalError::NewerFormat { file, version, supported: FORMAT }
                } else {
                    WalError::OlderFormat { file, version, supported: FORMAT }
                })
            }
            Start::Header(header) => {
                if header.log_id != self.options.log_id || header.group != self.options.group {
                    return Err(corrupt(number, 0, "the header is that of another log"));
                }
                // Numbers only grow, so a recycled file's former life has a lower one.
                if header.number > number {
                    return Err(corrupt(number, 0, "the header is that of a later segment"));
                }
                if header.number < number {
                    return Ok(None);
                }
                // No crash shortens a file whose length was synced before its first use.
                if (bytes.len() as u64) < header.len {
                    let what = format!("the file was cut: it had {} bytes", header.len);
                    return Err(corrupt(number, bytes.len(), &what));
                }
                Ok(Some(header))
            }
        }
    }

    /// Checks that the segment begins with the batch that follows the segment before it.
    fn check_first_batch(&self, number: u64, header: &Header) -> Result<(), WalError> {
        match self.next_batch {
            // The log begins a segment only after all batches before it were synced: the missing
            // ones were acknowledged.
            Some(expected) if expected != header.first_batch => {
                let first = header.first_batch;
                let what =
                    format!("batch {expected} is unreadable; the next segment begins with {first}");
                Err(corrupt(number - 1, self.ends[&(number - 1)] as usize, &what))
            }
            _ => Ok(()),
        }
    }

    fn walk(
        &mut self,
        number: u64,
        header: &Header,
        bytes: &[u8],
    ) -> Result<segment::Walk, WalError> {
        let place = Place { log_id: header.log_id, segment: number };
        let apply = |record: LoggedRecord| {
            if let LoggedRecord::Entry(entry) = &record {
                (self.see)(entry);
            }
            self.replay.apply(record)
        };
        let walk = segment::walk(bytes, place, header, apply)
            .map_err(|InvalidRecord { offset, what }| corrupt(number, offset, &what))?;
        self.format = header.format;
        self.next_batch = Some(walk.next_batch);
        self.ends.insert(number, walk.end as u64);
        retention::push_segment(&mut self.segments, Segment::new(number, bytes.len() as u64));
        retention::note_durable(&mut self.segments, walk.contents);
        Ok(walk)
    }
}

fn corrupt(number: u64, offset: usize, what: &str) -> WalError {
    let (file, offset) = (segment::name(number), offset as u64);
    WalError::Corrupt { file, offset, what: what.to_owned() }
}

fn lost(number: u64, offset: usize, later: usize) -> WalError {
    let what = format!("a synced batch is unreadable: offset {later} holds a later one");
    corrupt(number, offset, &what)
}

/// The length of `bytes` without the zeros at their end, rounded up to whole pages. Most of a
/// segment is zeros, and comparing pages takes less time than a look at each byte.
fn len_without_zeros(bytes: &[u8]) -> usize {
    const PAGE: usize = 4096;
    let pages = bytes.chunks(PAGE).rposition(|page| page != &[0; PAGE][..page.len()]);
    pages.map_or(0, |last| bytes.len().min((last + 1) * PAGE))
}
