//! The RDB file of SAVE. It has the name of Redis's file, whose content a node must not destroy.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The auxiliary field with which a node begins its file.
pub const MARK: &[u8] = b"nodesync-ver";

/// The bytes before that name: the header, an opcode and a length.
const MARK_OFFSET: usize = 11;

/// True if a node has written this file by SAVE.
pub fn is_own_dump(path: &Path) -> bool {
    let mut head = [0; MARK_OFFSET + MARK.len()];
    let mut read = || File::open(path)?.read_exact(&mut head);
    path.is_file() && read().is_ok() && head.ends_with(MARK)
}

/// Gives a file of Redis the second name `NAME.redis`, or `NAME.redis-2` if that is taken.
pub fn keep_original(path: &Path) -> io::Result<()> {
    if !path.is_file() || is_own_dump(path) {
        return Ok(());
    }
    let path = fs::canonicalize(path)?;
    let inode = path.metadata()?.ino();
    let extensions = ["redis".into()].into_iter().chain((2..).map(|it| format!("redis-{it}")));
    for kept in extensions.map(|it| path.with_added_extension(it)) {
        match kept.symlink_metadata() {
            Ok(other) if other.ino() == inode => break,
            Ok(_) => {}
            // Some volumes have no hard links, and Linux may refuse one to another user's file.
            Err(_) => return fs::hard_link(&path, &kept).or_else(|_| fs::rename(&path, &kept)),
        }
    }
    Ok(())
}
