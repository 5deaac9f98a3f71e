//! SYNC for `redis-cli --rdb`: the snapshot of a backup, as an RDB file.
//!
//! A thread of the pool reads the snapshot at least twice. It first finds the oldest format that
//! holds all data, and the file's length. So a client learns before the first byte that something
//! cannot be written, and never gets a file that silently lacks it. The thread then passes the file
//! to the client's driver, a few pieces ahead.

use std::io::{self, BufWriter, Write};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::{SendTimeoutError, Sender, TryRecvError, bounded};

use super::backup;
use crate::clock::wall_micros;
use crate::node::clients::registry::{BackupState, ConnectedClient};
use crate::node::process::files::OutgoingSnapshot;
use crate::node::state::shared::Shared;
use crate::protocol::Reply;
use crate::rdb::{Encoder, Format, LeftOut, Reason};
use crate::store::Snapshot;
use crate::types::groups::{Layout, Ownership, SLOTS};
use crate::types::libraries::Libraries;
use crate::types::{Record, Rejected, UnixTime};

/// The bytes of one piece.
const PIECE_BYTES: usize = 64 << 10;

/// The most pieces that wait for a client.
const PIECES_AHEAD: usize = 8;

/// The interval at which a waiting thread looks whether its client has left.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

const SEVERAL_GROUPS: &str =
    "this node holds only the keys of its group: nodesync export --form rdb writes all groups";

/// The answer to [`Question::Rdb`](crate::protocol::Question::Rdb).
pub fn next_piece(shared: &Shared, client: &Arc<ConnectedClient>, only_functions: bool) -> Reply {
    let mut state = client.backup.lock();
    let BackupState::Converting(pieces) = &*state else {
        drop(state);
        return begin(shared, client, only_functions);
    };
    let reply = match pieces.try_recv() {
        Ok(reply) => reply,
        Err(TryRecvError::Empty) => Reply::Null,
        Err(TryRecvError::Disconnected) => Reply::error("ERR the conversion has failed"),
    };
    if !matches!(reply, Reply::Bulk(_) | Reply::Null) {
        *state = BackupState::None;
    }
    reply
}

/// Has a snapshot prepared, and starts its conversion once it is there. Null, or the refusal.
fn begin(shared: &Shared, client: &Arc<ConnectedClient>, only_functions: bool) -> Reply {
    // A new group is empty until it has entered its cluster.
    if shared.is_outside() {
        return Reply::Unserved(Rejected::Loading.into());
    }
    let (sender, pieces) = bounded(PIECES_AHEAD);
    // Every group has all libraries, and they are small.
    if only_functions {
        let file = libraries_file(&shared.store.libraries()).expect("a vector takes all bytes");
        let _ = sender.send(Reply::OK);
        *client.backup.lock() = BackupState::Converting(pieces);
        return Reply::Bulk([head(file.len() as u64), file].concat().into());
    }
    if !has_all_slots(shared.store.layout().as_deref()) {
        return Reply::error(format!("ERR {SEVERAL_GROUPS}"));
    }
    let prepared = backup::prepare(shared, client);
    if !matches!(prepared, Reply::Array(_)) {
        return prepared;
    }
    let mut state = client.backup.lock();
    let BackupState::Open(snapshot, counted) = mem::take(&mut *state) else {
        unreachable!("the client's backup has just been opened");
    };
    let (client, now) = (Arc::clone(client), UnixTime(wall_micros() / 1000));
    let convert = move || {
        let mut out = Pieces { sender, client: &client };
        let sent = Conversion { snapshot, client: &client, now }.send(&mut out);
        // The snapshot is released, so the client may ask again at once.
        drop(counted);
        let _ = out.send(sent.map_or_else(|it| Reply::error(format!("ERR {it}")), |()| Reply::OK));
    };
    match shared.pool.run_within(shared.room.threads, Box::new(convert)) {
        Ok(()) => {
            *state = BackupState::Converting(pieces);
            Reply::Null
        }
        Err(error) => Reply::error(format!("TRYAGAIN no thread for the conversion: {error}")),
    }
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

/// A snapshot on its way to a client.
struct Conversion<'a> {
    snapshot: OutgoingSnapshot,
    client: &'a ConnectedClient,
    /// One time for all passes, so that they leave out the same expired keys.
    now: UnixTime,
}

impl Conversion<'_> {
    fn send(mut self, out: &mut Pieces<'_>) -> io::Result<()> {
        let mut format = Format::Redis70;
        let len = loop {
            let mut len = ByteCount(0);
            let Some(left_out) = self.write(format, &mut len)? else { break len.0 };
            format = match (&left_out.reason, format) {
                (Reason::FieldExpiries, Format::Redis70) => Format::Redis74,
                (Reason::StreamState, Format::Redis70 | Format::Redis74) => Format::Redis88,
                _ => {
                    let remedy = "nodesync export --form rdb writes the other keys";
                    return Err(io::Error::other(format!("{left_out}: {remedy}")));
                }
            };
        };
        let mut out = BufWriter::with_capacity(PIECE_BYTES, out);
        out.write_all(&head(len))?;
        self.write(format, &mut out)?;
        out.flush()
    }

    /// Writes the file, or stops at the first data that the format cannot hold, and returns that.
    fn write(&mut self, format: Format, out: &mut dyn Write) -> io::Result<Option<LeftOut>> {
        // The file stands in for a backup, so it must not lack the documents.
        let mut encoder = Encoder::new(out, format, self.now)?.with_json(true);
        let mut written = Ok(None);
        let mut see = |record: &Record| {
            written = encoder.record(record);
            matches!(written, Ok(None)) && !self.client.has_left.load(Ordering::Relaxed)
        };
        let seen = Snapshot::visit(self.snapshot.rewind(), &mut see);
        if !matches!(written, Ok(None)) {
            return written;
        }
        let summary = seen.map_err(io::Error::other)?;
        // Slots may have left between the request and the snapshot.
        if !has_all_slots(summary.layout.as_ref()) {
            return Err(io::Error::other(SEVERAL_GROUPS));
        }
        if !summary.metadata.catalog.is_empty() {
            return Ok(Some(LeftOut { key: None, reason: Reason::OwnIndexes }));
        }
        summary.metadata.libraries.iter().try_for_each(|library| encoder.library(&library.code))?;
        encoder.finish().map(|_| None)
    }
}

/// A writer that only counts.
struct ByteCount(u64);

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The way to a client's driver.
struct Pieces<'a> {
    sender: Sender<Reply>,
    client: &'a ConnectedClient,
}

impl Pieces<'_> {
    /// Waits until there is room, or until the client has left.
    fn send(&self, mut reply: Reply) -> io::Result<()> {
        while !self.client.has_left.load(Ordering::Relaxed) {
            match self.sender.send_timeout(reply, LOOK_INTERVAL) {
                Ok(()) => {
                    self.client.wake();
                    return Ok(());
                }
                Err(SendTimeoutError::Timeout(unsent)) => reply = unsent,
                Err(SendTimeoutError::Disconnected(_)) => break,
            }
        }
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.send(Reply::bulk(piece)).map(|()| piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
