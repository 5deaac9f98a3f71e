//! The write-ahead log: the records of a replica, durable before any message tells of them. In the
//! same directory, on the same [`Disk`], lie the snapshots that let the log be cut (`persistence`)
//! and the file that says which node owns the directory ([`DataDir`]).
//!
//! # Use
//! [`Wal::append`] encodes records into memory. [`Wal::commit`] writes everything appended since
//! the last commit, the *batch*, and returns when the batch would survive a power cut. One sync
//! therefore pays for all records that have gathered. [`Wal::open`] replays the records and returns
//! the state that they add up to. A [`LogReader`] reads entries back while the log is in use.
//!
//! # Files
//! ```text
//! wal-0000000000000007.log     a sealed segment
//! wal-0000000000000008.log     the segment being written
//! segments-7-8-5e1             the segments that must exist (`segment_range.rs`)
//! spare-0000000000000003.log   a spare: the next segment, already zeroed
//! spare-0000000000000004.tmp   a spare under construction; removed at the next start
//! ```
//! A segment is a file of fixed length (16 MiB unless set otherwise), filled with zeros before its
//! first use, so that a sync writes data and no metadata: 0.2 ms where appending to a growing file
//! takes 0.35 ms. A batch lies in one segment. A batch that does not fit into the rest of the
//! current segment begins the next one; a batch larger than a segment gets a segment of its own
//! length. `frame.rs` and `segment.rs` have the byte tables. Under a load of long batches a segment
//! gets no zeros (`bulk.rs`).
//!
//! # Rules
//! - A frame's checksum covers its content and its place. A frame's batch number proves that all
//!   earlier batches were synced. `recover.rs` derives from this which unreadable bytes are a torn
//!   tail, to be cut, and which are damage, to be refused.
//! - A batch is all or nothing: recovery never returns a part of one.
//! - The log shrinks only by dropping its oldest segment. A segment goes when a durable snapshot
//!   record covers its highest entry index, and a later durable `Held` record has replaced its
//!   eventual writes (`retention.rs`). Each segment begins with the hard state, the snapshot
//!   record, the clock and the commit index, so these never hold back an older segment. Eventual
//!   writes are not repeated: a node that holds some for long appends a `Held` now and then, or its
//!   log grows.
//! - [`WalRecord::Retain`] keeps segments for longer, unless the disk is full. A start reads only
//!   their indexes (`segment_index.rs`).
//! - A dropped segment becomes a spare. Its old frames are invalid in its new life, because the
//!   checksum includes the segment's number. So a log of steady length writes no zeros.
//! - After a failed write or sync the state of the file is unknown, so the log refuses all further
//!   work. A full disk is the exception: `commit` may be called again. A file system that writes in
//!   place lacks space only while a segment is being made, before anything depends on that segment.
//!   With copy-on-write any write or sync may lack it, and the batch is written anew (`placed.rs`).
//! - At most one write is in flight, from one thread.
//!
//! Assertions guard these rules in release builds too, so that a bug stops the node before it
//! acknowledges a write that recovery would not find. Damaged files are errors, never panics.
//!
//! # Left out
//! Compression; several logs in one file (the format allows it: each record carries its group).
//! A start repairs no damage. A running node replaces a damaged segment by a snapshot (`scrub.rs`),
//! and a tool saves the rest of a damaged log (`salvage.rs`).

mod bulk;
mod data_dir;
mod disk;
mod error;
mod evicting;
mod frame;
mod history;
mod identity;
mod offline;
mod placed;
mod reader;
mod recover;
mod retention;
mod salvage;
mod scrub;
mod segment;
mod segment_index;
mod segment_range;
mod snapshots;
mod space;
mod spare;
#[cfg(test)]
mod tests;

pub use data_dir::{
    Crashes, DataDir, DataDirError, FileWatch, LOCK, PreloadMark, StartTrace, Survey,
};
pub use disk::{Disk, FileDisk, FileReader, UnlinkedFile, keep_whole};
pub use error::{WalError, naming};
pub use identity::Identity;
pub use offline::OfflineLog;
pub use reader::LogReader;
pub use salvage::{SalvagedLog, read_despite_errors};
pub use scrub::LogScrubber;
pub use snapshots::{
    FLUSH_FILE, KEY_FILE, PLACEHOLDER, PROMISE_FILE, UNFINISHED, VALUE_FILE, data_file_hash,
    data_file_name, index_file_id, index_file_name, is_data_file, is_full, is_temporary,
    snapshot_name, snapshot_of,
};
pub use spare::SpareJob;

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{Entry, GroupId, Index, SnapshotMeta, Version};
use parking_lot::Mutex;

use crate::replica::{HardState, Recovered, WalRecord};

use bulk::{BatchLengths, BlockWriter};
use frame::{LongRecord, Place};
use history::LogOutline;
use placed::{Current, NewSegment, PlacedBatch};
use retention::{Contents, Segment};
use scrub::ScrubState;
use segment::{FORMAT, Header};
use segment_index::SegmentIndexer;
use segment_range::SegmentRange;
use spare::Spares;

/// The settings of a log.
#[derive(Clone, Copy, Debug)]
pub struct WalOptions {
    /// The length of a segment, in bytes.
    pub segment_bytes: u64,
    /// Tells this log from the logs of all other directories: the incarnation of its [`DataDir`].
    pub log_id: u64,
    /// The group whose records these are.
    pub group: GroupId,
    /// False if segments may go without an update of their recorded range: an earlier release may
    /// have run here, or a node runs during the reading.
    pub checks_oldest: bool,
}

impl WalOptions {
    /// The usual segment length: 16 MiB.
    pub const SEGMENT_BYTES: u64 = 16 << 20;

    /// The usual options for the log `log_id` of the one group there is.
    pub fn new(log_id: u64) -> WalOptions {
        WalOptions {
            segment_bytes: WalOptions::SEGMENT_BYTES,
            log_id,
            group: GroupId::default(),
            checks_oldest: false,
        }
    }
}

/// The log of one node.
pub struct Wal<D: Disk> {
    disk: Arc<D>,
    options: WalOptions,
    spares: Spares<D>,
    /// All segments that have a synced batch, in order.
    segments: VecDeque<Segment>,
    /// The range that the disk has on record.
    recorded: Option<SegmentRange>,
    scrub: Arc<Mutex<ScrubState>>,
    /// The segment that was removed last.
    unlinked: UnlinkedFile,
    /// `None` before the first commit to a new log.
    current: Option<Current<D::File>>,
    next_batch: u64,
    /// The last segment has the former format: the next batch begins a new one.
    is_outdated: bool,
    durable: Durable,
    /// The batch that has found the disk full. It comes before `batch`.
    placed: Option<PlacedBatch>,
    batch: PendingBatch,
    lengths: BatchLengths,
    /// The latest [`WalRecord::Retain`].
    retained_after: Option<Index>,
    /// `None` if the log was opened without a cache.
    indexer: Option<SegmentIndexer>,
    /// True after a write or sync that has failed for another reason than a full disk.
    failed: bool,
}

/// The state as of the last commit, which the next segment repeats at its beginning.
struct Durable {
    hard: HardState,
    snapshot: SnapshotMeta,
    clock: Version,
    commit: Index,
}

/// Records appended since the last commit.
struct PendingBatch {
    long: Vec<LongRecord>,
    /// The encoded length of `long`.
    long_bytes: usize,
    /// The frames after the last long record.
    frames: Vec<u8>,
    /// The latest hard state in the batch.
    hard: Option<HardState>,
    /// The log's entries after the batch.
    outline: LogOutline,
    /// The clock after the batch.
    clock: Version,
    /// The commit index after the batch.
    commit: Index,
    /// The batch's effect on the retention of segments.
    contents: Contents,
}

impl PendingBatch {
    fn len(&self) -> usize {
        self.long_bytes + self.frames.len()
    }

    fn push_long(&mut self, long: LongRecord) {
        self.long_bytes += long.encoded_len();
        self.long.push(long);
    }
}

impl<D: Disk> Wal<D> {
    /// Reads the log on `disk`, or begins one, and returns the state that its records add up to.
    /// All of that state is durable.
    ///
    /// # Errors
    /// [`WalError::Corrupt`], [`WalError::NewerFormat`], [`WalError::OlderFormat`],
    /// [`WalError::Full`], [`WalError::Io`].
    pub fn open(disk: Arc<D>, options: WalOptions) -> Result<(Wal<D>, Recovered), WalError> {
        Wal::open_with_cache(disk, options, None, &mut |_| ())
    }

    /// Opens the log, and shows each entry that it reads to `see`. With `cache_bytes`, it returns
    /// only that much of the committed entries, and describes the others in [`Recovered::stored`].
    /// These are retained until the first [`WalRecord::Retain`].
    ///
    /// # Errors
    /// Those of [`Wal::open`].
    pub fn open_with_cache(
        disk: Arc<D>,
        options: WalOptions,
        cache_bytes: Option<usize>,
        see: &mut dyn FnMut(&Entry),
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let found = recover::recover(&*disk, &options, cache_bytes, see)?;
        let spares = Spares::open(Arc::clone(&disk), options.segment_bytes)?;
        let current = match found.ends.last_key_value() {
            Some((&last, &end)) => {
                let file = disk.open(&segment::name(last))?;
                Some(Current { file, end, blocks: None })
            }
            _ => None,
        };
        let recovered = found.recovered;
        let Recovered { hard, snapshot, clock, commit, .. } = &recovered;
        let durable =
            Durable { hard: hard.clone(), snapshot: *snapshot, clock: *clock, commit: *commit };
        let batch = PendingBatch {
            long: Vec::new(),
            long_bytes: 0,
            frames: Vec::new(),
            hard: None,
            outline: LogOutline::of(&recovered),
            clock: *clock,
            commit: *commit,
            contents: Contents::default(),
        };
        let base = recovered.stored.as_ref().map(|stored| stored.evicted.base.index);
        let indexer = cache_bytes
            .map(|bytes| {
                SegmentIndexer::open(&*disk, options.log_id, bytes, &recovered, &found.segments)
            })
            .transpose()?;
        let mut wal = Wal {
            recorded: SegmentRange::read(&*disk)?,
            scrub: Arc::new(Mutex::new(ScrubState { ends: found.ends, damaged: 0 })),
            disk,
            options,
            spares,
            segments: found.segments,
            unlinked: UnlinkedFile::default(),
            current,
            next_batch: found.next_batch,
            is_outdated: found.format != FORMAT,
            durable,
            placed: None,
            batch,
            lengths: BatchLengths::default(),
            retained_after: base.filter(|base| *base < snapshot.index),
            indexer,
            failed: false,
        };
        // As a rule nothing is written here: the start may still refuse its snapshot.
        let first = wal.segments.front().map_or(0, |it| it.number);
        let is_current = |it: SegmentRange| {
            first <= it.oldest && wal.segments.back().is_some_and(|last| last.number == it.newest)
        };
        if !wal.recorded.is_some_and(is_current) {
            wal.record_range()?;
        }
        Ok((wal, recovered))
    }

    /// Adds records to the batch; they are in memory only until [`Wal::commit`].
    ///
    /// # Panics
    /// If an entry does not continue the log or replaces a committed entry, or if a commit index
    /// lies beyond the log. Each is a mistake of the caller that would make the log unreadable.
    pub fn append(&mut self, records: &[WalRecord]) {
        let group = self.options.group;
        let batch = &mut self.batch;
        for record in records {
            match record {
                WalRecord::Hard(hard) => {
                    batch.hard = Some(hard.clone());
                    frame::put_hard(&mut batch.frames, group, hard);
                }
                WalRecord::Entry(entry) => {
                    batch.outline.put_entry(entry.index, entry.term);
                    assert!(entry.index > batch.commit, "no entry replaces a committed entry");
                    batch.contents.entry(entry.index);
                    if let Some(indexer) = &mut self.indexer {
                        indexer.put_entry(entry);
                    }
                    if let Some(long) = frame::put_entry(&mut batch.frames, group, entry) {
                        batch.push_long(long);
                    }
                }
                WalRecord::Snapshot(meta) if meta.index >= batch.outline.snapshot().index => {
                    let keeps_log = batch.outline.put_snapshot(*meta);
                    if !keeps_log && let Some(indexer) = &mut self.indexer {
                        indexer.restart_at(*meta);
                    }
                    frame::put_snapshot(&mut batch.frames, group, *meta, keeps_log);
                }
                // An older snapshot covers nothing that the known one does not; replay would refuse
                // a snapshot record that goes back.
                WalRecord::Snapshot(_) => (),
                WalRecord::Stamped(writes) => {
                    batch.contents.stamped(writes);
                    if let Some(long) = frame::put_stamped(&mut batch.frames, group, writes) {
                        batch.push_long(long);
                    }
                }
                WalRecord::Held(writes) => {
                    batch.contents.held(writes);
                    if let Some(long) = frame::put_held(&mut batch.frames, group, writes) {
                        batch.push_long(long);
                    }
                }
                WalRecord::Clock(clock) if *clock > batch.clock => {
                    batch.clock = *clock;
                    frame::put_clock(&mut batch.frames, group, *clock);
                }
                // The clock is a maximum: an older one changes nothing.
                WalRecord::Clock(_) => (),
                WalRecord::Commit(commit) if *commit > batch.commit => {
                    assert!(*commit <= batch.outline.last(), "a commit record follows its entries");
                    batch.commit = *commit;
                    frame::put_commit(&mut batch.frames, group, *commit);
                }
                WalRecord::Commit(_) => (),
                WalRecord::Retain(after) => self.retained_after = *after,
            }
        }
    }

    /// A reader of this log, for any thread.
    pub fn reader(&self) -> LogReader<D> {
        LogReader::new(Arc::clone(&self.disk), self.options)
    }

    /// A scrubber of this log, for any thread.
    pub fn scrubber(&self) -> LogScrubber<D> {
        let (disk, state) = (Arc::clone(&self.disk), Arc::clone(&self.scrub));
        LogScrubber { disk, log_id: self.options.log_id, state }
    }

    /// True if nothing was ever committed here: there is no segment.
    pub fn is_new(&self) -> bool {
        self.segments.is_empty()
    }

    /// Bytes that wait for [`Wal::commit`].
    pub fn pending_bytes(&self) -> usize {
        self.batch.len() + self.placed.as_ref().map_or(0, |placed| placed.len)
    }

    /// Writes the batch and returns when it is durable: one write (two at the beginning of a
    /// segment, one for each megabyte in a bulk segment) and one sync. Records that were appended
    /// after a failed commit may become a batch of their own.
    ///
    /// # Errors
    /// [`WalError::Full`]: nothing is lost, call again. [`WalError::Io`]: the log is unusable until
    /// it is opened again, and every further call fails.
    pub fn commit(&mut self) -> Result<(), WalError> {
        self.commit_leaving(frame::CLOSE_LEN)
    }

    /// Commits the batch and leaves at least `reserve` bytes free in its segment.
    fn commit_leaving(&mut self, reserve: usize) -> Result<(), WalError> {
        // A failed fsync marks the pages clean on Linux: a second one would report success for
        // bytes that never reached the disk.
        if self.failed {
            return Err(io::Error::other("it has failed before; restart the node").into());
        }
        if self.pending_bytes() == 0 {
            return Ok(());
        }
        let committed = self.commit_batch(reserve);
        self.failed = matches!(committed, Err(WalError::Io(_)));
        // A follower can do with a snapshot, but no write can do without space.
        if let (Err(WalError::Full), Some(after)) = (&committed, &mut self.retained_after) {
            *after = self.durable.snapshot.index + 1;
        }
        committed
    }

    /// Commits the batch and a close record, which lets the next start tell a rotten last batch
    /// from a torn one.
    ///
    /// # Errors
    /// As [`Wal::commit`]; with [`WalError::Full`] the batch is dropped.
    pub fn close(mut self) -> Result<(), WalError> {
        self.commit()?;
        if !self.is_new() {
            self.record_range()?;
            frame::put_close(&mut self.batch.frames, self.options.group);
            // The commit has left space for the close record, so it needs no new segment.
            self.commit_leaving(0)?;
        }
        Ok(())
    }

    /// Lets the log keep up to `bytes` of dropped segments as spares, if the disk has ample space.
    /// Call it regularly, because it also removes these spares when the space is gone.
    ///
    /// # Errors
    /// The disk's.
    pub fn fit_spares(&mut self, bytes: u64) -> io::Result<()> {
        self.spares.fit(bytes)
    }

    /// True if there is a spare segment, so that the next roll needs no space.
    pub fn has_spare(&self) -> bool {
        self.spares.is_ready()
    }

    /// A job for another thread, if the log has no spare segment. Run before the current segment is
    /// full, it saves the log from making its next segment itself. `None` while a job is under way.
    pub fn spare_wanted(&self) -> Option<SpareJob<D>> {
        self.spares.wanted(self.current.as_ref()?.end > self.segments.back()?.len / 2)
    }

    fn commit_batch(&mut self, reserve: usize) -> Result<(), WalError> {
        self.write_placed()?;
        if self.batch.len() > 0 {
            self.place(reserve)?;
            self.write_placed()?;
        }
        assert!(self.pending_bytes() == 0, "a commit leaves no appended record unsynced");
        if !self.drop_oldest()?
            && let Some(indexer) = &mut self.indexer
        {
            indexer.write(&*self.disk, &mut self.segments, self.durable.snapshot.index);
        }
        Ok(())
    }

    /// Records the segments and batches that a start must find. Call it now and then: the loss of
    /// all later batches looks like a torn tail.
    ///
    /// # Errors
    /// The disk's.
    pub fn record_range(&mut self) -> io::Result<()> {
        let Some(newest) = self.segments.back().map(|segment| segment.number) else {
            // A lost log begins again with segment 1.
            return self.recorded.take().map_or(Ok(()), |range| self.disk.remove(&range.name()));
        };
        let needed = self.segments.iter().find(|it| it.is_retained(self.durable.snapshot.index));
        let range = SegmentRange {
            oldest: needed.map_or(newest, |it| it.number),
            newest,
            next_batch: self.next_batch,
        };
        if self.recorded != Some(range) {
            self.recorded = range.write(&*self.disk, self.recorded)?;
        }
        Ok(())
    }

    /// True if the current segment has space for the batch, and for `reserve` bytes after it.
    fn fits(&self, reserve: usize) -> bool {
        let (Some(current), Some(segment)) = (&self.current, self.segments.back()) else {
            return false;
        };
        let need = self.batch.len() + reserve;
        let is_damaged = segment.number <= self.scrub.lock().damaged;
        !self.is_outdated && !is_damaged && current.end + need as u64 <= segment.len
    }

    fn leaves_bulk_segment(&self) -> bool {
        self.segments.back().is_some_and(|segment| segment.is_bulk)
            && self.lengths.end_bulk()
            && self.has_spare()
    }

    /// Makes the file of a bulk segment with space for `need` bytes, if the load calls for one.
    fn make_bulk_file(&self, need: u64) -> Option<(String, u64)> {
        let len = self.options.segment_bytes;
        if need > len || !self.lengths.begin_bulk(len, self.disk.free_bytes()) {
            return None;
        }
        // A quota may refuse it. Then the spare serves, and nothing depends on the failed file.
        self.spares.reserve(len).ok()
    }

    /// Makes the file of a segment with space for the batch and `reserve` bytes after it.
    fn roll(&mut self, reserve: usize) -> io::Result<NewSegment> {
        let number = self.segments.back().map_or(1, |segment| segment.number + 1);
        let mut preamble = self.restated(number);
        let need = preamble.len() + self.batch.len() + reserve;
        // Nothing refers to the file before its first sync: a full disk leaves the log as it was.
        let bulk_file = self.make_bulk_file(need as u64);
        let is_bulk = bulk_file.is_some();
        let (file, len) =
            bulk_file.map_or_else(|| self.spares.take_or_make(need as u64, self.is_new()), Ok)?;
        let WalOptions { log_id, group, .. } = self.options;
        let header =
            Header { format: FORMAT, group, log_id, number, first_batch: self.next_batch, len };
        preamble[..segment::HEADER_LEN].copy_from_slice(&header.encode());
        let name = segment::name(number);
        self.disk.rename(&file, &name).inspect_err(|_| {
            // The next attempt makes another file. If only the sync of the directory has failed,
            // that file replaces this one, which recovery would take as never begun.
            let _ = self.disk.remove(&file);
        })?;
        let file = self.disk.open(&name)?;
        if is_bulk {
            self.disk.bypass_cache(&file);
        }
        let blocks = is_bulk.then(BlockWriter::new);
        self.current = Some(Current { file, end: preamble.len() as u64, blocks });
        self.is_outdated = false;
        let mut segment = Segment::new(number, len);
        segment.is_bulk = is_bulk;
        Ok(NewSegment { segment, preamble })
    }

    /// Space for the header of segment `number`, and the restated state, which precedes the records
    /// of its first batch and belongs to that batch.
    fn restated(&self, number: u64) -> Vec<u8> {
        let WalOptions { log_id, group, .. } = self.options;
        let mut bytes = vec![0; segment::HEADER_LEN];
        frame::put_hard(&mut bytes, group, &self.durable.hard);
        frame::put_snapshot(&mut bytes, group, self.durable.snapshot, true);
        frame::put_clock(&mut bytes, group, self.durable.clock);
        frame::put_commit(&mut bytes, group, self.durable.commit);
        let place = Place { log_id, segment: number };
        let frames = &mut bytes[segment::HEADER_LEN..];
        frame::seal(frames, place, segment::HEADER_LEN, self.next_batch, false);
        bytes
    }

    /// Gives the batch its place, with `reserve` bytes after it, and completes its frames.
    fn place(&mut self, reserve: usize) -> io::Result<()> {
        assert!(self.placed.is_none(), "a batch is placed only after the previous one is synced");
        let mut begins = None;
        if !self.fits(reserve) || self.leaves_bulk_segment() {
            // A commit that adds a segment must be free to drop one, or a busy log would only grow.
            self.unlinked = UnlinkedFile::default();
            begins = Some(self.roll(reserve)?);
        }
        let segment = begins.as_ref().map(|it| &it.segment).or(self.segments.back());
        let (segment, current) = segment.zip(self.current.as_ref()).expect("a segment is made");
        let place = Place { log_id: self.options.log_id, segment: segment.number };
        let batch = &mut self.batch;
        let (mut offset, count) = (current.end as usize, batch.long.len());
        // Recovery looks for frames only at aligned offsets, and a sync writes no new file length.
        assert!(offset.is_multiple_of(frame::ALIGN), "a batch begins at an aligned offset");
        assert!((offset + batch.len() + reserve) as u64 <= segment.len, "a batch fits its segment");
        for (at, long) in batch.long.iter_mut().enumerate() {
            let ends_batch = at + 1 == count && batch.frames.is_empty();
            long.seal(place, offset, self.next_batch, ends_batch);
            offset += long.encoded_len();
        }
        frame::seal(&mut batch.frames, place, offset, self.next_batch, true);
        self.placed = Some(PlacedBatch {
            begins,
            len: batch.len(),
            long: mem::take(&mut batch.long),
            frames: mem::take(&mut batch.frames),
            hard: batch.hard.take(),
            snapshot: batch.outline.snapshot(),
            clock: batch.clock,
            commit: batch.commit,
            contents: mem::take(&mut batch.contents),
        });
        batch.long_bytes = 0;
        Ok(())
    }

    /// Makes the placed batch durable, if there is one.
    fn write_placed(&mut self) -> io::Result<()> {
        let (Some(batch), Some(current)) = (&self.placed, &mut self.current) else { return Ok(()) };
        while let Err(error) = current.write(&*self.disk, batch) {
            // A spare holds no space for overwrites either. Its space serves better for the votes
            // and the deletions that the rest of a segment takes on other file systems.
            if !(is_full(&error) && self.spares.remove_one()) {
                return Err(error);
            }
        }
        let end = current.end;
        let batch = self.placed.take().expect("it has just been written");
        self.note_synced(batch, end)
    }

    /// Takes in a batch that is durable, and ends at the offset `end`.
    fn note_synced(&mut self, mut batch: PlacedBatch, end: u64) -> io::Result<()> {
        if let Some(NewSegment { segment, .. }) = batch.begins {
            retention::push_segment(&mut self.segments, segment);
        }
        let number = self.segments.back().expect("the batch lies in a segment").number;
        let previous_end = self.scrub.lock().ends.insert(number, end);
        assert!(
            previous_end == batch.begins.is_none().then(|| end - batch.len as u64),
            "a batch begins a segment, or begins where the previous batch ends"
        );
        assert!(
            batch.snapshot.index >= self.durable.snapshot.index
                && batch.commit >= self.durable.commit
                && batch.clock >= self.durable.clock,
            "the durable snapshot record, commit index and clock never go back"
        );
        self.lengths.note(batch.len as u64);
        // Only a durable record may release a segment, so retention learns of the batch after the
        // sync.
        retention::note_durable(&mut self.segments, batch.contents);
        self.next_batch += 1;
        if let Some(hard) = batch.hard {
            self.durable.hard = hard;
        }
        self.durable.snapshot = batch.snapshot;
        self.durable.clock = batch.clock;
        self.durable.commit = batch.commit;
        if self.batch.frames.is_empty() {
            batch.frames.clear();
            batch.frames.shrink_to(BATCH_KEPT_BYTES);
            self.batch.frames = batch.frames;
        }
        if batch.begins.is_some() { postpone_if_full(self.record_range()) } else { Ok(()) }
    }

    /// Drops the oldest segment if recovery needs nothing of it, or frees a part of the previous
    /// one. So no commit waits long. Returns false if there was nothing to do.
    ///
    /// Each commit calls it. Call it too while the log is idle or full, because no commit may come.
    ///
    /// # Errors
    /// The disk's.
    pub fn drop_oldest(&mut self) -> io::Result<bool> {
        let has_work = self.unlinked.bytes() > 0 || postpone_if_full(self.drop_segment())?;
        self.unlinked.shrink();
        Ok(has_work)
    }

    fn drop_segment(&mut self) -> io::Result<bool> {
        if self.segments.len() > 1
            && let Some(&oldest) = self.segments.front()
            && !oldest.is_retained(self.durable.snapshot.index)
            // The entry at that index stays too: a start needs the term before the first entry.
            && !self.retained_after.is_some_and(|after| oldest.is_retained(after.saturating_sub(1)))
        {
            if self.recorded.is_some_and(|range| range.oldest <= oldest.number) {
                self.record_range()?;
            }
            assert!(
                self.recorded.is_none_or(|range| range.oldest > oldest.number),
                "no segment is removed while the recorded range lists it"
            );
            let mut scrub = self.scrub.lock();
            scrub.ends.remove(&oldest.number);
            let is_suspect = oldest.number <= scrub.damaged;
            drop(scrub);
            let name = segment::name(oldest.number);
            let dropped = if oldest.is_bulk || is_suspect {
                self.disk.unlink(&name)
            } else {
                self.spares.recycle(&name, oldest.len)
            };
            self.unlinked = match dropped {
                // The scrubber has missed it, or an earlier attempt has failed only at its sync.
                Err(it) if it.kind() == io::ErrorKind::NotFound => UnlinkedFile::default(),
                dropped => dropped?,
            };
            if let Some(indexer) = &mut self.indexer {
                indexer.forget(&*self.disk, &oldest);
            }
            self.segments.pop_front();
            return Ok(true);
        }
        Ok(false)
    }
}

/// Takes a full disk for "not done", for work that is repeated later. A file system may lack space
/// even for a rename or a removal.
fn postpone_if_full<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if is_full(&error) => Ok(T::default()),
        result => result,
    }
}

/// The memory that a large batch leaves allocated for the next ones, in bytes.
const BATCH_KEPT_BYTES: usize = 4 << 20;
