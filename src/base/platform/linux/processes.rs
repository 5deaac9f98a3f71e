//! The processes of this machine, as far as this user may see them.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// A process that gets signals. The handle stays with it, also if the system gives its id to
/// another process.
pub struct Handle(OwnedFd);

impl Handle {
    /// The process that has this id now.
    pub fn open(id: Pid) -> io::Result<Handle> {
        Ok(Handle(pidfd_open(id, PidfdFlags::empty())?))
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.0, signal)?)
    }
}

/// The ids of all processes.
pub fn all() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The processes that may have one of these files open. Here that is all of them: only
/// [`open_files`] can tell.
pub fn possible_users_of(_files: &[PathBuf]) -> Vec<u32> {
    all()
}

/// The files and directories that a process has open, by their canonical paths.
pub fn open_files(id: u32) -> Vec<PathBuf> {
    descriptors(id).map(|(_, file)| file).collect()
}

/// The number of threads of a process. 0 if the system does not report it.
pub fn thread_count(id: u32) -> usize {
    fs::read_dir(format!("/proc/{id}/task")).map_or(0, Iterator::count)
}

/// True if a process has this file open for writing.
pub fn is_writing(id: u32, path: &Path) -> bool {
    // proc(5): the permissions of a descriptor's link are the mode in which the file is open.
    let is_for_writing =
        |link: &Path| link.symlink_metadata().is_ok_and(|link| !link.permissions().readonly());
    descriptors(id).any(|(link, file)| file == path && is_for_writing(&link))
}

/// The processes that listen on this TCP port.
pub fn listeners_on(port: u16) -> BTreeSet<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let socket = |row: &str| match row.split_whitespace().collect::<Vec<_>>()[..] {
        // The local port in hexadecimal, the state LISTEN, and the number of the socket.
        [_, local, _, "0A", _, _, _, _, _, number, ..] => {
            local.ends_with(&format!(":{port:04X}")).then(|| format!("socket:[{number}]").into())
        }
        _ => None,
    };
    let rows = tables.iter().flatten().flat_map(|table| table.lines());
    let sockets: Vec<PathBuf> = rows.filter_map(socket).collect();
    let listens = |id: &u32| descriptors(*id).any(|(_, file)| sockets.contains(&file));
    all().into_iter().filter(listens).collect()
}

/// The command line of a process, beginning with the program. Empty if it cannot be read.
pub fn arguments(id: u32) -> Vec<OsString> {
    strings_in(&format!("/proc/{id}/cmdline"))
}

/// The variables that a process was started with, each as `NAME=value`.
pub fn environment(id: u32) -> Vec<OsString> {
    strings_in(&format!("/proc/{id}/environ"))
}

/// A path that leads to the working directory of a process.
pub fn working_dir(id: u32) -> Option<PathBuf> {
    Some(PathBuf::from(format!("/proc/{id}/cwd"))).filter(|link| link.exists())
}

/// True unless the process has ended, even if its parent has not asked for its status yet.
pub fn is_alive(id: u32) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{id}/status")) else { return false };
    // The state is that of the first thread. Other threads may still run.
    !(status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}

/// True if the process is stopped by a signal.
pub fn is_paused(id: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    // The state follows the program's name, which may contain parentheses.
    stat.rsplit(')').next().unwrap_or_default().trim_start().starts_with('T')
}

/// The open files of a process: the link in `/proc`, and the file that it leads to.
fn descriptors(id: u32) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let links = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    links.filter_map(|link| Some((link.path(), fs::read_link(link.path()).ok()?)))
}

/// The strings of a file in which a zero byte ends each.
fn strings_in(path: &str) -> Vec<OsString> {
    let bytes = fs::read(path).unwrap_or_default();
    let strings = bytes.split(|byte| *byte == 0).filter(|string| !string.is_empty());
    strings.map(|string| OsStr::from_bytes(string).into()).collect()
}
