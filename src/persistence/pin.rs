//! A snapshot that stays on the disk while it is sent, uploaded, or kept for an undo.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use nodesync_base::types::SnapshotMeta;
use nodesync_raft::wal::{Disk, data_file_hash, snapshot_name};
use nodesync_store::Snapshot;
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::files::{FileSource, FileStream, LoadError, StoredFile, read_exact};
use super::manifest::Manifest;
use super::value_files::Directory;

/// The bytes of one read, while a file is verified.
const READ_LEN: usize = 256 << 10;

/// The files of a snapshot. None of them is removed before this value is dropped.
pub struct Pinned {
    meta: SnapshotMeta,
    files: Vec<StoredFile>,
    source: Arc<dyn FileSource>,
    directory: Arc<Directory>,
}

impl Pinned {
    pub(super) fn open<D: Disk + 'static>(
        disk: &Arc<D>,
        meta: SnapshotMeta,
        directory: &Arc<Directory>,
    ) -> io::Result<Pinned> {
        let name = snapshot_name(meta);
        let file = disk.open_to_read(&name)?;
        let root = StoredFile { name: name.clone(), len: disk.len(&file)? };
        let source: Arc<dyn FileSource> =
            Arc::new(OpenRoot { disk: Arc::clone(disk), name, file: Mutex::new(file) });
        let manifest = Manifest::read(&mut FileStream::root(Arc::clone(&source), meta))?;
        let files = manifest.unwrap_or_default().files().cloned().chain([root]).collect();
        Ok(Pinned { meta, files, source, directory: Arc::clone(directory) })
    }

    /// The snapshot's index and term.
    pub fn meta(&self) -> SnapshotMeta {
        self.meta
    }

    /// All its files. The root file is the last.
    pub fn files(&self) -> &[StoredFile] {
        &self.files
    }

    /// Reads all of one of its files, and checks it without building a value. Returns the XXH3 hash
    /// that a copy must have.
    ///
    /// # Errors
    /// The disk's, or `InvalidData` with the name of the file. If the file is damaged or missing,
    /// the next snapshots replace it.
    pub fn verify(&self, file: &StoredFile) -> io::Result<u64> {
        // The hash comes first, so that the check finds any lasting damage that it has taken in.
        let hash = data_file_hash(&file.name).map_or_else(|| self.hash(file), Ok);
        let checked = hash.and_then(|hash| self.check(file).map(|()| hash));
        checked.map_err(io::Error::from).inspect_err(|error| {
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::NotFound) {
                self.directory.condemn(&file.name);
            }
        })
    }

    pub(super) fn check(&self, file: &StoredFile) -> Result<(), LoadError> {
        let Some(expected) = data_file_hash(&file.name) else {
            let mut root = FileStream::root(Arc::clone(&self.source), self.meta);
            Manifest::read(&mut root)?;
            let outline = Snapshot::read_outline(&mut root);
            return outline.map(drop).map_err(|error| LoadError::of(&file.name, error));
        };
        if self.hash(file)? != expected {
            return Err(LoadError::corrupt(&file.name, 0, "hash of the file"));
        }
        Ok(())
    }

    fn hash(&self, file: &StoredFile) -> Result<u64, LoadError> {
        let (mut hash, mut piece) = (Xxh3::new(), Vec::new());
        for offset in (0..file.len).step_by(READ_LEN) {
            piece.resize((file.len - offset).min(READ_LEN as u64) as usize, 0);
            read_exact(self, &file.name, offset, &mut piece)?;
            hash.update(&piece);
        }
        Ok(hash.digest())
    }
}

impl FileSource for Pinned {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        self.source.read_file(name, offset, bytes)
    }
}

impl fmt::Debug for Pinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pinned").field(&self.meta).finish()
    }
}

/// A directory with one root file held open: a second snapshot of the same index takes its name.
struct OpenRoot<D: Disk> {
    disk: Arc<D>,
    name: String,
    file: Mutex<D::File>,
}

impl<D: Disk> FileSource for OpenRoot<D> {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        if name == self.name {
            return self.disk.read_at(&self.file.lock(), offset, bytes);
        }
        self.disk.read_file(name, offset, bytes)
    }
}
