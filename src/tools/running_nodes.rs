//! Finds the processes that run nodes on this machine, by their data directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use nodesync_base::platform::processes;
use nodesync_raft::wal::LOCK;

/// The nodes that use the data directories of these ports in `dir`: the port and the process of
/// each.
pub fn nodes_in(dir: &Path, ports: &[u16]) -> BTreeSet<(u16, u32)> {
    // As the system names the files that a process has open.
    let Ok(dir) = dir.canonicalize() else { return BTreeSet::new() };
    let data = |port: u16| dir.join(port.to_string());
    let locks: Vec<PathBuf> = ports.iter().map(|port| data(*port).join(LOCK)).collect();
    let mut nodes = BTreeSet::new();
    for id in processes::possible_users_of(&locks) {
        let port_of = |used: PathBuf| ports.iter().find(|port| used == data(**port));
        nodes.extend(data_dirs_of(id).into_iter().filter_map(port_of).map(|port| (*port, id)));
    }
    nodes
}

/// The data directories from which a process runs a node.
///
/// The name of the program proves nothing: a node may be called `nodesync-0.2.0`, and another
/// program `nodesync`. A node keeps its directory open, and the file `lock` in it open for writing
/// (`wal/data_dir/lock.rs`). A program that copies the directory only reads that file.
pub fn data_dirs_of(id: u32) -> Vec<PathBuf> {
    let files = processes::open_files(id);
    let locks = files.iter().filter(|file| file.ends_with(LOCK) && processes::is_writing(id, file));
    let dirs = locks.filter_map(|lock| lock.parent());
    dirs.filter(|dir| files.iter().any(|file| file == dir)).map(Path::to_owned).collect()
}
