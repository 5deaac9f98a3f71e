//! Keeps the owner of a data directory that root makes anew. A service runs as a user of its own,
//! and could not open root's files.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::Path;

use nodesync_raft::wal::LOCK;

use super::Failure;

const ROOT: u32 = 0;

/// Runs `make`, which fills or replaces `dir`. Under root, the result belongs to the former owner
/// of `dir`, or to the owner of its nearest parent if it is new.
pub fn keep<T>(dir: &Path, make: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    let dir = &std::path::absolute(dir).map_err(Failure::at(dir))?;
    let new_count = dir.ancestors().take_while(|it| !it.exists()).count();
    let Some(owner) = owner_other_than_root(dir) else { return make() };
    let made = make();
    if made.is_err() && new_count == 0 && !dir.exists() {
        // The failure has removed the empty directory, whose owner the next attempt needs.
        let _ = DirBuilder::new().mode(owner.mode()).create(dir).and_then(|()| give(dir, &owner));
    }
    let made = made?;
    let (name, uid, gid) = (dir.display(), owner.uid(), owner.gid());
    match give_all(dir, new_count, &owner) {
        Ok(()) => eprintln!("note: the owner of {name} is user {uid}, not root"),
        // Root may lack the right, as in a container or on NFS. The data is whole all the same.
        Err(error) => eprintln!(
            "warning: {name} belongs to root ({error}): unless its node runs as root, run `chown \
             -R {uid}:{gid} {name}`"
        ),
    }
    Ok(made)
}

/// The file whose owner `dir` must get. `None` if that is root, or this process is not root.
fn owner_other_than_root(dir: &Path) -> Option<Metadata> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let nearest = dir.ancestors().find_map(|it| it.metadata().ok());
    // A node may also use a directory of root, by the rights of its group.
    let lock = dir.join(LOCK).symlink_metadata().ok();
    nearest.into_iter().chain(lock).find(|it| it.uid() != ROOT)
}

/// Gives away the files in `dir`, the directory, and the new ones above it. `new_count` counts
/// `dir` too.
fn give_all(dir: &Path, new_count: usize, owner: &Metadata) -> io::Result<()> {
    for file in fs::read_dir(dir)? {
        give(&file?.path(), owner)?;
    }
    dir.ancestors().take(new_count.max(1)).try_for_each(|it| give(it, owner))?;
    File::open(dir)?.sync_all()
}

/// Follows no symbolic link, because the user may have placed one.
fn give(path: &Path, owner: &Metadata) -> io::Result<()> {
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}
