//! Keeps SAVE from destroying an RDB file that Redis has written.
//!
//! Both programs use the same file name. So a node marks its own files, and gives an unmarked file
//! a second name before replacing it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The name of the auxiliary field with which a node begins its RDB file.
pub const MARK: &[u8] = b"nodesync-ver";

/// The number of bytes before [`MARK`]: the header, an opcode and a length.
const MARK_OFFSET: usize = 11;

/// True if a node has written this file by SAVE.
pub fn is_own_dump(path: &Path) -> bool {
    let mut head = [0; MARK_OFFSET + MARK.len()];
    let mut read = || File::open(path)?.read_exact(&mut head);
    path.is_file() && read().is_ok() && head.ends_with(MARK)
}

/// Keeps the file under a second name, if Redis has written it.
pub fn keep_original(path: &Path) -> io::Result<()> {
    if path.is_file() && !is_own_dump(path) {
        keep_as(path, "redis")?;
    }
    Ok(())
}

/// Gives a file the second name `NAME.EXTENSION`, with a number if that is taken. Returns the new
/// path.
pub fn keep_as(path: &Path, extension: &str) -> io::Result<PathBuf> {
    let path = fs::canonicalize(path)?;
    let inode = path.metadata()?.ino();
    let (mut kept, mut number) = (path.with_added_extension(extension), 1);
    while let Ok(other) = kept.symlink_metadata() {
        if other.ino() == inode {
            return Ok(kept);
        }
        number += 1;
        kept = path.with_added_extension(format!("{extension}-{number}"));
    }
    // Some volumes have no hard links, and Linux may refuse one to another user's file.
    fs::hard_link(&path, &kept).or_else(|_| fs::rename(&path, &kept))?;
    Ok(kept)
}
