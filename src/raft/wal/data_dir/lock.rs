//! The lock that keeps a second process out of a data directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::{DataDirError, FILE_MODE, LOCK, failed};

/// The locks of a directory, held while this value lives.
#[derive(Debug)]
pub(super) struct Lock {
    _dir: File,
    _file: File,
}

impl Lock {
    /// Takes the locks, unless another process has them.
    pub fn take(dir: &Path) -> Result<Lock, DataDirError> {
        let locked = |file: &File| match file.try_lock() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Err(DataDirError::Locked { dir: dir.into() }),
            Err(TryLockError::Error(error)) => Ok(Some(error)),
        };
        // Some file systems, NFS among them, lock no directory. There the file alone protects.
        let own = File::open(dir).map_err(failed(dir))?;
        locked(&own)?;
        let file = create(&dir.join(LOCK)).map_err(failed(dir))?;
        match locked(&file)? {
            None => Ok(Lock { _dir: own, _file: file }),
            Some(error) => Err(failed(dir)(error)),
        }
    }
}

/// Creates or empties a file that only its owner may read.
pub(super) fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(FILE_MODE).open(path)
}
