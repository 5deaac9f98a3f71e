//! Files that hold snapshots of the state, beside the log: their names, and the steps that make
//! them durable. The store writes and reads their content.
//!
//! ```text
//! snapshot-0000000000000a17-0000000000000003.image   as of index 0xa17, whose entry is of term 3
//! writing.part, from-5001-0.part, backup-1.part      unfinished; removed at the next start
//! ```
//! A snapshot is written under another name, synced, renamed, and the directory synced: a file with
//! a snapshot's name is whole. It is synced piece by piece, so that the log's small syncs never
//! queue behind hundreds of megabytes. Synced pieces leave the page cache at once: recycled pages
//! cost the system less than fresh ones, and as a rule the file is not read before a restart. A
//! snapshot that is being sent stays readable after its removal.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::disk::{Disk, FileDisk};
use crate::replica::Chunk;
use crate::types::{Index, NodeId, SnapshotMeta, Term};

const SUFFIX: &str = ".image";
pub(super) const UNFINISHED: &str = ".part";

/// Holds space for a small snapshot, in case another program fills the volume. As an unfinished
/// file it is removed at each start, which needs a free block too.
pub(super) const PLACEHOLDER: &str = "placeholder.part";

/// The placeholder takes the volume divided by this, …
const PLACEHOLDER_PART: u64 = 64;

/// … but no more than this.
const PLACEHOLDER_BYTES_MAX: u64 = 2 << 20;

/// Bytes of a snapshot between two syncs while it is written: the most that a sync of the log may
/// have to wait for at the disk, a millisecond or so.
const SYNC_BYTES: u64 = 512 << 10;

/// The snapshots in a node's directory.
#[derive(Debug)]
pub struct Snapshots<D> {
    disk: Arc<D>,
    /// Numbers the files that come from peers, and those for backups.
    next_part: AtomicU64,
}

impl Snapshots<FileDisk> {
    /// Makes the placeholder, or gives it its full length. The next call repeats a failed attempt.
    pub fn hold_space(&self) {
        let (wanted, free) = (self.placeholder_bytes(), self.disk.free_bytes().unwrap_or(0));
        let len = match self.disk.open(PLACEHOLDER).and_then(|file| self.disk.len(&file)) {
            Ok(held) if held < wanted && wanted < free / 2 => wanted,
            // A start on a full volume has used some of its space, and a spare segment would take
            // the rest. The file system needs a few blocks of its own.
            Err(error) if error.kind() == io::ErrorKind::NotFound => wanted.min(free - free / 16),
            _ => 0,
        };
        if len > 0 {
            let _ = self.disk.reserve(PLACEHOLDER, len);
        }
    }

    /// Removes the placeholder, if a snapshot of about `least` to `most` bytes may need its space.
    pub fn release_space(&self, least: u64, most: u64) {
        let len = self.placeholder_bytes();
        // A hopeless attempt would only offer the space to the program that has filled the volume.
        if self.disk.free_bytes().is_some_and(|free| free < most + len && least < free + len) {
            let _ = self.disk.remove(PLACEHOLDER);
        }
    }

    fn placeholder_bytes(&self) -> u64 {
        (self.disk.volume_bytes().unwrap_or(0) / PLACEHOLDER_PART).min(PLACEHOLDER_BYTES_MAX)
    }
}

impl<D: Disk> Snapshots<D> {
    /// The snapshots on `disk`.
    pub fn new(disk: Arc<D>) -> Snapshots<D> {
        Snapshots { disk, next_part: AtomicU64::new(0) }
    }

    /// Removes the files that an earlier process left unfinished.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        for (name, _) in self.disk.list()? {
            if name.ends_with(UNFINISHED) {
                self.disk.remove(&name)?;
            }
        }
        Ok(())
    }

    /// The name of the file that holds this snapshot.
    pub fn name(meta: SnapshotMeta) -> String {
        let SnapshotMeta { index, term } = meta;
        format!("snapshot-{index:016x}-{term:016x}{SUFFIX}")
    }

    /// Opens a snapshot to be read from its beginning.
    ///
    /// # Errors
    /// The disk's; `NotFound` if there is none of that snapshot.
    pub fn open(&self, meta: SnapshotMeta) -> io::Result<SnapshotReader<D>> {
        let file = self.disk.open(&Snapshots::<D>::name(meta))?;
        Ok(SnapshotReader { disk: Arc::clone(&self.disk), file, offset: 0 })
    }

    /// Opens a snapshot to be sent, in chunks of `chunk_bytes`.
    ///
    /// # Errors
    /// See [`Snapshots::open`].
    pub fn open_to_send(
        &self,
        meta: SnapshotMeta,
        chunk_bytes: u64,
    ) -> io::Result<OutgoingSnapshot<D>> {
        let snapshot = self.open(meta)?;
        let total = self.disk.len(&snapshot.file)?;
        Ok(OutgoingSnapshot { snapshot, meta, total, chunk_bytes })
    }

    /// Begins the file for a snapshot of this node's own state. There is one at a time.
    ///
    /// # Errors
    /// The disk's.
    pub fn begin(&self) -> io::Result<SnapshotWriter<D>> {
        self.create("writing".into(), false)
    }

    /// Begins the file for the rest of a backup that must leave the memory. It is never finished.
    ///
    /// # Errors
    /// The disk's.
    pub fn begin_for_backup(&self) -> io::Result<SnapshotWriter<D>> {
        self.create(format!("backup-{}", self.next_part.fetch_add(1, Ordering::Relaxed)), true)
    }

    /// Begins the file for a snapshot from a peer.
    fn begin_from(&self, peer: NodeId) -> io::Result<SnapshotWriter<D>> {
        // A name of its own, because an earlier snapshot of this peer may still be under
        // verification. Relaxed: only the numbers' difference matters, and no other memory depends
        // on them.
        let number = self.next_part.fetch_add(1, Ordering::Relaxed);
        self.create(format!("from-{peer}-{number}"), true)
    }

    fn create(&self, name: String, is_read_back: bool) -> io::Result<SnapshotWriter<D>> {
        let name = name + UNFINISHED;
        let file = self.disk.begin(&name)?;
        let disk = Arc::clone(&self.disk);
        Ok(SnapshotWriter { disk, file, name: Some(name), offset: 0, synced: 0, is_read_back })
    }

    /// Gives a whole file the name of this snapshot, durably.
    ///
    /// # Errors
    /// The disk's; then the file is removed.
    pub fn finish(&self, mut snapshot: SnapshotWriter<D>, meta: SnapshotMeta) -> io::Result<()> {
        // The content becomes durable before the name: a file with a snapshot's name is whole.
        self.disk.sync(&snapshot.file)?;
        if let Some(name) = &snapshot.name {
            self.disk.rename(name, &Snapshots::<D>::name(meta))?;
        }
        snapshot.name = None;
        Ok(())
    }

    /// Removes all snapshots older than `meta`. Call it only after the log's snapshot record of
    /// `meta` is durable: until then recovery needs the older snapshot.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_older(&self, meta: SnapshotMeta) -> io::Result<()> {
        self.remove_before(meta, meta)
    }

    /// At a start: removes the snapshots that a crash has left beside `kept`, as far as the log up
    /// to `last` makes them redundant. They would take the space of the next snapshot.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_redundant(&self, kept: SnapshotMeta, last: Index) -> io::Result<()> {
        self.remove_before(SnapshotMeta { index: last + 1, term: 0 }, kept)
    }

    fn remove_before(&self, end: SnapshotMeta, kept: SnapshotMeta) -> io::Result<()> {
        let (end, kept) = (Snapshots::<D>::name(end), Snapshots::<D>::name(kept));
        for (name, _) in self.disk.list()? {
            // Fixed-width hexadecimal numbers sort by name as by index and term.
            if name.ends_with(SUFFIX) && name < end && name != kept {
                self.disk.remove(&name)?;
            }
        }
        Ok(())
    }
}

/// A snapshot as a stream of bytes.
#[derive(Debug)]
pub struct SnapshotReader<D: Disk> {
    disk: Arc<D>,
    file: D::File,
    offset: u64,
}

impl<D: Disk> Read for SnapshotReader<D> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.disk.read_at(&self.file, self.offset, bytes)?;
        self.offset += len as u64;
        Ok(len)
    }
}

/// A snapshot that is being written. Dropping it removes its file unless [`Snapshots::finish`] took
/// it.
#[derive(Debug)]
pub struct SnapshotWriter<D: Disk> {
    disk: Arc<D>,
    file: D::File,
    /// `None` once the snapshot is finished.
    name: Option<String>,
    offset: u64,
    synced: u64,
    /// True if the snapshot is read as soon as it is whole.
    is_read_back: bool,
}

impl<D: Disk> SnapshotWriter<D> {
    /// Reads the bytes written so far, from the beginning.
    ///
    /// # Errors
    /// The disk's.
    pub fn read(&self) -> io::Result<SnapshotReader<D>> {
        let name = self.name.as_deref().unwrap_or_default();
        let file = self.disk.open(name)?;
        Ok(SnapshotReader { disk: Arc::clone(&self.disk), file, offset: 0 })
    }

    /// Reads the last `len` bytes written so far.
    ///
    /// # Errors
    /// The disk's.
    pub fn read_last(&self, len: u64) -> io::Result<SnapshotReader<D>> {
        let mut reader = self.read()?;
        reader.offset = self.offset.saturating_sub(len);
        Ok(reader)
    }
}

impl<D: Disk> Write for SnapshotWriter<D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.disk.write_at(&self.file, self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= SYNC_BYTES {
            self.disk.sync(&self.file)?;
            // A snapshot from a peer is verified next: it should still be in the page cache then.
            if !self.is_read_back {
                // The piece just synced is left out: its pages are not on the system's lists yet,
                // and to fetch them there the system would interrupt every processor.
                self.disk.forget(&self.file, 0, self.synced);
            }
            self.synced = self.offset;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<D: Disk> Drop for SnapshotWriter<D> {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            // A file that cannot be removed now is removed at the next start.
            let _ = self.disk.remove(name);
        }
    }
}

/// A snapshot on its way to a peer.
#[derive(Debug)]
pub struct OutgoingSnapshot<D: Disk> {
    snapshot: SnapshotReader<D>,
    meta: SnapshotMeta,
    total: u64,
    chunk_bytes: u64,
}

impl<D: Disk> OutgoingSnapshot<D> {
    /// The usual length of a chunk, in bytes: small enough that heartbeats between two chunks are
    /// never late.
    pub const CHUNK_BYTES: u64 = 256 << 10;

    /// The next chunk; `None` after the last.
    ///
    /// # Errors
    /// The disk's.
    pub fn next(&mut self, term: Term) -> io::Result<Option<Chunk>> {
        let OutgoingSnapshot { meta, total, chunk_bytes, .. } = *self;
        let offset = self.snapshot.offset;
        if offset == total {
            return Ok(None);
        }
        let mut data = vec![0; (total - offset).min(chunk_bytes) as usize];
        self.snapshot.read_exact(&mut data)?;
        Ok(Some(Chunk { term, meta, offset, total, data: data.into() }))
    }
}

/// A snapshot on its way from a peer, written as its chunks come. Owned by the link's reader.
#[derive(Debug)]
pub struct IncomingSnapshot<D: Disk> {
    snapshot: SnapshotWriter<D>,
    meta: SnapshotMeta,
    total: u64,
}

impl<D: Disk> IncomingSnapshot<D> {
    /// Takes a chunk in; returns the file when it is complete. A chunk that does not continue the
    /// snapshot begins a new one if it is a first chunk, and is dropped if not.
    ///
    /// # Errors
    /// The disk's.
    pub fn take(
        incoming: &mut Option<IncomingSnapshot<D>>,
        snapshots: &Snapshots<D>,
        from: NodeId,
        chunk: &Chunk,
    ) -> io::Result<Option<SnapshotWriter<D>>> {
        // The peer restarts from offset 0 after a lost link, or with a newer snapshot (§7, figure
        // 13: a chunk at offset 0 creates a new file). Assignment removes the old file.
        if chunk.offset == 0 {
            let snapshot = snapshots.begin_from(from)?;
            *incoming = Some(IncomingSnapshot { snapshot, meta: chunk.meta, total: chunk.total });
        }
        let Some(open) = incoming else { return Ok(None) };
        // Chunks are written in order and never beyond the announced length. A chunk of another
        // snapshot is left over from an earlier sending.
        let offset = open.snapshot.offset;
        let fits = offset + chunk.data.len() as u64 <= open.total;
        if (open.meta, offset, open.total) != (chunk.meta, chunk.offset, chunk.total) || !fits {
            return Ok(None);
        }
        open.snapshot.write_all(&chunk.data)?;
        let is_complete = open.snapshot.offset == open.total;
        Ok(if is_complete { incoming.take().map(|complete| complete.snapshot) } else { None })
    }
}

/// True if the error means that there was no room on the disk.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryDisk;
    use crate::wal::FileDisk;

    const META: SnapshotMeta = SnapshotMeta { index: 7, term: 2 };

    fn names<D: Disk>(disk: &D) -> Vec<String> {
        let mut names: Vec<_> = disk.list().unwrap().into_iter().map(|(name, _)| name).collect();
        names.sort();
        names
    }

    fn write<D: Disk>(snapshots: &Snapshots<D>, meta: SnapshotMeta, bytes: &[u8]) {
        let mut snapshot = snapshots.begin().unwrap();
        snapshot.write_all(bytes).unwrap();
        snapshots.finish(snapshot, meta).unwrap();
    }

    fn read<D: Disk>(snapshots: &Snapshots<D>, meta: SnapshotMeta) -> Vec<u8> {
        let mut bytes = Vec::new();
        snapshots.open(meta).unwrap().read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn a_snapshot_has_its_name_only_when_it_is_whole<D: Disk>(disk: Arc<D>) {
        let snapshots = Snapshots::new(Arc::clone(&disk));
        let mut snapshot = snapshots.begin().unwrap();
        snapshot.write_all(b"half").unwrap();
        assert_eq!(names(&*disk), ["writing.part"]);
        drop(snapshot);
        assert!(names(&*disk).is_empty());
        write(&snapshots, META, b"whole");
        assert_eq!(names(&*disk), [Snapshots::<D>::name(META)]);
        assert_eq!(read(&snapshots, META), b"whole");
        let later = SnapshotMeta { index: 8, term: 2 };
        write(&snapshots, later, b"later");
        let mut sending = snapshots.open_to_send(META, 3).unwrap();
        snapshots.remove_older(later).unwrap();
        assert_eq!(names(&*disk), [Snapshots::<D>::name(later)]);
        let first = sending.next(5).unwrap().unwrap();
        assert_eq!((first.offset, first.total, &first.data[..]), (0, 5, &b"who"[..]));
    }

    #[test]
    fn a_file_with_a_snapshots_name_is_whole_and_stays_readable_while_it_is_sent() {
        let dir = tempfile::tempdir().unwrap();
        a_snapshot_has_its_name_only_when_it_is_whole(Arc::new(FileDisk::new(dir.path())));
        a_snapshot_has_its_name_only_when_it_is_whole(Arc::new(MemoryDisk::new()));
    }

    #[test]
    fn a_start_keeps_its_snapshot_and_those_beyond_its_log() {
        let disk = Arc::new(MemoryDisk::new());
        let snapshots = Snapshots::new(Arc::clone(&disk));
        let at = |index| SnapshotMeta { index, term: 2 };
        for index in [5, 7, 9, 10] {
            write(&snapshots, at(index), b"whole");
        }
        snapshots.remove_redundant(at(7), 9).unwrap();
        assert_eq!(names(&*disk), [at(7), at(10)].map(Snapshots::<MemoryDisk>::name));
    }

    #[test]
    fn chunks_make_the_same_snapshot_and_misplaced_ones_are_dropped() {
        let disk = Arc::new(MemoryDisk::new());
        let snapshots = Snapshots::new(Arc::clone(&disk));
        write(&snapshots, META, b"0123456789");
        let chunks = |bytes: u64| {
            let mut outgoing = snapshots.open_to_send(META, bytes).unwrap();
            std::iter::from_fn(|| outgoing.next(3).unwrap()).collect::<Vec<_>>()
        };
        let mut incoming = None;
        let mut take =
            |chunk: &Chunk| IncomingSnapshot::take(&mut incoming, &snapshots, NodeId(9), chunk);
        let chunks = chunks(4);
        assert_eq!(chunks.len(), 3);
        assert!(take(&chunks[1]).unwrap().is_none(), "nothing has begun");
        assert!(take(&chunks[0]).unwrap().is_none());
        assert!(take(&chunks[2]).unwrap().is_none(), "one is missing");
        assert!(take(&chunks[0]).unwrap().is_none(), "a first chunk begins a new snapshot");
        assert!(take(&chunks[1]).unwrap().is_none());
        let snapshot = take(&chunks[2]).unwrap().expect("complete");
        let mut bytes = Vec::new();
        snapshot.read().unwrap().read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes, b"0123456789");
        snapshots.remove_unfinished().unwrap();
        drop(snapshot);
        assert_eq!(names(&*disk), [Snapshots::<MemoryDisk>::name(META)]);
    }
}
