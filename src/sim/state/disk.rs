//! A node's directory: the real log and the real snapshot files, on a disk in memory that can lose
//! power, fail, fill up and rot. Beside it stands a model of the log: the records that a start must
//! find.
//!
//! A sync takes time, so a crash may come in the middle of it. The simulator then does the
//! unfinished work after all, on a disk that stops after a random number of changes, and chance
//! decides which of the unsynced changes survive the power cut. So the power may fail at every
//! moment of a write, a sync, a rename and a removal.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::{fmt, io};

use nodesync_base::rng::Rng;
use nodesync_base::types::{Entry, Members, NodeId, SnapshotMeta};
use nodesync_persistence::{
    Limits, LoadError, OutgoingSnapshot, Salvaged, SnapshotWriter, Snapshots,
};
use nodesync_raft::replica::{DiskSpace, Greeting, HardState, Recovered, StoredEntries, WalRecord};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::{Disk as _, LogScrubber, SpareJob, VALUE_FILE, Wal, WalError, WalOptions};
use nodesync_store::{Snapshot, SnapshotError};

use super::log_model::LogModel;
use crate::LogJob;

/// A crash interrupts the unfinished work within this many changes of the disk.
const CRASH_WITHIN: u64 = 14;

/// That number while a snapshot is written into key files.
const CRASH_WITHIN_KEY_FILES: u64 = 60;

/// The reason why a node cannot start from its directory.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// The log.
    #[error("{0}")]
    Log(#[from] WalError),
    /// The snapshot that the log relies on.
    #[error("{0}")]
    Snapshot(#[from] LoadError),
    /// The log holds neither the synced records nor these and the ones that were being written.
    #[error("{0}")]
    Forgotten(String),
}

/// A copy of a directory, as a backup makes it.
#[derive(Debug)]
pub struct DirectoryCopy {
    pub files: MemoryDisk,
    /// Those in which a bit has flipped, if the start has salvaged them.
    pub rotten: BTreeSet<String>,
    pub synced: LogModel,
    pub boots: Vec<u64>,
    pub has_log: bool,
}

impl DirectoryCopy {
    /// What `node` says of the copy when it starts from it.
    pub fn greeting(&self, node: NodeId, directory: u64, boot: u64) -> Greeting {
        let boots: Vec<u64> = self.boots.iter().copied().chain([boot]).collect();
        let last = self.synced.last_index();
        Greeting::of(node, &self.synced.hard, (directory, &boots), last, Members::default())
    }
}

/// A node's own directory, put aside.
#[derive(Debug)]
pub struct OwnDirectory {
    pub disk: SimDisk,
    pub incarnation: u64,
    pub boots: Vec<u64>,
    pub has_log: bool,
}

/// The way in which a process dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Death {
    /// With its machine: unsynced changes may be lost.
    PowerCut,
    /// Alone, as by kill -9: the system still writes all changes that it was given.
    Killed,
}

/// A node's directory, with the work that is under way in it.
pub struct SimDisk {
    pub files: Arc<MemoryDisk>,
    snapshots: Snapshots<MemoryDisk>,
    /// True if a snapshot may write many files.
    has_key_files: bool,
    /// The log's snapshot and the count of name changes, after the latest removal of older ones.
    tidied: Cell<Option<(SnapshotMeta, u64)>>,
    /// Open while a process runs.
    log: Option<Wal<MemoryDisk>>,
    /// The sum of all synced jobs.
    pub synced: LogModel,
    /// The same with the jobs that were being written when the process died. A start finds one or
    /// the other.
    doubtful: Option<LogModel>,
    /// True while no entry finds space, as if each were longer than the spare segments.
    pub is_stuck: bool,
    /// True once the log has found no space. It then gives up the entries retained for peers.
    pub was_full: bool,
    /// True once a node has measured a bounded capacity, which also bounds those entries.
    pub was_small: bool,
    /// True if reads of value files may have failed since the latest start.
    pub has_failed_reads: bool,
    /// True if it is about to lose the value that `checks/lost_values.rs` edits.
    pub is_doomed: bool,
    /// True if a start goes on despite damaged files, …
    pub may_salvage: bool,
    /// … and what the latest one has then read in place of its snapshot.
    pub salvaged: Option<Salvaged>,
    /// Jobs being synced.
    writing: Vec<LogJob>,
    /// The jobs in `writing` are appended. (A full disk may make them wait for their sync.)
    appended: bool,
    /// Jobs that wait.
    queue: VecDeque<LogJob>,
}

impl Default for SimDisk {
    fn default() -> SimDisk {
        SimDisk::of(Arc::new(MemoryDisk::new()))
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("synced", &self.synced.hard).finish_non_exhaustive()
    }
}

impl SimDisk {
    /// A disk with these files, whose log was never opened.
    pub fn of(files: Arc<MemoryDisk>) -> SimDisk {
        SimDisk {
            snapshots: Snapshots::new(Arc::clone(&files)),
            files,
            has_key_files: false,
            tidied: Cell::new(None),
            log: None,
            synced: LogModel::default(),
            doubtful: None,
            is_stuck: false,
            was_full: false,
            was_small: false,
            has_failed_reads: false,
            is_doomed: false,
            may_salvage: false,
            salvaged: None,
            writing: Vec::new(),
            appended: false,
            queue: VecDeque::new(),
        }
    }

    /// A disk whose log holds these records; `None` if it cannot hold them.
    pub fn holding(log_id: u64, segment_bytes: u64, records: &[WalRecord]) -> Option<SimDisk> {
        let mut disk = SimDisk::default();
        let options = WalOptions { segment_bytes, ..WalOptions::new(log_id) };
        let (mut log, _) = Wal::open(Arc::clone(&disk.files), options).ok()?;
        log.append(records);
        log.close().ok()?;
        records.iter().try_for_each(|record| disk.synced.apply(record)).ok()?;
        Some(disk)
    }

    /// Forgets what an earlier process knew of the snapshots. New ones are cut by these limits, or
    /// else by those of a server.
    pub fn reset_snapshots(&mut self, limits: Option<Limits>) {
        self.snapshots =
            Snapshots::with_limits(Arc::clone(&self.files), limits.unwrap_or_default());
        self.has_key_files = limits.is_some();
        self.tidied.set(None);
    }

    /// A process starts: reads the log, and the snapshot that it relies on.
    pub fn open(
        &mut self,
        log_id: u64,
        segment_bytes: u64,
    ) -> Result<(Recovered, Option<Snapshot>), Unreadable> {
        let options = WalOptions { segment_bytes, checks_oldest: true, ..WalOptions::new(log_id) };
        let (log, recovered) = Wal::open(Arc::clone(&self.files), options)?;
        let meta = recovered.snapshot;
        let resumed = (meta.index > 0).then(|| self.snapshots.resume(meta, Ok)).transpose();
        let failure = resumed.as_ref().err().filter(|_| self.may_salvage);
        self.salvaged = failure.and_then(|failed| self.snapshots.salvage(meta, failed));
        let snapshot = if self.salvaged.is_some() { None } else { resumed? };
        let found = LogModel::new(&recovered);
        // A crash may lose the jobs that were being written, and may keep them. Nothing else is
        // right.
        if found != self.synced && Some(&found) != self.doubtful.as_ref() {
            let synced = &self.synced;
            let doubtful = &self.doubtful;
            let how = format!("found {found}, synced {synced}, perhaps {doubtful:?}");
            return Err(Unreadable::Forgotten(how));
        }
        self.synced = found;
        self.doubtful = None;
        self.log = Some(log);
        self.snapshots.remove_unfinished().map_err(WalError::from)?;
        Ok((recovered, snapshot))
    }

    /// Opens the log again as a server does: with only `cache_bytes` of its entries in memory.
    pub fn reopen_with_cache(
        &mut self,
        options: WalOptions,
        cache_bytes: usize,
    ) -> Result<Recovered, WalError> {
        self.log = None;
        let files = Arc::clone(&self.files);
        let (log, recovered) =
            Wal::open_with_cache(files, options, Some(cache_bytes), &mut |_| ())?;
        self.log = Some(log);
        Ok(recovered)
    }

    /// True if the open log never had a record.
    pub fn is_new(&self) -> bool {
        self.log.as_ref().is_some_and(Wal::is_new)
    }

    /// The first record of a new log.
    pub fn begin_log(&mut self) -> Result<(), WalError> {
        let Some(log) = &mut self.log else { return Ok(()) };
        log.append(&[WalRecord::Hard(HardState::default())]);
        log.commit()
    }

    /// The scrubber of the open log.
    pub fn log_scrubber(&self) -> LogScrubber<MemoryDisk> {
        self.log.as_ref().expect("a process runs").scrubber()
    }

    /// Reads entries back from the open log.
    pub fn read_entries(&self, entries: StoredEntries) -> io::Result<Vec<Entry>> {
        self.log.as_ref().ok_or(io::ErrorKind::NotConnected)?.reader().read(entries)
    }

    /// Queues a job behind all others.
    pub fn push(&mut self, job: LogJob) {
        self.queue.push_back(job);
    }

    /// Takes all jobs that wait and begins to sync them. False if there are none, or a sync is
    /// under way.
    pub fn begin_sync(&mut self) -> bool {
        let idle = self.writing.is_empty() && !self.queue.is_empty();
        if idle {
            self.writing.extend(self.queue.drain(..));
            self.appended = false;
        }
        idle
    }

    /// Writes and syncs. Returns the jobs that are durable now.
    ///
    /// # Errors
    /// After [`WalError::Full`] the jobs wait for the next attempt. Any other error is final.
    pub fn end_sync(&mut self) -> Result<Vec<LogJob>, WalError> {
        let Some(log) = &mut self.log else { return Ok(Vec::new()) };
        let mut records = self.writing.iter().flat_map(|job| &job.records);
        if self.is_stuck && records.any(|record| matches!(record, WalRecord::Entry(_))) {
            return Err(WalError::Full);
        }
        // After a full disk the log has the records already: only its commit is repeated.
        if !self.appended {
            self.writing.iter().for_each(|job| log.append(&job.records));
            self.appended = true;
        }
        log.commit()?;
        let synced = std::mem::take(&mut self.synced);
        self.synced = self.with_written(synced);
        Ok(std::mem::take(&mut self.writing))
    }

    /// Adds the jobs that are being written. No record fails here: `Node::check_records` has
    /// applied each one when the replica decided it.
    fn with_written(&self, mut view: LogModel) -> LogModel {
        for record in self.writing.iter().flat_map(|job| &job.records) {
            let _ = view.apply(record);
        }
        view
    }

    /// A job for a spare segment, if the log wants one.
    pub fn spare_wanted(&self) -> Option<SpareJob<MemoryDisk>> {
        self.log.as_ref().and_then(Wal::spare_wanted)
    }

    /// Drops the segments that a snapshot has released, and measures the disk.
    pub fn trim_and_measure(&mut self) -> io::Result<Option<DiskSpace>> {
        let Some(log) = &mut self.log else { return Ok(None) };
        while log.drop_oldest()? {}
        self.snapshots.volume.measure(&mut || log.space())
    }

    /// True if the log has a spare segment.
    pub fn has_spare(&self) -> bool {
        self.log.as_ref().is_some_and(Wal::has_spare)
    }

    /// Writes and syncs everything and closes the log, as a clean stop does.
    pub fn close(&mut self) -> Result<(), WalError> {
        // First the jobs that are being written, then those that wait.
        let written = self.end_sync().and_then(|_| {
            self.begin_sync();
            self.end_sync()
        });
        self.note_doubt();
        self.queue.clear();
        self.writing.clear();
        let closed = self.log.take().map_or(Ok(()), Wal::close);
        self.files.kill();
        written.and(closed)
    }

    /// The next start may find the jobs that are being written, or not.
    fn note_doubt(&mut self) {
        if !self.writing.is_empty() {
            self.doubtful = Some(self.with_written(self.synced.clone()));
        }
    }

    /// The process dies in the middle of its threads' work: that of the log, and `unfinished`.
    /// `rest` is the remainder of the process, whose destructors must not touch the disk any more.
    pub fn die<T>(&mut self, death: Death, rng: &mut Rng, unfinished: Unfinished, rest: T) {
        self.queue.clear();
        self.note_doubt();
        let is_long = self.has_key_files && unfinished.snapshot.is_some();
        let within = if is_long { CRASH_WITHIN_KEY_FILES } else { CRASH_WITHIN };
        self.files.stop_after(self.files.changes() + rng.below(within));
        let Unfinished { snapshot, part, spare } = unfinished;
        // The threads of the log and of snapshots work side by side: either may be the first to
        // come to the change at which the disk stops.
        let mut log_is_next = rng.chance(1, 2);
        for _ in 0..2 {
            if log_is_next && self.log.is_some() {
                let _ = self.end_sync();
            } else {
                let _ = snapshot.as_ref().map(|snapshot| self.write(snapshot.clone()));
            }
            log_is_next = !log_is_next;
        }
        if let Some((part, meta)) = part {
            let _ = self.snapshots.finish(part, meta);
        }
        if self.has_key_files {
            self.remove_older_snapshots();
        }
        let _ = spare.map(SpareJob::run);
        // A process that dies runs no destructors: those that run here find a dead disk.
        self.files.stop_after(self.files.changes());
        self.log = None;
        self.writing.clear();
        drop(rest);
        match death {
            Death::PowerCut => self.files.power_cut(rng),
            Death::Killed => self.files.kill(),
        }
    }

    /// Makes a snapshot durable. Returns the bytes written.
    pub fn write(&self, snapshot: Snapshot) -> io::Result<u64> {
        self.snapshots.write(snapshot, &|| Ok(()))
    }

    /// Opens a snapshot to be sent.
    pub fn open_to_send(
        &self,
        meta: SnapshotMeta,
        bytes: u64,
    ) -> io::Result<OutgoingSnapshot<MemoryDisk>> {
        self.snapshots.open_to_send(meta, bytes)
    }

    /// The snapshot files.
    pub fn snapshots(&self) -> &Snapshots<MemoryDisk> {
        &self.snapshots
    }

    /// Verifies a received snapshot, and makes it durable.
    pub fn verify(
        &self,
        part: SnapshotWriter<MemoryDisk>,
        meta: SnapshotMeta,
    ) -> Result<Snapshot, SnapshotError> {
        self.snapshots.accept(part, meta, &|| Ok(()))
    }

    /// Removes the snapshots that are older than the one that the log relies on.
    pub fn remove_older_snapshots(&self) {
        let state = || (self.synced.snapshot, self.files.name_changes());
        // Each heartbeat may ask for it, and a removal reads all manifests.
        if self.tidied.get() != Some(state()) || self.snapshots.has_unpinned() {
            let removed = self.snapshots.remove_older(self.synced.snapshot);
            self.tidied.set(removed.is_ok().then(state));
        }
    }

    /// True if there is a file of this name.
    pub fn has(&self, name: &str) -> bool {
        self.files.open(name).is_ok()
    }

    /// Flips a bit of a sealed segment or a snapshot. Returns the name of the file; `None` if there
    /// is no such file. With tiering value files are spared: they have faults of their own.
    pub fn rot(&self, rng: &mut Rng, has_tiering: bool) -> Option<String> {
        let mut names = self.files.list().ok()?;
        // Only sealed files: damage at the end of the last segment looks like a torn write.
        let last = names.iter().map(|(name, _)| name).filter(|name| is_segment(name)).max();
        let last = last.cloned();
        names.retain(|(name, len)| {
            let sealed = is_segment(name) && Some(name) != last.as_ref();
            let is_spared = has_tiering && name.ends_with(VALUE_FILE);
            *len > 0 && !is_spared && (sealed || name.starts_with("snapshot-"))
        });
        let (name, len) = names.get(rng.below(names.len() as u64) as usize)?;
        self.files.flip_bit(name, rng.below(len * 8) as usize);
        Some(name.clone())
    }
}

fn is_segment(name: &str) -> bool {
    name.starts_with("wal-")
}

/// Work on the disk that a process leaves unfinished when it dies.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// Being written.
    pub snapshot: Option<Snapshot>,
    /// Being verified.
    pub part: Option<(SnapshotWriter<MemoryDisk>, SnapshotMeta)>,
    /// Being made.
    pub spare: Option<SpareJob<MemoryDisk>>,
}

/// A snapshot on its way to a node.
pub type IncomingSnapshot = nodesync_persistence::IncomingSnapshot<MemoryDisk>;
