//! The disk as the log needs it ([`Disk`]), and the operating system's ([`FileDisk`]).
//!
//! Recovery relies on this contract: `create`, `rename` and `remove` return only when the change
//! would survive a power cut; `write_at` promises nothing until `sync` has returned; a sector of
//! 512 bytes is either written or not. Each change may fail for lack of space. After a failed sync
//! only bytes that are written again count.

mod file_reader;
mod unlinked;

pub use file_reader::FileReader;
pub use unlinked::{UnlinkedFile, keep_whole};

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nodesync_base::platform::files;
use rustix::fs::{Access, StatVfs, access, statvfs};
use rustix::io::{pwritev, retry_on_intr};

use super::error::naming;

/// The mode of each file in a data directory: only its owner may read and write it.
pub(super) const FILE_MODE: u32 = 0o600;

/// A directory of files, as the log needs it. The thread that makes spare segments shares it.
pub trait Disk: Send + Sync {
    /// An open file. It stays the same file when it is renamed or removed.
    type File: Send + Sync + Debug;

    /// Names and lengths (bytes) of all files. A file that another thread renames or removes
    /// meanwhile may be missing, or be there under both names.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;

    /// The bytes that may still be written; `None` if the file system does not tell.
    fn free_bytes(&self) -> Option<u64>;

    /// All bytes of a file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Makes a file of `len` zeros whose blocks are allocated, so that writing into it changes no
    /// metadata and a sync has none to write. On an error no file is left; `StorageFull` and
    /// `QuotaExceeded` mean that there was no space.
    fn create(&self, name: &str, len: u64) -> io::Result<()>;

    /// As [`Disk::create`], for a file that is written once. Its blocks are only reserved, so the
    /// first sync has metadata to write.
    fn reserve(&self, name: &str, len: u64) -> io::Result<()> {
        self.create(name, len)
    }

    /// Gives a file another name, and replaces a file that had it.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Removes a large file, but leaves it to the caller when its blocks are freed.
    fn unlink(&self, name: &str) -> io::Result<UnlinkedFile> {
        self.remove(name).map(|()| UnlinkedFile::default())
    }

    /// Begins an empty file that grows as it is written, and replaces one that had the name. The
    /// name need not survive a power cut before the file is renamed.
    fn begin(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file for reading, also on a volume that takes no writes.
    fn open_to_read(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }

    /// The length of a file, in bytes.
    fn len(&self, file: &Self::File) -> io::Result<u64>;

    /// Reads from `offset` (bytes) on, at most the length of `bytes`; returns 0 at the file's end.
    fn read_at(&self, file: &Self::File, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset` (bytes): within the file's length, or at the end of a file
    /// that grows.
    fn write_at(&self, file: &Self::File, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Writes slices one after the other, as [`Disk::write_at`] writes one. It may change `slices`.
    fn write_slices_at(
        &self,
        file: &Self::File,
        mut offset: u64,
        slices: &mut [IoSlice<'_>],
    ) -> io::Result<()> {
        for slice in slices {
            self.write_at(file, offset, slice)?;
            offset += slice.len() as u64;
        }
        Ok(())
    }

    /// Returns when everything written to the file would survive a power cut (fdatasync; on macOS
    /// `F_FULLFSYNC`).
    fn sync(&self, file: &Self::File) -> io::Result<()>;

    /// Asks for direct I/O. It lasts while all writes to this open file are aligned. A read
    /// that is not aligned fails with `InvalidInput`.
    fn bypass_cache(&self, _file: &Self::File) {}

    /// Drops these bytes from the page cache: they are synced and will not be read soon.
    fn forget(&self, _file: &Self::File, _offset: u64, _len: u64) {}

    /// Frees the space of these bytes, unless the file system cannot. They read as zeros then,
    /// which the next sync makes durable.
    fn discard(&self, file: &Self::File, range: Range<u64>) -> io::Result<()>;

    /// The size of the file system; `None` if it does not tell.
    fn volume_bytes(&self) -> Option<u64> {
        None
    }
}

/// A directory of the operating system.
#[derive(Clone, Debug)]
pub struct FileDisk {
    dir: PathBuf,
}

impl FileDisk {
    /// The files in `dir`, which exists.
    pub fn new(dir: impl Into<PathBuf>) -> FileDisk {
        FileDisk { dir: dir.into() }
    }

    fn volume(&self) -> Option<StatVfs> {
        // A file system without a size, such as ramfs, reports no blocks at all.
        statvfs(&self.dir).ok().filter(|volume| volume.f_blocks > 0)
    }

    /// Checks that the directory exists and takes files.
    pub fn check(&self) -> io::Result<()> {
        if !fs::metadata(&self.dir)?.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        Ok(access(&self.dir, Access::WRITE_OK | Access::EXEC_OK)?)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn fill(path: &Path, len: u64) -> io::Result<()> {
        // Zeros are written rather than reserved by fallocate: the first write into a reserved
        // block changes metadata.
        const ZEROS: &[u8] = &[0; 1 << 18];
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(FILE_MODE);
        let mut file = options.open(path)?;
        let mut left = len;
        while left > 0 {
            let part = left.min(ZEROS.len() as u64) as usize;
            file.write_all(&ZEROS[..part])?;
            left -= part as u64;
        }
        file.sync_all()
    }

    fn sync_dir(&self) -> io::Result<()> {
        sync_dir(&self.dir)
    }
}

impl Disk for FileDisk {
    type File = File;

    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut found = Vec::new();
        for item in fs::read_dir(&self.dir).map_err(|e| naming(&self.dir, e))? {
            let item = item?;
            // A name that is not UTF-8 is not the log's.
            if let (Ok(name), true) = (item.file_name().into_string(), item.file_type()?.is_file())
            {
                match item.metadata() {
                    Ok(metadata) => found.push((name, metadata.len())),
                    // Another thread has renamed or removed it since its name was read: segments
                    // come and go while the snapshot thread looks for old snapshots.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(naming(&item.path(), error)),
                }
            }
        }
        Ok(found)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.volume().map(|volume| volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.path(name);
        fs::read(&path).map_err(|e| naming(&path, e))
    }

    fn create(&self, name: &str, len: u64) -> io::Result<()> {
        let path = self.path(name);
        FileDisk::fill(&path, len).map_err(|error| {
            // Report the first error; a file that cannot be removed now goes at the next start.
            let _ = fs::remove_file(&path);
            naming(&path, error)
        })?;
        self.sync_dir()
    }

    fn reserve(&self, name: &str, len: u64) -> io::Result<()> {
        let reserved = self.begin(name).and_then(|file| {
            files::allocate(&file, len)?;
            file.sync_all()
        });
        match reserved {
            Ok(()) => self.sync_dir(),
            // The disk is full, or the file system cannot reserve blocks: writing zeros shows
            // which, and cleans up.
            Err(_) => self.create(name, len),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.path(from);
        fs::rename(&path, self.path(to)).map_err(|e| naming(&path, e))?;
        self.sync_dir()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        fs::remove_file(&path).map_err(|e| naming(&path, e))?;
        self.sync_dir()
    }

    fn unlink(&self, name: &str) -> io::Result<UnlinkedFile> {
        let file = self.open(name);
        self.remove(name)?;
        Ok(file.map(UnlinkedFile::new).unwrap_or_default())
    }

    fn begin(&self, name: &str) -> io::Result<File> {
        let path = self.path(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(FILE_MODE);
        options.open(&path).map_err(|e| naming(&path, e))
    }

    fn open(&self, name: &str) -> io::Result<File> {
        let path = self.path(name);
        OpenOptions::new().read(true).write(true).open(&path).map_err(|e| naming(&path, e))
    }

    fn open_to_read(&self, name: &str) -> io::Result<File> {
        let path = self.path(name);
        File::open(&path).map_err(|e| naming(&path, e))
    }

    fn len(&self, file: &File) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn read_at(&self, file: &File, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        FileExt::read_at(file, bytes, offset)
    }

    fn write_at(&self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match file.write_all_at(bytes, offset) {
            // The file system may accept direct I/O, and then demand a larger alignment.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                files::set_direct(file, false);
                file.write_all_at(bytes, offset)
            }
            written => written,
        }
    }

    fn write_slices_at(
        &self,
        file: &File,
        mut offset: u64,
        mut slices: &mut [IoSlice<'_>],
    ) -> io::Result<()> {
        // This drops empty slices at the front, so a write of no bytes is a failure.
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            let len = retry_on_intr(|| pwritev(file, slices, offset))?;
            if len == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
            offset += len as u64;
            IoSlice::advance_slices(&mut slices, len);
        }
        Ok(())
    }

    // Measured on two cores: O_DIRECT and O_DSYNC save at most a tenth of the time of a sync, which
    // dozens of clients share, and O_DSYNC through the page cache is slower. Only long batches
    // gain by O_DIRECT (`bulk.rs`), and they still need this sync.
    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn bypass_cache(&self, file: &File) {
        files::set_direct(file, true);
    }

    fn forget(&self, file: &File, offset: u64, len: u64) {
        files::drop_from_cache(file, offset, len);
    }

    fn discard(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        files::punch_hole(file, range)
    }

    fn volume_bytes(&self) -> Option<u64> {
        self.volume().map(|volume| volume.f_blocks.saturating_mul(volume.f_frsize))
    }
}

/// Returns when the names in `dir` would survive a power cut.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|e| naming(dir, e))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_created_file_has_its_length_and_keeps_what_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        disk.create("a", 600_001).unwrap();
        disk.rename("a", "b").unwrap();
        let file = disk.open("b").unwrap();
        disk.write_at(&file, 600_000, b"x").unwrap();
        disk.sync(&file).unwrap();
        disk.forget(&file, 0, 600_001);
        assert_eq!(disk.list().unwrap(), [("b".to_owned(), 600_001)]);
        let bytes = disk.read("b").unwrap();
        assert_eq!((bytes[0], bytes[600_000]), (0, b'x'));
        disk.remove("b").unwrap();
        assert!(disk.list().unwrap().is_empty());
    }

    #[test]
    fn a_write_that_direct_io_refuses_goes_through_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        let file = disk.begin("a").unwrap();
        disk.bypass_cache(&file);
        disk.write_at(&file, 1, b"odd").unwrap();
        assert_eq!(disk.read("a").unwrap(), b"\0odd");
    }

    #[test]
    fn more_slices_than_one_call_takes_are_all_written() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        let pieces: Vec<_> = (0..=3_000_usize).map(|at| vec![at as u8; at % 5]).collect();
        let mut slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        disk.write_slices_at(&disk.begin("a").unwrap(), 3, &mut slices).unwrap();
        assert_eq!(disk.read("a").unwrap()[3..], pieces.concat());
    }

    #[test]
    fn files_that_come_and_go_do_not_disturb_a_listing() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        disk.create("stays", 1).unwrap();
        let (done, path) = (AtomicBool::new(false), |name: &str| dir.path().join(name));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    for number in 0..50 {
                        fs::write(path(&format!("comes-{number}")), b"x").unwrap();
                    }
                    for number in 0..50 {
                        fs::remove_file(path(&format!("comes-{number}"))).unwrap();
                    }
                }
            });
            let listings: Vec<_> = (0..2_000).map(|_| disk.list()).collect();
            done.store(true, Ordering::Relaxed);
            for listing in listings {
                assert!(listing.unwrap().contains(&("stays".to_owned(), 1)));
            }
        });
    }

    #[test]
    fn only_the_owner_may_read_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        disk.create("segment", 1).unwrap();
        disk.begin("snapshot").unwrap();
        for name in ["segment", "snapshot"] {
            let mode = fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
    }

    #[test]
    fn an_error_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let error = FileDisk::new(dir.path()).open("missing").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().contains("missing"));
    }
}
