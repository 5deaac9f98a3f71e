//! The thread `audit` appends the lines of `--audit-log` to their file. Connections only queue
//! their lines, so a slow file delays no client.
//!
//! The file stays open, because the reader of a named pipe takes a close for the end. It is opened
//! anew once its path names another file, so a rotation needs no signal. The thread does not use
//! the node's log: `CONFIG SET loglevel` could silence that log, and other lines could fill its
//! queue.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use nodesync_protocol::AuditLog;

use crate::config::Config;
use crate::state::shared::Shared;
use crate::state::threads::spawn;
use crate::threading::stop::Fatal;

/// The time between two batches.
const INTERVAL: Duration = Duration::from_millis(50);

/// The period after which the audit log's quotas of lines begin anew.
const PERIOD: Duration = Duration::from_secs(10);

/// The longest time that a stop waits for the last lines. A pipe may have no reader.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// The open file of `--audit-log`.
pub struct AuditFile {
    path: PathBuf,
    file: File,
}

impl AuditFile {
    /// Opens the file, if the node has an audit log.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(config: &Config) -> Result<Option<AuditFile>, Fatal> {
        let Some(path) = &config.audit_log else { return Ok(None) };
        let name = path.display();
        let failed = |error| Fatal::Config(format!("cannot write the audit log {name}: {error}"));
        Ok(Some(AuditFile { path: path.clone(), file: open(path).map_err(failed)? }))
    }

    /// Moves bytes to the file. After an error the unwritten bytes stay, so that no line is torn or
    /// repeated.
    fn append(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        if !bytes.is_empty() && self.is_rotated() {
            self.file = open(&self.path)?;
        }
        while !bytes.is_empty() {
            match self.file.write(bytes)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                len => drop(bytes.drain(..len)),
            }
        }
        Ok(())
    }

    fn is_rotated(&self) -> bool {
        let identity =
            |found: io::Result<Metadata>| found.ok().map(|file| (file.dev(), file.ino()));
        self.path != Path::new("-")
            && identity(fs::metadata(&self.path)) != identity(self.file.metadata())
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
    }
    File::options().append(true).create(true).mode(0o640).open(path)
}

/// The running thread. It ends after all other threads, whose last connections may still record
/// events.
pub struct AuditThread {
    thread: thread::JoinHandle<()>,
    stop: Sender<()>,
    /// Gets a note once all lines are written.
    written: Receiver<()>,
}

impl AuditThread {
    /// Starts the thread, if the node has an audit log.
    ///
    /// # Errors
    /// The system has no thread for it.
    pub fn start(
        shared: &Arc<Shared>,
        file: Option<AuditFile>,
    ) -> Result<Option<AuditThread>, Fatal> {
        let log = shared.server_info.access.audit.clone();
        let Some((log, file)) = log.zip(file) else { return Ok(None) };
        let ((stop, stopped), (confirm, written)) = (bounded(1), bounded(1));
        let thread = spawn(shared, "audit", move |shared| {
            if run(shared, &log, file, &stopped).is_ok() {
                let _ = confirm.send(());
            }
        })?;
        Ok(Some(AuditThread { thread, stop, written }))
    }

    /// Writes the last lines, and ends the thread.
    pub fn finish(self) {
        let _ = self.stop.send(());
        if self.written.recv_timeout(FINISH_MAX).is_ok() {
            let _ = self.thread.join();
        } else {
            log::error!(target: "FAILURE", "Stopping before the audit log has its last lines");
        }
    }
}

fn run(
    shared: &Shared,
    log: &AuditLog,
    mut file: AuditFile,
    stopped: &Receiver<()>,
) -> io::Result<()> {
    let (mut unwritten, mut period_start) = (Vec::new(), Instant::now());
    loop {
        let is_last = match stopped.recv_timeout(INTERVAL) {
            // A node keeps running when a program drops its handle.
            Err(RecvTimeoutError::Disconnected) => {
                thread::sleep(INTERVAL);
                shared.stop.is_set()
            }
            note => note.is_ok(),
        };
        // While the file takes no bytes, begin no new period: the used quotas then bound the
        // waiting lines.
        if is_last || unwritten.is_empty() && period_start.elapsed() >= PERIOD {
            log.end_period(shared.core.time());
            period_start = Instant::now();
        }
        unwritten.extend_from_slice(log.take_lines().as_bytes());
        match file.append(&mut unwritten) {
            result if is_last => return result,
            Ok(()) => unwritten.shrink_to_fit(),
            Err(error) => shared.log_limiter.warn(&format!("Cannot write the audit log: {error}")),
        }
    }
}
