//! Existing backup jobs for Redis call SAVE or BGSAVE, and then copy the RDB file. A node with
//! `--dump-file` writes that file for them, although the node itself does not need it.
//!
//! One save runs at a time, on a thread of the pool. Saves are numbered: [`begin`] returns a
//! number, and the client's connection polls [`result`] with it.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use crossbeam_channel::bounded;
use nodesync_base::types::Rejected;
use nodesync_protocol::Reply;
use nodesync_service::{Answer, Request};

use super::backup_writer::{self, stopping};
use super::sync::RdbFile;
use crate::process::atomic_file::replace;
use crate::process::dump_file::{keep_original, replaced_server};
use crate::state::saves::{AfterSave, SaveStart};
use crate::state::shared::Shared;

/// Begins a save and returns its number, or Redis's error. With `stops`, the node stops after the
/// save.
pub fn begin(shared: &Shared, stops: bool) -> Reply {
    let number = match shared.saves.begin(stops) {
        SaveStart::Begun(number) => number,
        SaveStart::Queued(number) => return Reply::Integer(number),
        SaveStart::Refused => return Reply::error("ERR Background save already in progress"),
    };
    if let Err(error) = backup_writer::spawn(shared, run) {
        finish(shared, Err(format!("no thread for the save: {error}")));
    }
    Reply::Integer(number)
}

/// The reply for the save with this number, or null while the client must wait. SAVE `waits` for
/// the file, and BGSAVE only for the snapshot.
pub fn result(shared: &Shared, number: i64, waits: bool) -> Reply {
    let progress = shared.saves.progress(number);
    match progress.outcome {
        _ if !waits && progress.has_snapshot => Reply::Simple("Background saving started"),
        Some(Ok(())) => Reply::OK,
        Some(Err(error)) => Reply::error(format!("ERR {error}")),
        None => Reply::Null,
    }
}

fn run(shared: &Shared) {
    let path = shared.config.dump_file().expect("the connection has checked the setting");
    let written = write(shared, &path);
    finish(shared, written.map_err(|error| format!("cannot save {}: {error}", path.display())));
}

fn finish(shared: &Shared, changes: Result<u64, String>) {
    match &changes {
        Ok(_) => log::info!(target: "NodeSync", "DB saved on disk"),
        Err(error) => log::warn!(target: "NodeSync", "SAVE has failed: {error}"),
    }
    match shared.saves.finish(changes) {
        AfterSave::SaveAgain => _ = begin(shared, false),
        AfterSave::Stop => shared.stop.ask(),
        AfterSave::Nothing => {}
    }
}

/// Writes a file with every write that was acknowledged before the command. Returns the store's
/// count of changes.
fn write(shared: &Shared, path: &Path) -> io::Result<u64> {
    // After a linearizable read, the store has all acknowledged writes. But it is incomplete while
    // a new Raft group has not entered its cluster, and during the full copy of REPLICAOF.
    let deadline = shared.clock.now() + shared.config.request_timeout;
    match shared.core.ask_and_wait(Request::Read, &Arc::default(), deadline) {
        Answer::Unserved(unserved) => return Err(io::Error::other(unserved.to_string())),
        _ if shared.is_outside() => return Err(io::Error::other(Rejected::Loading.to_string())),
        _ if shared.store.following.is_copying() => {
            return Err(io::Error::other(Rejected::Copying.to_string()));
        }
        _ => {}
    }
    let (changes, (ready, pending)) = (shared.store.counters.changes(), bounded(1));
    let file = RdbFile::for_save(replaced_server(&shared.config));
    backup_writer::start(shared, file, move |stream| _ = ready.send(stream))?;
    let mut stream = pending.recv().map_err(|_| stopping())??;
    replace(path, shared.boot.incarnation(), 0o666, |file| {
        while let Some(piece) = stream.next_piece()? {
            file.write_all(&piece)?;
        }
        keep_original(path)
    })?;
    Ok(changes)
}
