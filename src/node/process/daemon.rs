//! Runs a node in the background without a service manager: `--daemonize` and `--pidfile`.
//!
//! Rust has no safe `fork`, so the program starts itself again. The parent shows the child's
//! standard error until the node serves. Unlike with Redis, a failed start has an exit code.

use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use super::logging;
use crate::config::IS_DAEMON;

/// The line by which the child releases its parent.
const STARTED: &str = "\0";

/// True in the child of [`spawn`].
pub fn is_child() -> bool {
    env::var_os(IS_DAEMON).is_some()
}

/// Starts `program` as the daemon, and waits until it serves or ends. Returns the exit code.
///
/// # Errors
/// The program cannot be started.
pub fn spawn(mut program: Command) -> io::Result<u8> {
    program.env(IS_DAEMON, "yes").stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = program.stderr(Stdio::piped()).spawn()?;
    let output = BufReader::new(child.stderr.take().expect("standard error is a pipe"));
    for line in output.split(b'\n') {
        let line = line?;
        if line == STARTED.as_bytes() {
            return Ok(0);
        }
        let _ = writeln!(io::stderr(), "{}", String::from_utf8_lossy(&line));
    }
    Ok(child.wait()?.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// Leaves the terminal's session and releases the parent. Before this call, Ctrl-C ends both
/// processes.
pub fn detach() {
    logging::flush();
    logging::discard_unless_in_file();
    // Both calls fail after a restart that the node has made by itself: it is detached already.
    let _ = rustix::process::setsid();
    let _ = io::stderr().write_all(format!("{STARTED}\n").as_bytes());
}

/// A file with the id of this process. It is removed with this value.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file. As in Redis, a failure is only logged: Redis's stock configuration names a
    /// directory that only root may write.
    pub fn write(path: &Path) -> Option<PidFile> {
        if let Err(error) = fs::write(path, format!("{}\n", std::process::id())) {
            log::warn!(target: "NodeSync", "Cannot write the pidfile {}: {error}", path.display());
            return None;
        }
        Some(PidFile(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The name may be that of a device, such as /dev/null.
        if self.0.is_file() {
            let _ = fs::remove_file(&self.0);
        }
    }
}
