//! Frees the blocks of a removed file step by step.
//!
//! A file system with the option `discard` tells the device about each freed range, and syncs may
//! wait behind that request. For a whole file this takes tens of milliseconds. RocksDB truncates
//! its trash files in steps for the same reason (`bytes_max_delete_chunk`).

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

/// The bytes that one step frees.
const STEP_BYTES: u64 = 1 << 20;

/// A file without a name. Dropping it frees its remaining blocks, and so does a crash.
#[derive(Debug, Default)]
pub struct UnlinkedFile {
    file: Option<File>,
    bytes: u64,
}

impl UnlinkedFile {
    /// Takes a writable file whose removal is durable. It stays whole for a hard link, and for a
    /// reader that has called [`keep_whole`].
    pub(super) fn new(file: File) -> UnlinkedFile {
        match file.metadata() {
            Ok(metadata) if metadata.nlink() == 0 && file.try_lock().is_ok() => {
                UnlinkedFile { file: Some(file), bytes: metadata.len() }
            }
            _ => UnlinkedFile::default(),
        }
    }

    /// The length that is not freed yet.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Frees one step.
    pub fn shrink(&mut self) {
        self.bytes = self.bytes.saturating_sub(STEP_BYTES);
        let Some(file) = &self.file else { return };
        // Closing works on a full disk too, where a truncation may need a block.
        if self.bytes == 0 || file.set_len(self.bytes).is_err() {
            *self = UnlinkedFile::default();
        }
    }

    /// Frees all blocks. Other writers get their turn at the device between the steps.
    pub fn free(mut self) {
        while self.bytes > 0 {
            self.shrink();
        }
    }
}

/// Keeps the content of an open file even if its node removes it.
///
/// # Errors
/// The disk's; `NotFound` if it is removed already.
pub fn keep_whole(file: &File) -> io::Result<()> {
    // The node locks only after the removal. So a failure here means that the check below fails,
    // or that the file system has no locks, and then the node truncates nothing.
    let _ = file.try_lock_shared();
    if file.metadata()?.nlink() == 0 { Err(ErrorKind::NotFound.into()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{Disk, FileDisk};

    const LEN: u64 = 3 * STEP_BYTES;

    #[test]
    fn a_removed_file_shrinks_in_steps_and_a_late_reader_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        disk.create("file", LEN).unwrap();
        let reader = disk.open_to_read("file").unwrap();
        let mut unlinked = disk.unlink("file").unwrap();
        assert!(disk.list().unwrap().is_empty());
        unlinked.shrink();
        assert_eq!([unlinked.bytes(), disk.len(&reader).unwrap()], [LEN - STEP_BYTES; 2]);
        assert_eq!(keep_whole(&reader).unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[test]
    fn a_hard_link_and_an_early_reader_keep_the_whole_file() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(dir.path());
        disk.create("file", LEN).unwrap();
        std::fs::hard_link(dir.path().join("file"), dir.path().join("link")).unwrap();
        disk.unlink("file").unwrap().free();
        let reader = disk.open_to_read("link").unwrap();
        keep_whole(&reader).unwrap();
        disk.unlink("link").unwrap().free();
        assert_eq!(disk.len(&reader).unwrap(), LEN);
    }
}
