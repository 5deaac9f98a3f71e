//! `redis-cli --rdb`, SAVE and the full copy of PSYNC need the node's data as an RDB file. This
//! file encodes a snapshot in that format, on the thread of a backup (`backup_writer.rs`), and
//! serves the file to a client piece by piece.
//!
//! The thread first finds the oldest RDB version that holds all data, and the file's length. So a
//! client learns before the first byte that some data cannot be written, and never gets a file that
//! silently lacks it. SAVE instead writes such data in forms that only NodeSync reads, and warns,
//! because a backup job needs its file. That file is also the way back, so SAVE prefers the
//! versions that the replaced server loads, and warns if none of them holds the data.
//!
//! In a cluster of several Raft groups, a node has only the hash slots of its own group. It refuses
//! a reader that expects all slots.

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
use super::backup_writer::{BackupFormat, ByteCounter};
use crate::clients::registry::{BackupState, ConnectedClient};
use crate::process::dump_file::{MARK, RedisHead};
use crate::state::shared::Shared;
use crate::version::VERSION;

const SEVERAL_GROUPS: &str = "this node holds only the keys of its group: nodesync export --form \
    rdb writes all groups, and a replica needs all slots in one group";

/// Answers [`NodeRequest::Rdb`](nodesync_protocol::NodeRequest::Rdb) with the next piece of the
/// file. The first call begins the file.
pub fn next_piece(shared: &Shared, client: &Arc<ConnectedClient>, content: RdbContent) -> Reply {
    let mut state = client.backup.lock();
    let advanced = advance(shared, mem::take(&mut *state), content);
    let (next, reply) = advanced.unwrap_or_else(|refusal| (BackupState::None, refusal));
    *state = next;
    reply
}

/// Returns the client's next state and its reply, which is null while the client must wait.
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
                    RdbContent::FullCopy { .. } | RdbContent::BeforeStream { .. } => Reply::Array(
                        numbers.map(|number| Reply::Integer(number.cast_signed())).into(),
                    ),
                    RdbContent::All | RdbContent::Functions => Reply::bulk(&head(stream.total())),
                };
                (BackupState::ReadingRdb(Box::new(stream), counted), head)
            }
        },
        BackupState::ReadingRdb(mut stream, counted) => {
            match stream.next_piece().map_err(failure)? {
                None => (BackupState::None, Reply::OK),
                // A replica does not ask again after the last piece, so free its slot among the
                // backups now.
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
    // A new Raft group is empty until it has entered its cluster.
    if shared.is_outside() {
        return Err(Reply::Unserved(Rejected::Loading.into()));
    }
    let reader = match content {
        RdbContent::All | RdbContent::BeforeStream { is_shard: false } => RdbReader::Client,
        RdbContent::BeforeStream { is_shard: true } => RdbReader::Shard,
        RdbContent::FullCopy { format, is_valkey } => RdbReader::Replica { format, is_valkey },
        // Every group has all libraries, and they are small.
        RdbContent::Functions => {
            let file = libraries_file(&shared.store.libraries()).expect("a vector takes all bytes");
            let reply = Reply::Bulk([head(file.len() as u64), file].concat().into());
            return Ok((BackupState::RdbSent, reply));
        }
    };
    if !reader.has_its_slots(shared.store.layout().as_deref()) {
        return Err(Reply::error(format!("ERR {SEVERAL_GROUPS}")));
    }
    let file = RdbFile::new(reader);
    Ok((BackupState::AwaitingRdb(backup::begin(shared, earlier, file)?), Reply::Null))
}

/// The RESP header of a bulk string of this length.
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
enum RdbReader {
    /// A client of SYNC.
    Client,
    /// The dump file of SAVE.
    Save,
    /// A client of SYNC that asks each group for its own slots.
    Shard,
    /// A replica that reads this format, and may lack all modules.
    Replica { format: Format, is_valkey: bool },
}

impl RdbReader {
    /// True if this node's group holds all slots that the reader expects. `layout`, the table of
    /// slot owners, is `None` in a cluster of one group.
    fn has_its_slots(self, layout: Option<&Layout>) -> bool {
        let has_enough =
            |layout: &Layout| self == RdbReader::Shard || layout.held().len() == usize::from(SLOTS);
        layout.is_none_or(|layout| layout.ownership == Ownership::Valid && has_enough(layout))
    }
}

/// A backup in Redis's RDB format.
pub struct RdbFile {
    reader: RdbReader,
    format: Format,
    /// One time for all passes, so that they leave out the same expired keys.
    now: UnixTime,
    /// For SAVE: the server in whose place the node runs, if that is known.
    replaced: Option<RedisHead>,
    /// The latest data that has needed a newer format.
    newest_data: Option<String>,
}

/// The result of one pass over a snapshot.
enum RdbPass {
    /// The file has all data. The warning says what Redis would do with the file of SAVE.
    Whole { warning: Option<String>, has_module_values: bool },
    /// The format cannot hold this data.
    StoppedAt(LeftOut),
}

impl BackupFormat for RdbFile {
    fn note_snapshot(&self, shared: &Shared) {
        if self.reader == RdbReader::Save {
            shared.saves.note_snapshot();
        }
    }

    fn shortens_log(&self) -> bool {
        // A replica asks again and again while its copy is refused, and must not cause a snapshot
        // each time.
        !self.is_for_replica()
    }

    fn measure(&mut self, snapshot: &Snapshot, counter: &mut ByteCounter<'_>) -> io::Result<()> {
        // Slots may have left between the request and the snapshot.
        if !self.reader.has_its_slots(snapshot.layout()) {
            return Err(io::Error::other(SEVERAL_GROUPS));
        }
        if self.replaced.is_some_and(|server| !server.loads(Format::Redis70)) {
            match snapshot.metadata().libraries.iter().next() {
                Some(library) => self.newest_data = Some(format!("the library {}", library.name)),
                None => self.format = Format::Redis62,
            }
        }
        let is_for_valkey = self.has_replaced_valkey();
        while let RdbPass::StoppedAt(left_out) = self.encode(snapshot, counter)? {
            counter.len = 0;
            self.format = match (&left_out.reason, self.format) {
                _ if self.is_for_replica() => return Err(io::Error::other(left_out.quoted())),
                (Reason::FieldExpiries | Reason::DisputedLength, Format::Redis70)
                    if is_for_valkey =>
                {
                    Format::Valkey9
                }
                (Reason::FieldExpiries, Format::Redis62 | Format::Redis70) => Format::Redis74,
                (
                    Reason::StreamState | Reason::DisputedLength,
                    Format::Redis62 | Format::Redis70 | Format::Redis74 | Format::Valkey9,
                ) => Format::Redis88,
                _ => {
                    let remedy = "nodesync export --form rdb writes the other keys";
                    return Err(io::Error::other(format!("{}: {remedy}", left_out.quoted())));
                }
            };
            self.newest_data = Some(left_out.to_string());
        }
        Ok(())
    }

    fn write(&self, snapshot: Snapshot, out: &mut dyn Write) -> io::Result<()> {
        if let RdbPass::Whole { warning, has_module_values } = self.encode(&snapshot, out)?
            && self.reader == RdbReader::Save
        {
            self.warn_of_way_back(warning, has_module_values);
        }
        Ok(())
    }
}

impl RdbFile {
    fn new(reader: RdbReader) -> RdbFile {
        let (format, now) = match reader {
            // Leave out no expired key: only the replication stream removes a replica's keys. By
            // the log's time, a key that this clock calls expired may still get a write or a longer
            // TTL.
            RdbReader::Replica { format, .. } => (format, 0),
            RdbReader::Client | RdbReader::Shard | RdbReader::Save => {
                (Format::Redis70, wall_micros() / 1000)
            }
        };
        RdbFile { reader, format, now: UnixTime(now), replaced: None, newest_data: None }
    }

    /// The dump file of a node in the place of this server.
    pub fn for_save(replaced: Option<RedisHead>) -> RdbFile {
        RdbFile { replaced, ..RdbFile::new(RdbReader::Save) }
    }

    fn has_replaced_valkey(&self) -> bool {
        self.replaced.is_some_and(|server| server.is_valkey)
    }

    /// Logs each reason why Redis or Valkey may not load all of the file of SAVE. The manual
    /// tells operators to search the log for the words "the saved file".
    fn warn_of_way_back(&self, warning: Option<String>, has_module_values: bool) {
        if let Some(warning) = warning {
            log::warn!(target: "NodeSync", "Only NodeSync loads all of the saved file. {warning}");
        }
        if has_module_values {
            log::warn!(
                target: "NodeSync",
                "There are JSON, time series or suggestions in the saved file: a server without \
                 their modules refuses it"
            );
        }
        let (refuser, remedy) = match (self.replaced, self.format) {
            (Some(server), format) if !server.loads(format) => ("The replaced server refuses", ""),
            (None, Format::Redis74) => (
                "Redis before 7.4 and every Valkey refuse",
                ". No file shows which server the node has replaced, so it has saved for Redis. \
                 For Valkey 9, use nodesync export --form rdb --rdb-for valkey-9",
            ),
            (None, Format::Redis88) => ("Redis before 8.8 and every Valkey refuse", ""),
            _ => return,
        };
        let cause = self.newest_data.as_ref().map(|data| format!(" because of {data}"));
        let (version, cause) = (self.format.version(), cause.unwrap_or_default());
        log::warn!(
            target: "NodeSync",
            "{refuser} the saved file: it has version {version}{cause}{remedy}"
        );
    }

    fn is_for_replica(&self) -> bool {
        matches!(self.reader, RdbReader::Replica { .. })
    }

    /// Writes the file, or stops at the first data that the format cannot hold.
    fn encode(&self, snapshot: &Snapshot, out: &mut dyn Write) -> io::Result<RdbPass> {
        let is_save = self.reader == RdbReader::Save;
        let stopped = |reason| Ok(RdbPass::StoppedAt(LeftOut { key: None, reason }));
        // The file stands in for a backup, so it must not lack the types of modules.
        let mut encoder =
            Encoder::new(out, self.format, self.now)?.with_json(true).with_time_series(true);
        encoder = encoder.with_own_values(is_save).for_replica(self.is_for_replica());
        if is_save {
            encoder.aux(MARK, VERSION.as_bytes())?;
        }
        for record in snapshot.sorted_records() {
            if let Some(left_out) = encoder.record(record)? {
                return Ok(RdbPass::StoppedAt(left_out));
            }
        }
        let refusal = |why: &dyn Display| format!("Redis refuses it: {why}");
        let mut warning = encoder.first_own_value().map(|first| refusal(first));
        let metadata = snapshot.metadata();
        for Library { name, code, .. } in metadata.libraries.iter() {
            let loss = match self.reader {
                RdbReader::Client | RdbReader::Shard => None,
                RdbReader::Save => library_loss(name.as_bytes(), code, self.has_replaced_valkey()),
                RdbReader::Replica { is_valkey, .. } => {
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
        match self.reader {
            _ if catalog.is_empty() && catalog.dictionaries().is_empty() => {}
            // An index holds no data, so a replica is whole without it.
            RdbReader::Replica { .. } => {}
            RdbReader::Client | RdbReader::Shard if catalog.is_empty() => {
                return stopped(Reason::OwnType("dictionaries"));
            }
            RdbReader::Client | RdbReader::Shard => return stopped(Reason::OwnIndexes),
            RdbReader::Save => {
                encoder.catalog(catalog)?;
                warning.get_or_insert_with(|| "Redis skips its indexes and dictionaries".into());
            }
        }
        let has_module_values = encoder.has_module_values();
        encoder.finish().map(|_| RdbPass::Whole { warning, has_module_values })
    }
}
