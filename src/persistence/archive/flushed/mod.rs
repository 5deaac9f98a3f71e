//! The states before flushes, which a node keeps in its own directory for a while.
//!
//! Such a state is the previous snapshot with the entries up to the flush. So a flush itself costs
//! nothing. Only when the next snapshot is about to replace both, the node pins the old snapshot
//! and copies these entries. A hold on the log would keep all later writes too. After a crash
//! before the copy, the start replays the flush and notes it again.
//!
//! Kept files cause no refusal: they go when the [`Volume`] needs their space.

mod file;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use nodesync_base::types::{Index, SnapshotMeta, UnixTime};
use nodesync_raft::wal::Disk;
use nodesync_store::Writer;
use parking_lot::Mutex;

use super::upload::unless_lost;
use crate::volume::{Expendable, Volume};
use crate::{Pinned, SnapshotWriter, Snapshots};
pub(super) use file::NO_LOG;
pub use file::{FlushFile, ReadEntries, copy_entries};

/// The most kept snapshots. Each takes a file descriptor.
const KEPT_MAX: usize = 8;

/// Several of them take at most the free space divided by this.
const FREE_PART: u64 = 4;

const NO_SPACE: &str = "the disk is short of space";

/// The kept states of one directory. Only one thread may call `save` and `trim`.
#[derive(Debug)]
pub struct KeptFlushes<D> {
    disk: Arc<D>,
    keep_ms: AtomicU64,
    /// The flushes that no snapshot covers yet.
    pending: Mutex<Vec<Flush>>,
    kept: Mutex<Vec<Kept>>,
    /// The largest of them, for INFO. The lock of `kept` is held across I/O.
    largest: Mutex<Option<Flush>>,
    volume: Arc<Volume<D>>,
    /// The volume knows the space that they take beside the snapshot of this index.
    measured_beside: AtomicU64,

    must_purge: AtomicBool,
    purged_upto: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct Flush {
    index: Index,
    time: UnixTime,
    keys: u64,
}

#[derive(Debug)]
struct Kept {
    file: FlushFile,
    len: u64,
    base: Option<Arc<Pinned>>,
}

/// A node at the moment of a call.
pub struct NodeState<'a, D: Disk> {
    /// Its snapshots.
    pub snapshots: &'a Snapshots<D>,
    /// The index of the one that its log relies on.
    pub relied_on: Index,
    /// Its clock.
    pub now: UnixTime,
}

impl<D: Disk + 'static> NodeState<'_, D> {
    fn relied_on_meta(&self) -> io::Result<SnapshotMeta> {
        match self.relied_on {
            0 => Ok(SnapshotMeta::default()),
            index => self.snapshots.find(index),
        }
    }
}

impl<D: Disk + 'static> KeptFlushes<D> {
    /// Finds the kept states at a start. Call it before any snapshot is removed.
    pub fn open(
        disk: Arc<D>,
        snapshots: &Snapshots<D>,
        relied_on: Index,
        keep_seconds: u64,
    ) -> io::Result<Self> {
        let mut kept = Vec::new();
        for (name, len) in disk.list()? {
            let Some(file) = FlushFile::parse(&name) else { continue };
            // After any other error, the next start may be able to read the snapshot.
            match unless_lost(pin(snapshots, file.base))? {
                Some(base) if file.last <= relied_on => kept.push(Kept { file, len, base }),
                // The log still has its entries, or they are useless without their snapshot.
                _ => disk.remove(&name)?,
            }
        }
        Ok(KeptFlushes {
            disk,
            keep_ms: keep_seconds.saturating_mul(1000).into(),
            pending: Mutex::default(),
            kept: Mutex::new(kept),
            largest: Mutex::default(),
            volume: Arc::clone(&snapshots.volume),
            measured_beside: Index::MAX.into(),

            must_purge: (keep_seconds == 0).into(),
            purged_upto: 0.into(),
        })
    }

    /// Changes the time for which states are kept. 0 purges all, even if another time follows.
    pub fn set_keep_seconds(&self, seconds: u64) {
        self.keep_ms.store(seconds.saturating_mul(1000), SeqCst);
        if seconds == 0 {
            let purged = std::mem::take(&mut *self.pending.lock());
            self.purged_upto.fetch_max(purged.last().map_or(0, |flush| flush.index), SeqCst);
            self.must_purge.store(true, SeqCst);
        }
    }

    /// The index that a snapshot must cover to complete a purge.
    pub fn purged_upto(&self) -> Index {
        self.purged_upto.load(SeqCst)
    }

    /// Notes the flushes of the entry that `writer` has just applied.
    pub fn note(&self, writer: &Writer) {
        let flushes = writer.mass_deletions().iter().filter(|it| it.is_flush());
        let keys: u64 = flushes.map(|flush| flush.keys).sum();
        // After a downgrade, an older program would never remove the file.
        let is_allowed = writer.members().is_some_and(|it| it.level().rules().has_undo);
        if keys > 0 && is_allowed && self.keep_ms.load(SeqCst) > 0 {
            let (index, time) = (writer.applied().index, writer.latest().time);
            self.pending.lock().push(Flush { index, time, keys });
        }
    }

    /// Keeps the states before the flushes up to `covered`. Call it before the replica learns of
    /// the snapshot at that index. After an error these states are not kept.
    pub fn save(
        &self,
        node: &NodeState<'_, D>,
        covered: Index,
        read: ReadEntries<'_>,
    ) -> io::Result<()> {
        let (mut last, mut keys) = (None, 0);
        for flush in self.pending.lock().extract_if(.., |flush| flush.index <= covered) {
            if flush.index > node.relied_on && !self.has_expired(flush.time, node) {
                (last, keys) = (Some(flush), flush.keys.max(keys));
            }
        }
        let Some(Flush { index: last, time, .. }) = last else { return Ok(()) };
        let check_space = || if self.is_short() { Err(io::Error::other(NO_SPACE)) } else { Ok(()) };
        check_space()?;
        // After a wrong clock, the log's time may be years ahead.
        let file = FlushFile { base: node.relied_on_meta()?, last, time: time.min(node.now), keys };
        let base = pin(node.snapshots, file.base)?;
        let mut part = SnapshotWriter::create(&self.disk, file.to_string(), false)?;
        let mut read = |first| check_space().and_then(|()| read(first));
        let len = copy_entries(node.relied_on, last, &mut read, &mut part)?;
        part.finish(&file.to_string())?;
        self.kept.lock().push(Kept { file, len, base });
        self.measured_beside.store(Index::MAX, SeqCst);
        Ok(())
    }

    /// Drops the states that must go. Returns the reason if one has gone before its time.
    pub fn trim(&self, node: &NodeState<'_, D>) -> io::Result<Option<&'static str>> {
        // A writer that waits for this space must not wait for ever.
        let reason =
            self.drop_due(node).inspect_err(|_| self.volume.set_held(Expendable::KeptFlushes, 0));
        let largest = self.kept.lock().iter().map(|it| it.file).max_by_key(|it| (it.keys, it.last));
        *self.largest.lock() =
            largest.map(|it| Flush { index: it.last, time: it.time, keys: it.keys });
        reason
    }

    fn drop_due(&self, node: &NodeState<'_, D>) -> io::Result<Option<&'static str>> {
        let (mut kept, mut reason) = (self.kept.lock(), None);
        let must_purge = self.must_purge.swap(false, SeqCst);

        let is_current = |it: &Kept| !must_purge && !self.has_expired(it.file.time, node);
        // The frequent flushes of a small database must not displace the one accident.
        let worth = |it: &Kept| (is_current(it), it.file.keys, it.file.last);
        while let Some(least) = (0..kept.len()).min_by_key(|at| worth(&kept[*at])) {
            if is_current(&kept[least]) {
                if self.is_short() {
                    reason = Some(NO_SPACE);
                } else if self.are_too_many(&kept, node)? {
                    reason = Some("larger or later flushes need its place");
                } else {
                    return Ok(reason);
                }
            }
            let name = kept.swap_remove(least).file.to_string();
            self.measured_beside.store(Index::MAX, SeqCst);
            self.disk.remove(&name)?;
            node.snapshots.remove_unpinned()?;
        }
        self.volume.set_held(Expendable::KeptFlushes, 0);
        Ok(reason)
    }

    fn are_too_many(&self, kept: &[Kept], node: &NodeState<'_, D>) -> io::Result<bool> {
        if self.measured_beside.load(SeqCst) != node.relied_on {
            let relied_on = pin(node.snapshots, node.relied_on_meta()?)?;
            self.volume.set_held(Expendable::KeptFlushes, bytes_beside(kept, relied_on.as_deref()));
            self.measured_beside.store(node.relied_on, SeqCst);
        }
        let are_large = self.bytes() > self.volume.free() / FREE_PART;
        Ok(kept.len() > if are_large { 1 } else { KEPT_MAX })
    }

    fn has_expired(&self, time: UnixTime, node: &NodeState<'_, D>) -> bool {
        node.now.0.saturating_sub(time.0) >= self.keep_ms.load(SeqCst)
    }

    fn is_short(&self) -> bool {
        self.volume.must_give_way(Expendable::KeptFlushes)
    }

    /// The disk space that only the kept states take.
    pub fn bytes(&self) -> u64 {
        self.volume.held(Expendable::KeptFlushes)
    }

    /// The keys of the largest flush that can be undone, and the time until which its state stays.
    pub fn undoable(&self, now: UnixTime) -> Option<(u64, UnixTime)> {
        let (kept, keep_ms) = (*self.largest.lock(), self.keep_ms.load(SeqCst));
        let describe = |it: &Flush| (it.keys, UnixTime(it.time.0.saturating_add(keep_ms)));
        self.pending.lock().iter().chain(&kept).map(describe).filter(|it| it.1 > now).max()
    }
}

/// Pins a snapshot. The empty state has no files.
fn pin<D: Disk + 'static>(
    snapshots: &Snapshots<D>,
    meta: SnapshotMeta,
) -> io::Result<Option<Arc<Pinned>>> {
    (meta.index > 0).then(|| snapshots.pin(meta)).transpose()
}

/// The length of the kept files that `relied_on` does not share.
fn bytes_beside(kept: &[Kept], relied_on: Option<&Pinned>) -> u64 {
    let mut seen: Vec<String> = Vec::new();
    let mut unseen_bytes = |snapshot: Option<&Pinned>| {
        let mut bytes = 0;
        for file in snapshot.map(Pinned::files).unwrap_or_default() {
            if let Err(at) = seen.binary_search(&file.name) {
                seen.insert(at, file.name.clone());
                bytes += file.len;
            }
        }
        bytes
    };
    unseen_bytes(relied_on);
    kept.iter().map(|it| it.len + unseen_bytes(it.base.as_deref())).sum()
}
