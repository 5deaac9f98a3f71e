//! What a node with cold values asks of its snapshots. No other memory depends on the atomics here.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::{Record, SnapshotMeta, Spill};
use nodesync_base::values::StoredPages;
use nodesync_base::values::cold::Unreadable;
use nodesync_raft::wal::Disk;

use super::files::{FileStream, Tiering};
use super::manifest::Manifest;
use super::snapshots::Snapshots;
use super::value_files::ReadCounters;

/// Deletions alone are worth a snapshot from the length of a file divided by this on.
const GAIN_PART: u64 = 64;

/// Garbage waits while the data shrinks by this much in a second, …
const DRAIN_BYTES_MIN: u64 = 32 << 20;

/// … if the disk has this much headroom, which writers do not use up before the next look.
const DRAIN_HEADROOM_MIN: u64 = 2 << 30;

impl<D: Disk + 'static> Snapshots<D> {
    /// Turns tiering on or off, for the next start or snapshot. Cold values stay readable.
    pub fn set_tiering(&self, tiering: Option<Tiering>) {
        let mut setting = self.directory.tiering.lock();
        let former = mem::replace(&mut *setting, tiering);
        // Unchanged values need their new form too.
        let len_min = |it: Tiering| it.value_len_min;
        self.directory
            .must_start_over
            .fetch_or(former.map(len_min) != tiering.map(len_min), Relaxed);
    }

    /// The settings of tiering, if it is on.
    pub fn tiering(&self) -> Option<Tiering> {
        *self.directory.tiering.lock()
    }

    /// The memory that a start without tiering needs for a snapshot that was written with it.
    /// `None` for any other snapshot, also for a damaged one.
    pub fn tiered_bytes(&self, meta: SnapshotMeta) -> Option<u64> {
        let mut root = FileStream::root(Arc::clone(&self.directory.source), meta);
        Some(Manifest::read(&mut root).ok()??.tiered_bytes).filter(|bytes| *bytes > 0)
    }

    /// Lets this many value files stay open between reads.
    pub fn keep_open(&self, files: usize) {
        self.directory.open_files.open_max.store(files, Relaxed);
    }

    /// The stubs of the values that the latest snapshot has written or moved. The store must adopt
    /// them in the order of their snapshots. It may be late: the next snapshot offers them again.
    pub fn take_stubs(&self) -> Vec<Record> {
        mem::take(&mut *self.stubs.lock())
    }

    /// The blocks of resident pages, always as of the latest snapshot.
    pub fn stored_pages(&self) -> Arc<dyn StoredPages> {
        self.directory.clone()
    }

    /// Writes values into files that the next snapshot takes over.
    pub fn spill(&self) -> Arc<dyn Spill> {
        self.spill.clone()
    }

    /// Takes the bytes by which the data has shrunk in the last second. The garbage of a fast drain
    /// waits for its end: a device that discards files reads only half as fast meanwhile.
    pub fn note_drain(&self, bytes: u64, disk_headroom: u64) {
        let may_wait = self.tiering().is_some() && disk_headroom >= DRAIN_HEADROOM_MIN;
        self.directory.postpones_garbage.store(may_wait && bytes >= DRAIN_BYTES_MIN, Relaxed);
    }

    /// True if a snapshot would free or replace files, although the log may not need one. The state
    /// has `data_bytes` of [logical memory](nodesync_store::Stats::memory). It never waits.
    pub fn wants_snapshot(&self, data_bytes: u64) -> bool {
        let Some(previous) = self.previous.try_lock() else { return false };
        let Some(previous) = &*previous else { return false };
        let is_outdated = previous.is_outdated || self.directory.must_start_over.load(Relaxed);
        let gain_min = self.limits.file_bytes / GAIN_PART;
        is_outdated && self.tiering().is_some()
            || self.volume.lacks_headroom() && previous.values.may_free_space(data_bytes)
            || previous.values.wants_snapshot(&self.directory, data_bytes, gain_min)
    }

    /// Makes the next snapshots replace a damaged file. A value file stays as long as a cold value
    /// needs one of its unreadable blocks. Returns the number of a value file.
    pub fn condemn(&self, name: &str) -> Option<u32> {
        self.directory.condemn(name)
    }

    /// The blocks that could not be read since the last call.
    pub fn take_failures(&self) -> Vec<Unreadable> {
        mem::take(&mut *self.directory.open_files.failures.lock())
    }

    /// The counters of the reads of cold values.
    pub fn counters(&self) -> &ReadCounters {
        &self.directory.open_files.counters
    }
}
