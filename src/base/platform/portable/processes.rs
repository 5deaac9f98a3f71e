//! The processes of this machine. `lsof` knows their open files and `ps` their states; macOS has
//! both. The crate sysinfo reads their arguments, which `ps` would join with blanks.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use sysinfo::{ProcessRefreshKind, UpdateKind};

use super::own_process::inspect;

/// Only the id of a process, so check the process right before each signal.
pub struct Handle(Pid);

impl Handle {
    /// Never fails.
    pub fn open(id: Pid) -> io::Result<Handle> {
        Ok(Handle(id))
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(self.0, signal)?)
    }
}

/// The ids of all processes.
pub fn all() -> Vec<u32> {
    ids(Command::new("ps").args(["-A", "-o", "pid="]))
}

/// Only those that have one of the files open: [`open_files`] is too slow to ask all processes.
pub fn possible_users_of(files: &[PathBuf]) -> Vec<u32> {
    let files: Vec<&PathBuf> = files.iter().filter(|file| file.exists()).collect();
    // Without a file, lsof would list every process.
    if files.is_empty() { Vec::new() } else { ids(lsof().args(["-t", "--"]).args(files)) }
}

/// The files and directories that a process has open.
pub fn open_files(id: u32) -> Vec<PathBuf> {
    descriptors(id).into_iter().map(|descriptor| descriptor.path).collect()
}

/// Always 0, for unknown: `ps` has no portable way to list threads.
pub fn thread_count(_id: u32) -> usize {
    0
}

/// True if a process has this file open for writing.
pub fn is_writing(id: u32, path: &Path) -> bool {
    descriptors(id).iter().any(|descriptor| descriptor.path == path && descriptor.is_for_writing)
}

/// The processes that listen on this TCP port.
pub fn listeners_on(port: u16) -> BTreeSet<u32> {
    ids(lsof().args(["-t", &format!("-iTCP:{port}"), "-sTCP:LISTEN"])).into_iter().collect()
}

/// The command line of a process.
pub fn arguments(id: u32) -> Vec<OsString> {
    let facts = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
    inspect(id, facts, |process| process.cmd().to_vec()).unwrap_or_default()
}

/// The variables that a process was started with.
pub fn environment(id: u32) -> Vec<OsString> {
    let facts = ProcessRefreshKind::nothing().with_environ(UpdateKind::Always);
    inspect(id, facts, |process| process.environ().to_vec()).unwrap_or_default()
}

/// The working directory of a process.
pub fn working_dir(id: u32) -> Option<PathBuf> {
    let facts = ProcessRefreshKind::nothing().with_cwd(UpdateKind::Always);
    inspect(id, facts, |process| process.cwd().map(Path::to_owned))?
}

/// True unless the process has ended.
pub fn is_alive(id: u32) -> bool {
    state(id).is_some_and(|state| state != 'Z')
}

/// True if the process is stopped by a signal.
pub fn is_paused(id: u32) -> bool {
    state(id) == Some('T')
}

fn state(id: u32) -> Option<char> {
    output(Command::new("ps").args(["-o", "stat=", "-p", &id.to_string()])).trim().chars().next()
}

struct Descriptor {
    path: PathBuf,
    is_for_writing: bool,
}

fn descriptors(id: u32) -> Vec<Descriptor> {
    // `-F` prints a line for each field, after the field's letter: descriptor, access, name.
    let fields = output(lsof().args(["-F", "fan", "-p", &id.to_string()]));
    let (mut found, mut is_descriptor, mut is_for_writing) = (Vec::new(), false, false);
    for field in fields.lines().filter_map(|line| line.split_at_checked(1)) {
        match field {
            // The working directory and the program have words instead of numbers.
            ("f", number) => is_descriptor = number.parse::<u32>().is_ok(),
            ("a", access) => is_for_writing = matches!(access, "w" | "u"),
            ("n", name) if is_descriptor => {
                found.push(Descriptor { path: unescape(name), is_for_writing });
            }
            _ => {}
        }
    }
    found
}

/// A path in which lsof has written each byte outside of ASCII as `\xNN`.
fn unescape(name: &str) -> PathBuf {
    let mut parts = name.split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part[2..].bytes())),
            None => bytes.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    OsString::from_vec(bytes).into()
}

/// `lsof` without look-ups of the names of hosts and ports, which can take seconds.
fn lsof() -> Command {
    let mut command = Command::new("lsof");
    command.arg("-nP").env("LC_ALL", "C");
    command
}

fn ids(command: &mut Command) -> Vec<u32> {
    output(command).split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

/// The output of a command. Empty if it cannot run.
fn output(command: &mut Command) -> String {
    let bytes = command.output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into()
}
