//! Files and file systems.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;

/// Always fails, so that the caller writes zeros instead.
pub fn allocate(_file: &File, _len: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always fails, and leaves the blocks to the file until it is removed.
pub fn punch_hole(_file: &File, _range: Range<u64>) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Leaves all writes to the page cache.
pub fn set_direct(_file: &File, _is_direct: bool) {}

/// Leaves the page cache to the system.
pub fn drop_from_cache(_file: &File, _offset: u64, _len: u64) {}

/// Recognizes no kind: each system names its file systems in another way.
pub fn file_system_kind(_dir: &Path) -> io::Result<Option<&'static str>> {
    Ok(None)
}
