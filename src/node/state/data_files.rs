//! Access to the log and the snapshots for the threads that do not own them.
//!
//! The thread `wal` owns the log, but links, the archive and repairs must read it. The thread
//! `snapshot` does the slow work on files and on memory, which other threads only queue for it.

use std::time::Duration;

use crossbeam_channel::Sender;
use nodesync_persistence::archive::flushed::KeptFlushes;
use nodesync_raft::wal::{FileDisk, LogScrubber};

use super::queues::SnapshotWork;
use crate::process::files::{FileLogReader, FileSnapshots, FileWal};

/// The files of the data directory, and the queue of the thread `snapshot`.
pub struct DataFiles {
    log_reader: FileLogReader,
    snapshots: FileSnapshots,
    kept_flushes: KeptFlushes<FileDisk>,
    log_scrubber: LogScrubber<FileDisk>,
    snapshot_work: Sender<SnapshotWork>,
}

impl DataFiles {
    pub fn new(
        log: &FileWal,
        snapshots: FileSnapshots,
        kept_flushes: KeptFlushes<FileDisk>,
        snapshot_work: Sender<SnapshotWork>,
    ) -> DataFiles {
        let (log_reader, log_scrubber) = (log.reader(), log.scrubber());
        DataFiles { log_reader, snapshots, kept_flushes, log_scrubber, snapshot_work }
    }

    /// A reader of the log for one thread.
    pub fn new_log_reader(&self) -> FileLogReader {
        self.log_reader.clone()
    }

    /// Verifies the log, for the thread `repair`.
    pub fn log_scrubber(&self) -> &LogScrubber<FileDisk> {
        &self.log_scrubber
    }

    /// The snapshot files, and the space on their volume.
    pub fn snapshots(&self) -> &FileSnapshots {
        &self.snapshots
    }

    /// The states before FLUSHALL and FLUSHDB that the node keeps for `keep-flushed`.
    pub fn kept_flushes(&self) -> &KeptFlushes<FileDisk> {
        &self.kept_flushes
    }

    /// Queues work for the thread `snapshot`. The work is dropped if that thread has ended, which
    /// happens only when the node stops.
    pub fn submit(&self, work: SnapshotWork) {
        let _ = self.snapshot_work.send(work);
    }

    /// Changes `keep-flushed`, and lets the thread `snapshot` drop the states that are older.
    pub fn keep_flushes_for(&self, time: Duration) {
        self.kept_flushes.set_keep_seconds(time.as_secs());
        self.submit(SnapshotWork::TrimFlushes);
    }

    /// Reports that a write has found the disk full. True if other files will be deleted soon.
    pub fn reclaim_space(&self) -> bool {
        self.snapshots.volume.note_full()
            && self.snapshot_work.send(SnapshotWork::TrimFlushes).is_ok()
    }
}
