//! SYNC for `redis-cli --rdb`: the snapshot of a backup, as an RDB file.
//!
//! The thread of the backup first finds the oldest format that holds all data, and the file's
//! length. So a client learns before the first byte that something cannot be written, and never
//! gets a file that silently lacks it.

use std::io::{self, Write};
use std::mem;
use std::sync::Arc;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::{Layout, Ownership, SLOTS};
use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::{Rejected, UnixTime};
use nodesync_commands::rdb::{Encoder, Format, LeftOut, Reason};
use nodesync_protocol::Reply;
use nodesync_service::groups::SnapshotBytes;
use nodesync_store::Snapshot;

use super::backup;
use super::backup_writer::{BackupFormat, Meter};
use crate::clients::registry::{BackupState, ConnectedClient};
use crate::process::dump_file::MARK;
use crate::state::shared::Shared;
use crate::version::VERSION;

const SEVERAL_GROUPS: &str =
    "this node holds only the keys of its group: nodesync export --form rdb writes all groups";

/// The answer to [`Question::Rdb`](nodesync_protocol::Question::Rdb).
pub fn next_piece(shared: &Shared, client: &Arc<ConnectedClient>, only_functions: bool) -> Reply {
    let mut state = client.backup.lock();
    let advanced = advance(shared, mem::take(&mut *state), only_functions);
    let (next, reply) = advanced.unwrap_or_else(|refusal| (BackupState::None, refusal));
    *state = next;
    reply
}

/// The client's next state and its reply, which is null while it must wait.
fn advance(
    shared: &Shared,
    state: BackupState,
    only_functions: bool,
) -> Result<(BackupState, Reply), Reply> {
    let failure = |error: io::Error| Reply::error(format!("ERR {error}"));
    Ok(match state {
        BackupState::AwaitingRdb(pending) => match backup::poll(&pending).map_err(failure)? {
            None => (BackupState::AwaitingRdb(pending), Reply::Null),
            Some((stream, counted)) => {
                let head = Reply::bulk(&head(stream.total()));
                (BackupState::ReadingRdb(stream, counted), head)
            }
        },
        BackupState::ReadingRdb(mut stream, counted) => {
            match stream.next_piece().map_err(failure)? {
                None => (BackupState::None, Reply::OK),
                Some(piece) => {
                    let reply = if piece.is_empty() { Reply::Null } else { Reply::bulk(&piece) };
                    (BackupState::ReadingRdb(stream, counted), reply)
                }
            }
        }
        BackupState::RdbSent => (BackupState::None, Reply::OK),
        earlier => begin(shared, earlier, only_functions)?,
    })
}

fn begin(
    shared: &Shared,
    earlier: BackupState,
    only_functions: bool,
) -> Result<(BackupState, Reply), Reply> {
    // A new group is empty until it has entered its cluster.
    if shared.is_outside() {
        return Err(Reply::Unserved(Rejected::Loading.into()));
    }
    // Every group has all libraries, and they are small.
    if only_functions {
        let file = libraries_file(&shared.store.libraries()).expect("a vector takes all bytes");
        let reply = Reply::Bulk([head(file.len() as u64), file].concat().into());
        return Ok((BackupState::RdbSent, reply));
    }
    if !has_all_slots(shared.store.layout().as_deref()) {
        return Err(Reply::error(format!("ERR {SEVERAL_GROUPS}")));
    }
    let file = RdbFile::new(false);
    Ok((BackupState::AwaitingRdb(backup::begin(shared, earlier, file)?), Reply::Null))
}

fn has_all_slots(layout: Option<&Layout>) -> bool {
    layout
        .is_none_or(|it| it.ownership == Ownership::Valid && it.held().len() == usize::from(SLOTS))
}

/// The line before a file of this length.
fn head(len: u64) -> Vec<u8> {
    format!("${len}\r\n").into_bytes()
}

fn libraries_file(libraries: &Libraries) -> io::Result<Vec<u8>> {
    let mut encoder = Encoder::new(Vec::new(), Format::Redis70, UnixTime::default())?;
    libraries.iter().try_for_each(|library| encoder.library(&library.code))?;
    encoder.finish()
}

/// A backup in the format of Redis.
pub struct RdbFile {
    is_for_save: bool,
    format: Format,
    /// One time for all passes, so that they leave out the same expired keys.
    now: UnixTime,
}

impl BackupFormat for RdbFile {
    fn note_snapshot(&self, shared: &Shared) {
        if self.is_for_save {
            let mut saves = shared.saves.lock();
            saves.latest_snapshot = saves.latest;
        }
    }

    fn measure(&mut self, snapshot: &Snapshot, meter: &mut Meter<'_>) -> io::Result<()> {
        // Slots may have left between the request and the snapshot.
        if !has_all_slots(snapshot.layout()) {
            return Err(io::Error::other(SEVERAL_GROUPS));
        }
        while let Some(left_out) = self.encode(snapshot, meter)? {
            meter.len = 0;
            self.format = match (&left_out.reason, self.format) {
                (Reason::FieldExpiries, Format::Redis70) => Format::Redis74,
                (Reason::StreamState, Format::Redis70 | Format::Redis74) => Format::Redis88,
                _ => {
                    let remedy = "nodesync export --form rdb writes the other keys";
                    return Err(io::Error::other(format!("{left_out}: {remedy}")));
                }
            };
        }
        Ok(())
    }

    fn write(&self, snapshot: Snapshot, out: &mut dyn Write) -> io::Result<()> {
        self.encode(&snapshot, out).map(drop)
    }
}

impl RdbFile {
    pub fn new(is_for_save: bool) -> RdbFile {
        RdbFile { is_for_save, format: Format::Redis70, now: UnixTime(wall_micros() / 1000) }
    }

    /// Writes the file, or stops at the first data that the format cannot hold, and returns that.
    fn encode(&self, snapshot: &Snapshot, out: &mut dyn Write) -> io::Result<Option<LeftOut>> {
        // The file stands in for a backup, so it must not lack the types of modules.
        let mut encoder =
            Encoder::new(out, self.format, self.now)?.with_json(true).with_time_series(true);
        if self.is_for_save {
            encoder.aux(MARK, VERSION.as_bytes())?;
        }
        for record in snapshot.sorted_records() {
            if let Some(left_out) = encoder.record(record)? {
                return Ok(Some(left_out));
            }
        }
        let metadata = snapshot.metadata();
        if !metadata.catalog.is_empty() {
            return Ok(Some(LeftOut { key: None, reason: Reason::OwnIndexes }));
        }
        if !metadata.catalog.dictionaries().is_empty() {
            return Ok(Some(LeftOut { key: None, reason: Reason::OwnType("dictionaries") }));
        }
        metadata.libraries.iter().try_for_each(|library| encoder.library(&library.code))?;
        encoder.finish().map(|_| None)
    }
}
