//! The file `preloading`: it marks a directory that `--preload` fills, and no client has used.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::lock::{Lock, create};
use super::{DataDir, DataDirError, check_unclaimed, failed, make_dir};
use crate::wal::disk::sync_dir;

/// The mark of this data directory.
#[derive(Debug)]
pub struct PreloadMark<'a>(pub &'a Path);

impl PreloadMark<'_> {
    /// The file.
    pub fn path(&self) -> PathBuf {
        self.0.join("preloading")
    }

    /// Creates the directory and marks it durably, unless a node has used it.
    ///
    /// # Errors
    /// The directory is locked, has data of an unknown node, or cannot be written.
    pub fn set_if_new(&self) -> Result<(), DataDirError> {
        let dir = self.0;
        make_dir(dir).map_err(failed(dir))?;
        // The mark lets a later start flush all data, so it must never join acknowledged writes.
        let _lock = Lock::take(dir)?;
        if DataDir::exists(dir) {
            return Ok(());
        }
        check_unclaimed(dir)?;
        create(&self.path()).and_then(|file| file.sync_all()).map_err(failed(dir))?;
        sync_dir(dir).map_err(failed(dir))
    }

    /// The reason why a start without `--preload` cannot use a directory with the mark.
    pub fn refusal(&self) -> String {
        format!(
            "{} may have only a part of the data of Redis: name that data by --preload, or remove \
             {} to start with this part",
            self.0.display(),
            self.path().display()
        )
    }

    /// Removes the mark durably. If it came back, a start would replace acknowledged writes.
    ///
    /// # Errors
    /// Those of the system.
    pub fn remove(&self) -> io::Result<()> {
        fs::remove_file(self.path())?;
        sync_dir(self.0)
    }
}
