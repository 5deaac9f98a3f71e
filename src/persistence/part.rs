//! A file that is being written, and the steps that make it durable.
//!
//! It is written under another name, synced, renamed, and the directory synced. It is synced piece
//! by piece, so that the log's small syncs never queue behind hundreds of megabytes. Synced pieces
//! leave the page cache at once: recycled pages cost the system less than fresh ones, and as a rule
//! the file is not read before a restart.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::sync::Arc;

use nodesync_base::types::Index;
use nodesync_raft::wal::{Disk, FileReader, UNFINISHED, data_file_name, is_temporary};
use xxhash_rust::xxh3::Xxh3;

use super::files::{FileSink, NewFile, StoredFile};

/// Bytes of a snapshot between two syncs while it is written: the most that a sync of the log may
/// have to wait for at the disk, a millisecond or so.
const SYNC_BYTES: u64 = 512 << 10;

/// The bytes that a drained file frees at a time.
const DISCARD_BYTES: u64 = 1 << 20;

/// Called after each write of a snapshot. It may rest, or end the snapshot with an error.
pub type Pace<'a> = &'a dyn Fn() -> io::Result<()>;

/// A snapshot that is being written. Dropping it removes its file unless that is finished.
#[derive(Debug)]
pub struct SnapshotWriter<D: Disk> {
    disk: Arc<D>,
    file: D::File,
    /// `None` once the snapshot is finished.
    name: Option<String>,
    pub(super) offset: u64,
    synced: u64,
    /// True if the snapshot is read as soon as it is whole.
    is_read_back: bool,
}

impl<D: Disk> SnapshotWriter<D> {
    /// Begins a file under an unfinished name.
    pub fn create(disk: &Arc<D>, name: String, is_read_back: bool) -> io::Result<Self> {
        let (disk, name) = (Arc::clone(disk), name + UNFINISHED);
        let file = disk.begin(&name)?;
        Ok(SnapshotWriter { disk, file, name: Some(name), offset: 0, synced: 0, is_read_back })
    }

    /// Gives the file its final name, durably.
    pub fn finish(mut self, final_name: &str) -> io::Result<()> {
        assert!(!is_temporary(final_name), "a finished file has a name that survives a start");
        // The content becomes durable before the name: a file with a final name is whole.
        self.disk.sync(&self.file)?;
        if let Some(name) = &self.name {
            self.disk.rename(name, final_name)?;
        }
        self.name = None;
        Ok(())
    }

    /// Reads the bytes written so far, from the beginning.
    ///
    /// # Errors
    /// The disk's.
    pub fn read(&self) -> io::Result<FileReader<D>> {
        let name = self.name.as_deref().unwrap_or_default();
        let file = self.disk.open(name)?;
        Ok(FileReader::new(Arc::clone(&self.disk), file))
    }

    /// Reads the file once, and frees its space on the way. So its values can go into other files
    /// without taking that space twice.
    pub(super) fn drain(self) -> impl Read {
        Drain { part: self, offset: 0 }
    }

    /// Reads the last `len` bytes written so far.
    ///
    /// # Errors
    /// The disk's.
    pub fn read_last(&self, len: u64) -> io::Result<FileReader<D>> {
        let mut reader = self.read()?;
        reader.set_offset(self.offset.saturating_sub(len));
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

/// Reads a file through its writer, and frees the bytes that it has read.
struct Drain<D: Disk> {
    part: SnapshotWriter<D>,
    offset: u64,
}

impl<D: Disk> Read for Drain<D> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let SnapshotWriter { disk, file, .. } = &self.part;
        let len = disk.read_at(file, self.offset, bytes)?;
        self.offset += len as u64;
        if self.offset % DISCARD_BYTES < len as u64 {
            // Otherwise the space is freed with the file.
            let _ = disk.discard(file, 0..self.offset);
        }
        Ok(len)
    }
}

/// Makes the files of one snapshot.
pub(super) struct Output<'a, D> {
    disk: &'a Arc<D>,
    index: Index,
    pace: Pace<'a>,
    /// The files that it has begun.
    files: Cell<u64>,
    /// The key files and value files that are durable under their final names.
    durable_files: Cell<u64>,
    bytes: Cell<u64>,
}

impl<'a, D: Disk> Output<'a, D> {
    /// The output of the snapshot at `index`, without any file yet.
    pub fn new(disk: &'a Arc<D>, index: Index, pace: Pace<'a>) -> Output<'a, D> {
        let (files, durable_files, bytes) = Default::default();
        Output { disk, index, pace, files, durable_files, bytes }
    }

    /// The bytes that it has written.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Begins a file without a hash in its name: the root file.
    pub fn begin(&self) -> io::Result<OutputFile<'_, D>> {
        let name = format!("writing-{}", self.files.replace(self.files.get() + 1));
        let part = SnapshotWriter::create(self.disk, name, false)?;
        Ok(OutputFile { output: self, part, hash: None })
    }
}

impl<D: Disk> FileSink for Output<'_, D> {
    fn create(&self) -> io::Result<Box<dyn NewFile + '_>> {
        Ok(Box::new(OutputFile { hash: Some(Xxh3::new()), ..self.begin()? }))
    }
}

/// A file of an [`Output`].
pub(super) struct OutputFile<'a, D: Disk> {
    output: &'a Output<'a, D>,
    part: SnapshotWriter<D>,
    /// `None` for the root file, whose name has no hash.
    hash: Option<Xxh3>,
}

impl<D: Disk> OutputFile<'_, D> {
    /// The root file, ready for its final name.
    ///
    /// # Panics
    /// If another file of the snapshot is not durable: a crash could leave the manifest without it.
    pub fn into_root(self) -> SnapshotWriter<D> {
        let Output { files, durable_files, .. } = self.output;
        let is_last = durable_files.get() + 1 == files.get();
        assert!(is_last, "all files of a snapshot are synced before its root file names them");
        self.part
    }
}

impl<D: Disk> Write for OutputFile<'_, D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.part.write_all(bytes)?;
        if let Some(hash) = &mut self.hash {
            hash.update(bytes);
        }
        self.output.bytes.set(self.output.bytes.get() + bytes.len() as u64);
        (self.output.pace)()?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<D: Disk> NewFile for OutputFile<'_, D> {
    fn finish(self: Box<Self>, suffix: &str) -> io::Result<StoredFile> {
        let hash = self.hash.as_ref().map_or(0, Xxh3::digest);
        let (name, len) = (data_file_name(self.output.index, hash, suffix), self.part.offset);
        self.part.finish(&name)?;
        self.output.durable_files.update(|count| count + 1);
        Ok(StoredFile { name, len })
    }
}
