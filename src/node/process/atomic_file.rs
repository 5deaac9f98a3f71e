//! Replaces a file atomically: a reader, also after a power loss, finds either all of the old
//! content or all of the new. Writes a temporary file, syncs it, renames it, and syncs the
//! directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces a file with the content that `fill` writes. The file keeps its permissions, and a
/// symbolic link keeps its target. A new file gets `mode`, less the umask.
///
/// The nodes of one machine may share the file, so the temporary file's name includes `node`. The
/// node's next attempt removes a temporary file that a crash has left.
pub fn replace(
    path: &Path,
    node: u64,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let temporary = path.with_added_extension(format!("tmp-{node:x}"));
    let _ = fs::remove_file(&temporary);
    let former = fs::metadata(&path).ok();
    if former.as_ref().is_some_and(|former| !former.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mode = if former.is_some() { 0o600 } else { mode };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
    let write = || {
        if let Some(former) = former {
            file.set_permissions(former.permissions())?;
        }
        fill(&mut file)?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().inspect_err(|_| _ = fs::remove_file(&temporary))?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}
