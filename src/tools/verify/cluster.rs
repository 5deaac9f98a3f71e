//! A temporary cluster on this machine: processes of this program, a proxy in every link between
//! the members of a group, and damage to their directories.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nodesync_base::rng::Rng;
use rustix::process::Signal;

use crate::tools::Port;
use crate::tools::process::{self, NodeProcess};
use crate::tools::verify::proxy::{LinkMode, ProxiedLink};

/// Small logs, so that there are sealed segments and snapshots to damage; a short time-out, because
/// clients that wait observe nothing.
const FLAGS: [&str; 6] =
    ["--segment-size", "64kb", "--snapshot-log", "256kb", "--request-timeout", "3000"];

impl NodeProcess {
    /// Moves its directory away, as the node's own message advises after damage. Only the latest
    /// such directory stays, or a long run would fill the disk.
    pub fn set_aside(&self) -> io::Result<()> {
        let aside = self.dir.with_extension("damaged");
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(&self.dir, aside)
    }

    /// Flips a bit of a sealed segment or of a snapshot. Returns the place, or `None` if there is
    /// no such file yet. Avoids zero bytes, most of which carry no information.
    pub fn corrupt(&self, rng: &mut Rng) -> io::Result<Option<String>> {
        const TRIES: usize = 64;
        let files = sealed(&self.dir)?;
        let Some(path) = files.get(rng.below(files.len() as u64) as usize) else {
            return Ok(None);
        };
        let file = File::options().read(true).write(true).open(path)?;
        let len = file.metadata()?.len();
        let (mut at, mut byte) = (0, [0]);
        for _ in 0..TRIES {
            at = rng.below(len);
            file.read_exact_at(&mut byte, at)?;
            if byte != [0] {
                break;
            }
        }
        byte[0] ^= 1 << rng.below(8);
        file.write_all_at(&byte, at)?;
        let name = path.file_name().map(OsStr::to_string_lossy).unwrap_or_default();
        Ok(Some(format!("{name}, byte {at}")))
    }
}

/// Runs this program with these words. Returns its standard output.
pub fn run_tool(words: &[impl AsRef<OsStr>], password: Option<&str>) -> io::Result<String> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(words).env_remove("NODESYNC_REQUIREPASS_FILE");
    if let Some(password) = password {
        command.env("NODESYNC_REQUIREPASS", password);
    }
    let output = command.output()?;
    if output.status.success() {
        return String::from_utf8(output.stdout).map_err(io::Error::other);
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{}: {text}", words[0].as_ref().display())))
}

/// Copies a directory with all its content.
pub fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_dir(&path, &copy)?;
        } else {
            fs::copy(&path, copy)?;
        }
    }
    Ok(())
}

/// All files of snapshots, and all segments of the log except the last.
fn sealed(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        paths.push(entry?.path());
    }
    paths.sort();
    let named = |path: &PathBuf, prefix: &str, suffix: &str| {
        let name = path.file_name().map(OsStr::to_string_lossy).unwrap_or_default();
        name.starts_with(prefix) && name.ends_with(suffix)
    };
    let mut files: Vec<_> =
        paths.iter().filter(|path| named(path, "wal-", ".log")).cloned().collect();
    files.pop();
    files.extend(paths.into_iter().filter(|path| named(path, "snapshot-", "")));
    Ok(files)
}

/// The members and the links between them.
#[derive(Debug)]
pub struct Cluster {
    /// The members, group by group, ascending by rank.
    pub nodes: Vec<NodeProcess>,
    /// The number of members of each group.
    group_size: usize,
    /// A link from each member to each other one of its group.
    links: Vec<(usize, usize, ProxiedLink)>,
    /// The directory of all data and logs.
    pub dir: PathBuf,
}

impl Cluster {
    /// A cluster that is not started yet, in a new directory.
    pub fn new(
        group_size: usize,
        groups: usize,
        dir: PathBuf,
        password: Option<&str>,
    ) -> io::Result<Cluster> {
        fs::create_dir_all(&dir)?;
        let ports = Port::reserve(group_size * groups)?;
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        let mut cluster = Cluster { nodes: Vec::new(), group_size, links: Vec::new(), dir };
        for from in 0..numbers.len() {
            for to in cluster.group_of(from).filter(|to| *to != from) {
                cluster.links.push((from, to, ProxiedLink::new(numbers[to])?));
            }
        }
        for (at, port) in ports.into_iter().enumerate() {
            let mut flags = FLAGS.map(String::from).to_vec();
            flags.extend((at >= group_size).then(|| format!("--extend=127.0.0.1:{}", numbers[0])));
            let links = cluster.links.iter().filter(|(from, _, _)| *from == at);
            let peer =
                |to: usize, link: &ProxiedLink| format!("{}=127.0.0.1:{}", numbers[to], link.port);
            let peers = links.map(|(_, to, link)| peer(*to, link)).collect();
            cluster.nodes.push(NodeProcess::new(port, &cluster.dir, peers, &flags, password));
        }
        Ok(cluster)
    }

    /// Has the members keep their values on disk. The first of three or more keeps them in memory,
    /// so that its digests check those of the others.
    pub fn force_cold(&mut self) {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.is_forced_cold = self.group_size < 3 || !at.is_multiple_of(self.group_size);
        }
    }

    /// The places of all members of this member's group.
    pub fn group_of(&self, member: usize) -> Range<usize> {
        let first = member - member % self.group_size;
        first..first + self.group_size
    }

    /// The member of the same group that stands `distance` places further, in a circle.
    pub fn neighbour(&self, member: usize, distance: usize) -> usize {
        self.group_of(member).start + (member + distance) % self.group_size
    }

    /// Starts all members that are not running.
    pub fn start_all(&mut self) -> io::Result<()> {
        self.nodes.iter_mut().filter(|node| !node.is_running()).try_for_each(NodeProcess::start)
    }

    /// Sets the mode of the link on which `from` dials `to`.
    pub fn set_link(&self, from: usize, to: usize, mode: LinkMode) {
        let found = self.links.iter().find(|(a, b, _)| (*a, *b) == (from, to));
        if let Some((_, _, link)) = found {
            link.set(mode);
        }
    }

    /// The port of the link on which `from` dials `to`.
    pub fn link_port(&self, from: usize, to: usize) -> u16 {
        let found = self.links.iter().find(|(a, b, _)| (*a, *b) == (from, to));
        found.map_or(0, |(_, _, link)| link.port)
    }

    /// Opens all links, continues stopped nodes and restarts killed ones.
    pub fn heal(&mut self) -> io::Result<()> {
        self.links.iter().for_each(|(_, _, link)| link.set(LinkMode::Pass));
        for node in &self.nodes {
            node.signal(Signal::CONT)?;
        }
        self.start_all()
    }

    /// Stops all members in an orderly way. Returns complaints about their ends.
    pub fn stop(&mut self, limit: Duration) -> io::Result<Vec<String>> {
        process::stop(&mut self.nodes, limit)
    }

    /// Kills the members and removes everything that they have written.
    pub fn remove(self) -> io::Result<()> {
        let dir = self.dir.clone();
        drop(self);
        fs::remove_dir_all(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sealed_segments_and_snapshots_are_damaged() {
        let scratch = tempfile::tempdir().unwrap();
        for name in ["wal-1.log", "wal-2.log", "spare-3.log", "identity", "snapshot-1-1.image"] {
            fs::write(scratch.path().join(name), b"x").unwrap();
        }
        let names = |paths: Vec<PathBuf>| -> Vec<_> {
            paths.iter().map(|path| path.file_name().unwrap().to_owned()).collect()
        };
        assert_eq!(names(sealed(scratch.path()).unwrap()), ["wal-1.log", "snapshot-1-1.image"]);
        assert!(sealed(&scratch.path().join("nowhere")).is_err());
    }
}
