//! The processes of the nodes in one directory.
//!
//! A running node keeps the file `lock` of its data directory open, so that file leads to its
//! process. Names and numbers alone prove nothing: another program may be called `nodesync`, and
//! the system gives the number of an ended process to the next one.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use nodesync_base::platform::processes::{self, Handle, is_paused};
use nodesync_raft::wal::{DataDir, LOCK};
use rustix::process::{Pid, Signal};

use crate::tools::running_nodes::{data_dirs_of, nodes_in};

/// A node whose data directory is in the cluster's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// Its id.
    pub id: u32,
    /// Its port, which names its data directory.
    pub port: u16,
    /// The id of its cluster, once that has been founded.
    pub cluster: Option<u64>,
    /// The process that runs it.
    pub process: Option<Process>,
    /// A file that this process has open.
    pub lock: PathBuf,
}

/// A process that runs a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its number.
    pub id: i32,
    /// True if it is stopped by a signal.
    pub is_paused: bool,
}

impl LocalNode {
    /// All nodes in `dir`, by id.
    pub fn all(dir: &Path) -> io::Result<Vec<LocalNode>> {
        // As the system names the files that a process has open.
        let dir = dir.canonicalize()?;
        let mut nodes = Vec::new();
        for entry in fs::read_dir(&dir)?.flatten() {
            let lock = entry.path().join(LOCK);
            if let Some(port) = entry.file_name().to_str().and_then(|name| name.parse().ok())
                && lock.exists()
            {
                let owner = DataDir::owner(&entry.path());
                let id = owner.map_or(u32::from(port), |(node, _)| node.0);
                let cluster = owner.and_then(|(_, founding)| Some(founding?.id));
                nodes.push(LocalNode { id, port, cluster, process: None, lock });
            }
        }
        let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
        for (port, id) in nodes_in(&dir, &ports) {
            for node in nodes.iter_mut().filter(|node| node.port == port) {
                node.process = Some(Process { id: id.cast_signed(), is_paused: is_paused(id) });
            }
        }
        if nodes.is_empty() {
            return Err(io::Error::new(ErrorKind::NotFound, "it has no data directory of a node"));
        }
        nodes.sort_by_key(|node| node.id);
        Ok(nodes)
    }

    /// True if this process runs the node.
    pub fn is_used_by(&self, process: Process) -> bool {
        data_dirs_of(process.id.cast_unsigned()).iter().any(|dir| dir.join(LOCK) == self.lock)
    }

    /// Sends a signal to the node's process, and to no other.
    pub fn signal(&self, process: Process, signal: Signal) -> io::Result<()> {
        let gone = || io::Error::new(ErrorKind::NotFound, "its process has ended");
        let pid = Pid::from_raw(process.id).ok_or_else(gone)?;
        // Before the check: the system may give the id to another process between the check and
        // the signal.
        let handle = Handle::open(pid)?;
        if !self.is_used_by(process) {
            return Err(gone());
        }
        handle.signal(signal)?;
        if signal == Signal::TERM {
            // A paused process takes no notice before it goes on.
            handle.signal(Signal::CONT)?;
        }
        Ok(())
    }
}

/// The directories of the clusters that `nodesync up` runs on this machine, as far as this user
/// may see them. Clusters that do real work are left out: to kill their leader, name the directory.
pub fn clusters_to_try() -> Vec<PathBuf> {
    let used = processes::all().into_iter().filter(|id| is_for_trying(*id)).flat_map(data_dirs_of);
    // A data directory stands in that of its cluster.
    let dirs: BTreeSet<PathBuf> = used.filter_map(|dir| Some(dir.parent()?.to_owned())).collect();
    dirs.into_iter().filter(|dir| LocalNode::all(dir).is_ok()).collect()
}

/// True if a process has the setting that `nodesync up` gives to its nodes.
fn is_for_trying(process: u32) -> bool {
    processes::environment(process).iter().any(|setting| setting == "NODESYNC_LAB=yes")
}
