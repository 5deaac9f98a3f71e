//! Temporary files for the data of a cluster.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// A file in `$TMPDIR` without a name.
pub fn create() -> io::Result<File> {
    create_in(&std::env::temp_dir()).map_err(failed)
}

/// A file without a name. So no copy of the data outlives this process.
pub fn create_in(dir: &Path) -> io::Result<File> {
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let path = dir.join(format!("nodesync-{number:016x}"));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| fs::remove_file(&path).map(|()| file))
}

/// For `map_err`: a file in `$TMPDIR` cannot be written.
pub fn failed(error: io::Error) -> io::Error {
    let dir = std::env::temp_dir();
    io::Error::other(format!("{}: {error}; TMPDIR chooses another directory", dir.display()))
}
