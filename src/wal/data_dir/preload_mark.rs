//! The file `preloading`: it marks a directory that has only a part of the data of `--preload`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::lock::create;
use super::make_dir;
use crate::wal::disk::sync_dir;

/// The mark of this data directory.
#[derive(Debug)]
pub struct PreloadMark<'a>(pub &'a Path);

impl PreloadMark<'_> {
    /// The file.
    pub fn path(&self) -> PathBuf {
        self.0.join("preloading")
    }

    /// Sets the mark durably, and creates the directory if it is missing.
    ///
    /// # Errors
    /// Those of the system.
    pub fn set(&self) -> io::Result<()> {
        make_dir(self.0)?;
        create(&self.path())?.sync_all()?;
        sync_dir(self.0)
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
