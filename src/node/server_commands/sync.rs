//! The snapshot of a backup as an RDB file: for `redis-cli --rdb`, SAVE and the full copy of PSYNC.
//!
//! The thread of the backup first finds the oldest format that holds all data, and the file's
//! length. So a client learns before the first byte that something cannot be written, and never
//! gets a file that silently lacks it. SAVE writes such data in forms that only NodeSync reads, and
//! warns: a backup job needs its file.

use std::fmt::Display;
use std::io::{self, Write};
use std::mem;
use std::sync::Arc;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::{Layout, Ownership, SLOTS};
use nodesync_base::types::libraries::{Libraries, Library};
use nodesync_base::types::{Rejected, UnixTime};
use nodesync_commands::rdb::{Encoder, Format, LeftOut, Reason};
use nodesync_groups::SnapshotBytes;
use nodesync_protocol::{RdbContent, Reply};
use nodesync_service::library_loss;
use nodesync_store::Snapshot;

use super::backup;
use super::backup_writer::{BackupFormat, Meter};
use crate::clients::registry::{BackupState, ConnectedClient};
use crate::process::dump_file::MARK;
use crate::state::shared::Shared;
use crate::version::VERSION;

const SEVERAL_GROUPS: &str = "this node holds only the keys of its group: nodesync export --form \
    rdb writes all groups, and a replica needs all slots in one group";

/// The answer to [`NodeRequest::Rdb`](nodesync_protocol::NodeRequest::Rdb).
pub fn next_piece(shared: &Shared, client: &Arc<ConnectedClient>, content: RdbContent) -> Reply {
    let mut state = client.backup.lock();
    let advanced = advance(shared, mem::take(&mut *state), content);
    let (next, reply) = advanced.unwrap_or_else(|refusal| (BackupState::None, refusal));
    *state = next;
    reply
}

/// The client's next state and its reply, which is null while it must wait.
fn advance(
    shared: &Shared,
    state: BackupState,
    content: RdbContent,
) -> Result<(BackupState, Reply), Reply> {
    let failure = |error: io::Error| Reply::error(format!("ERR {error}"));
    Ok(match state {
        BackupState::AwaitingRdb(pending) => match backup::poll(&pending).map_err(failure)? {
            None => (BackupState::AwaitingRdb(pending), Reply::Null),
            Some((stream, counted)) => {
                let numbers = [stream.meta.index, stream.total()];
                let head = match content {
                    RdbContent::FullCopy { .. } | RdbContent::BeforeStream { .. } => {
                        Reply::Array(numbers.map(|it| Reply::Integer(it.cast_signed())).into())
                    }
                    RdbContent::All | RdbContent::Functions => Reply::bulk(&head(stream.total())),
                };
                (BackupState::ReadingRdb(Box::new(stream), counted), head)
            }
        },
        BackupState::ReadingRdb(mut stream, counted) => {
            match stream.next_piece().map_err(failure)? {
                None => (BackupState::None, Reply::OK),
                // A replica does not ask again, and must not keep its place among the backups.
                Some(piece) if stream.is_at_end() => (BackupState::RdbSent, Reply::bulk(&piece)),
                Some(piece) => {
                    let reply = if piece.is_empty() { Reply::Null } else { Reply::bulk(&piece) };
                    (BackupState::ReadingRdb(stream, counted), reply)
                }
            }
        }
        BackupState::RdbSent => (BackupState::None, Reply::OK),
        earlier => begin(shared, earlier, content)?,
    })
}

fn begin(
    shared: &Shared,
    earlier: BackupState,
    content: RdbContent,
) -> Result<(BackupState, Reply), Reply> {
    // A new group is empty until it has entered its cluster.
    if shared.is_outside() {
        return Err(Reply::Unserved(Rejected::Loading.into()));
    }
    let purpose = match content {
        RdbContent::All | RdbContent::BeforeStream { is_shard: false } => Purpose::Client,
        RdbContent::BeforeStream { is_shard: true } => Purpose::Shard,
        RdbContent::FullCopy { format, is_valkey } => Purpose::Replica { format, is_valkey },
        // Every group has all libraries, and they are small.
        RdbContent::Functions => {
            let file = libraries_file(&shared.store.libraries()).expect("a vector takes all bytes");
            let reply = Reply::Bulk([head(file.len() as u64), file].concat().into());
            return Ok((BackupState::RdbSent, reply));
        }
    };
    if !purpose.has_its_slots(shared.store.layout().as_deref()) {
        return Err(Reply::error(format!("ERR {SEVERAL_GROUPS}")));
    }
    let file = RdbFile::new(purpose);
    Ok((BackupState::AwaitingRdb(backup::begin(shared, earlier, file)?), Reply::Null))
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

/// The reader of an RDB file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A client of SYNC.
    Client,
    /// The dump file of SAVE.
    Save,
    /// A client of SYNC that asks each group.
    Shard,
    /// A replica that reads this format, and may lack all modules.
    Replica { format: Format, is_valkey: bool },
}

impl Purpose {
    fn has_its_slots(self, layout: Option<&Layout>) -> bool {
        let has_enough =
            |it: &Layout| self == Purpose::Shard || it.held().len() == usize::from(SLOTS);
        layout.is_none_or(|layout| layout.ownership == Ownership::Valid && has_enough(layout))
    }
}

/// A backup in the format of Redis.
pub struct RdbFile {
    purpose: Purpose,
    format: Format,
    /// One time for all passes, so that they leave out the same expired keys.
    now: UnixTime,
}

/// The end of one pass over a snapshot.
enum Encoded {
    /// The file has all data. The warning says what Redis would do with the file of SAVE.
    Whole { warning: Option<String> },
    /// The format cannot hold this data.
    StoppedAt(LeftOut),
}

impl BackupFormat for RdbFile {
    fn note_snapshot(&self, shared: &Shared) {
        if self.purpose == Purpose::Save {
            shared.saves.note_snapshot();
        }
    }

    fn shortens_log(&self) -> bool {
        // A replica asks again and again while its copy is refused.
        !self.is_for_replica()
    }

    fn measure(&mut self, snapshot: &Snapshot, meter: &mut Meter<'_>) -> io::Result<()> {
        // Slots may have left between the request and the snapshot.
        if !self.purpose.has_its_slots(snapshot.layout()) {
            return Err(io::Error::other(SEVERAL_GROUPS));
        }
        while let Encoded::StoppedAt(left_out) = self.encode(snapshot, meter)? {
            meter.len = 0;
            self.format = match (&left_out.reason, self.format) {
                _ if self.is_for_replica() => return Err(io::Error::other(left_out.to_string())),
                (Reason::FieldExpiries, Format::Redis70) => Format::Redis74,
                (
                    Reason::StreamState | Reason::DisputedLength,
                    Format::Redis70 | Format::Redis74,
                ) => Format::Redis88,
                _ => {
                    let remedy = "nodesync export --form rdb writes the other keys";
                    return Err(io::Error::other(format!("{left_out}: {remedy}")));
                }
            };
        }
        Ok(())
    }

    fn write(&self, snapshot: Snapshot, out: &mut dyn Write) -> io::Result<()> {
        if let Encoded::Whole { warning: Some(warning) } = self.encode(&snapshot, out)? {
            log::warn!(target: "NodeSync", "Only NodeSync loads all of the saved file. {warning}");
        }
        Ok(())
    }
}

impl RdbFile {
    pub fn new(purpose: Purpose) -> RdbFile {
        let (format, now) = match purpose {
            // Only the stream removes a replica's keys. By the log's time, a key that this clock
            // calls expired may still get a write or a longer life.
            Purpose::Replica { format, .. } => (format, 0),
            Purpose::Client | Purpose::Shard | Purpose::Save => {
                (Format::Redis70, wall_micros() / 1000)
            }
        };
        RdbFile { purpose, format, now: UnixTime(now) }
    }

    fn is_for_replica(&self) -> bool {
        matches!(self.purpose, Purpose::Replica { .. })
    }

    /// Writes the file, or stops at the first data that the format cannot hold.
    fn encode(&self, snapshot: &Snapshot, out: &mut dyn Write) -> io::Result<Encoded> {
        let is_save = self.purpose == Purpose::Save;
        let stopped = |reason| Ok(Encoded::StoppedAt(LeftOut { key: None, reason }));
        // The file stands in for a backup, so it must not lack the types of modules.
        let mut encoder =
            Encoder::new(out, self.format, self.now)?.with_json(true).with_time_series(true);
        encoder = encoder.with_own_values(is_save).for_replica(self.is_for_replica());
        if is_save {
            encoder.aux(MARK, VERSION.as_bytes())?;
        }
        for record in snapshot.sorted_records() {
            if let Some(left_out) = encoder.record(record)? {
                return Ok(Encoded::StoppedAt(left_out));
            }
        }
        let refusal = |why: &dyn Display| format!("Redis refuses it: {why}");
        let mut warning = encoder.first_own_value().map(|first| refusal(first));
        let metadata = snapshot.metadata();
        for Library { name, code, .. } in metadata.libraries.iter() {
            let loss = match self.purpose {
                Purpose::Client | Purpose::Shard => None,
                Purpose::Save => library_loss(name.as_bytes(), code, false),
                Purpose::Replica { is_valkey, .. } => {
                    library_loss(name.as_bytes(), code, is_valkey)
                }
            };
            match loss {
                Some(reason) if is_save => _ = warning.get_or_insert_with(|| refusal(&reason)),
                // A replica would delete its data, and then fail to load the file.
                Some(reason) => return stopped(reason),
                None => {}
            }
            encoder.library(code)?;
        }
        let catalog = &metadata.catalog;
        match self.purpose {
            _ if catalog.is_empty() && catalog.dictionaries().is_empty() => {}
            // An index holds no data, so a replica is whole without it.
            Purpose::Replica { .. } => {}
            Purpose::Client | Purpose::Shard if catalog.is_empty() => {
                return stopped(Reason::OwnType("dictionaries"));
            }
            Purpose::Client | Purpose::Shard => return stopped(Reason::OwnIndexes),
            Purpose::Save => {
                encoder.catalog(catalog)?;
                warning.get_or_insert_with(|| "Redis skips its indexes and dictionaries".into());
            }
        }
        encoder.finish().map(|_| Encoded::Whole { warning })
    }
}
