//! Named files, as a snapshot is read from them and written to them.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use nodesync_base::types::{COLD_LEN_MIN, SnapshotMeta};
use nodesync_raft::wal::{Disk, is_full, snapshot_name};
use nodesync_store::SnapshotError;

/// The sizes by which snapshots are cut into files. Tests and the simulator make them tiny.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A file ends near this length.
    pub file_bytes: u64,
    /// A snapshot rewrites at least this many bytes of unchanged slots. A state of fewer bytes is
    /// written as an image.
    pub lap_bytes_min: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { file_bytes: 64 << 20, lap_bytes_min: 4 << 20 }
    }
}

/// The settings of snapshots whose values may leave the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiering {
    /// A shorter value stays in its key file, and in memory.
    pub value_len_min: usize,
    /// The memory for long documents, sketches and strings that change between all snapshots. They
    /// get no stubs, so that a snapshot writes only their changed pages.
    pub resident_bytes: u64,
}

impl Default for Tiering {
    fn default() -> Tiering {
        Tiering { value_len_min: COLD_LEN_MIN, resident_bytes: 0 }
    }
}

/// A source of the files of a snapshot: a data directory, or an archive.
///
/// A reader goes through all key files side by side, each at ascending offsets, 64 KiB at a time.
/// So a remote source should fetch the files into a directory first.
pub trait FileSource: Send + Sync {
    /// Reads at most the length of `bytes` from `offset` on. Returns 0 at the end of the file, and
    /// `NotFound` if there is no such file.
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;
}

impl<D: Disk> FileSource for D {
    // A snapshot may have more files than the process has descriptors, so none stays open.
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        self.read_at(&self.open_to_read(name)?, offset, bytes)
    }
}

/// Fills `bytes` from `offset` on. A file that ends before is damaged.
pub(super) fn read_exact(
    source: &dyn FileSource,
    name: &str,
    mut offset: u64,
    mut bytes: &mut [u8],
) -> Result<(), LoadError> {
    while !bytes.is_empty() {
        let len = source.read_file(name, offset, bytes).map_err(|it| LoadError::of(name, it))?;
        if len == 0 {
            return Err(LoadError::corrupt(name, offset, "cut off"));
        }
        (offset, bytes) = (offset + len as u64, &mut bytes[len..]);
    }
    Ok(())
}

/// One file of a source as a stream.
pub(super) struct FileStream {
    pub source: Arc<dyn FileSource>,
    pub name: String,
    pub offset: u64,
}

impl FileStream {
    /// The root file of a snapshot, from its beginning.
    pub fn root(source: Arc<dyn FileSource>, meta: SnapshotMeta) -> FileStream {
        FileStream { source, name: snapshot_name(meta), offset: 0 }
    }
}

impl Read for FileStream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.source.read_file(&self.name, self.offset, bytes)?;
        self.offset += len as u64;
        Ok(len)
    }
}

/// The directory in which a snapshot makes its files.
pub(super) trait FileSink {
    /// Begins a file. Several may be open at once.
    fn create(&self) -> io::Result<Box<dyn NewFile + '_>>;
}

/// A file that is being written, without a buffer. Dropping it removes it.
pub(super) trait NewFile: Write {
    /// Makes the file durable, and returns it. Its name ends with `suffix`.
    fn finish(self: Box<Self>, suffix: &str) -> io::Result<StoredFile>;
}

/// A file of a snapshot. The name of a key file or a value file holds a hash of its content, so
/// equal names mean equal bytes, also on different nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFile {
    /// Its name in the directory.
    pub name: String,
    /// Its length in bytes.
    pub len: u64,
}

/// Why a snapshot cannot be read, and the file that is at fault.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {error}")]
pub struct LoadError {
    /// The name of the file.
    pub file: String,
    /// The fault.
    pub error: SnapshotError,
}

impl LoadError {
    pub(super) fn of(file: &str, error: impl Into<SnapshotError>) -> LoadError {
        LoadError { file: file.into(), error: error.into() }
    }

    pub(super) fn corrupt(file: &str, offset: u64, what: &'static str) -> LoadError {
        LoadError::of(file, SnapshotError::Corrupt { offset, what })
    }

    /// True if values had to be spilled, and have found no space.
    pub fn lacks_space(&self) -> bool {
        matches!(&self.error, SnapshotError::Io(error) if is_full(error))
    }

    /// False if the file may be sound, because only this process has failed to use it.
    pub fn is_damage(&self) -> bool {
        let SnapshotError::Io(error) = &self.error else { return true };
        error.kind() != ErrorKind::PermissionDenied && !is_full(error)
    }

    /// True if the file does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(&self.error, SnapshotError::Io(error) if error.kind() == ErrorKind::NotFound)
    }
}

impl From<LoadError> for io::Error {
    fn from(failed: LoadError) -> io::Error {
        match &failed.error {
            SnapshotError::Io(error) => io::Error::new(error.kind(), failed),
            _ => io::Error::new(ErrorKind::InvalidData, failed),
        }
    }
}
