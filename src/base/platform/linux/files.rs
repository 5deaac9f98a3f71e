//! Files and file systems.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate, fcntl_setfl, statfs};

/// Allocates the blocks of the first `len` bytes without writing them.
pub fn allocate(file: &File, len: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
}

/// Frees the blocks of these bytes, which read as zeros afterwards. A file system may refuse it.
pub fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, flags, range.start, range.end - range.start)?)
}

/// Turns direct I/O on or off, for a file without other status flags. A file system may refuse it.
pub fn set_direct(file: &File, is_direct: bool) {
    let _ = fcntl_setfl(file, if is_direct { OFlags::DIRECT } else { OFlags::empty() });
}

/// Drops bytes of a file from the page cache. It is a hint: a file system may ignore it.
pub fn drop_from_cache(file: &File, offset: u64, len: u64) {
    let _ = fadvise(file, offset, NonZeroU64::new(len), Advice::DontNeed);
}

/// `memory` or `network`, if the file system of a directory is of such a kind.
pub fn file_system_kind(dir: &Path) -> io::Result<Option<&'static str>> {
    // The numbers are those of statfs(2).
    Ok(match statfs(dir)?.f_type {
        // tmpfs, ramfs
        0x0102_1994 | 0x8584_58f6 => Some("memory"),
        // NFS, SMB, CIFS, Ceph
        0x6969 | 0x517b | 0xff53_4d42 | 0x00c3_6400 => Some("network"),
        _ => None,
    })
}
