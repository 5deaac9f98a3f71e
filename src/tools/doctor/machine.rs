//! What the machine gives a node: space and open files. The disk is measured as for `bench`.

use std::io;
use std::path::Path;

use nodesync_base::platform::files::file_system_kind;
use rustix::fs::statvfs;
use rustix::process::{Resource, getrlimit};

/// The place of a directory.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// Bytes that a node may still write.
    pub free: u64,
    /// Bytes of the whole file system.
    pub total: u64,
    /// Its kind, if that is unfit or worth a thought.
    pub kind: Option<&'static str>,
}

/// The space at a directory.
pub fn space(dir: &Path) -> io::Result<Space> {
    let volume = statvfs(dir)?;
    Ok(Space {
        free: volume.f_bavail * volume.f_frsize,
        total: volume.f_blocks * volume.f_frsize,
        kind: file_system_kind(dir)?,
    })
}

/// The most files and connections that a process of this user may open; `None` without a limit.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}
