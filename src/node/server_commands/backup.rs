//! BACKUP lets a client download a snapshot of this node's state over an ordinary connection. The
//! connection's thread must not block, so another thread encodes the snapshot (`backup_writer.rs`),
//! and the client polls for it piece by piece.
//!
//! BACKUP returns null while the node measures the snapshot, then the snapshot's index, term and
//! length. Each BACKUP READ returns the next chunk, and null after the last. Chunks are short if
//! the encoder lags. The snapshot has every entry that the node had applied at the first BACKUP, so
//! a client should first send a linearizable read such as DBSIZE. A fifth client at a time gets
//! TRYAGAIN.
//!
//! BACKUP CLUSTER reads a file with the snapshots of all Raft groups instead (`groups/backup`). It
//! returns only the file's length. A chunk is empty while its group has not sent it yet. In a
//! cluster of one group, which has no layout of slots, it is the same as BACKUP.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use crossbeam_channel::{TryRecvError, bounded};
use nodesync_base::types::Rejected;
use nodesync_base::types::error_replies::NO_CLUSTER_BACKUP;
use nodesync_groups::{BackupDelivery, GroupInput, SnapshotBytes};
use nodesync_protocol::Reply;

use super::backup_writer::{self, BackupFormat, NativeFormat, stopping};
use crate::clients::backup_stream::BackupStream;
use crate::clients::cluster_backup::ClusterBackup;
use crate::clients::counted::CountGuard;
use crate::clients::registry::{BackupState, ConnectedClient, PendingBackup};
use crate::state::shared::Shared;

/// The most clients that may take a backup at the same time. Each has a thread and a snapshot.
const BACKUPS_MAX: usize = 4;

/// BACKUP: opens a snapshot with every entry that this node had applied when the client first
/// asked. Returns null while the snapshot is being measured.
pub fn prepare(shared: &Shared, client: &Arc<ConnectedClient>) -> Reply {
    let mut backup = client.backup.lock();
    let pending = match mem::take(&mut *backup) {
        BackupState::Wanted(pending) => pending,
        earlier => match begin(shared, earlier, NativeFormat) {
            Ok(pending) => pending,
            Err(refusal) => return refusal,
        },
    };
    match poll(&pending) {
        Ok(Some((stream, counted))) => {
            let numbers = [stream.meta.index, stream.meta.term, stream.total()];
            *backup = BackupState::Open(Box::new(stream), counted);
            Reply::Array(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
        }
        Ok(None) => {
            *backup = BackupState::Wanted(pending);
            Reply::Null
        }
        Err(error) => unreadable(error),
    }
}

/// Ends a client's earlier backup, and starts the thread of a new backup. An error is the reply
/// that refuses it.
pub fn begin(
    shared: &Shared,
    earlier: BackupState,
    format: impl BackupFormat,
) -> Result<PendingBackup, Reply> {
    let counted = admit(shared, earlier)?;
    if shared.store.following.is_copying() {
        return Err(unreadable(Rejected::Copying));
    }
    let (ready, pending) = bounded(1);
    let send = move |opened: io::Result<BackupStream>| {
        _ = ready.send(opened.map(|stream| (stream, counted)));
    };
    backup_writer::start(shared, format, send)
        .map_err(|error| Reply::error(format!("TRYAGAIN no thread for the backup: {error}")))?;
    Ok(pending)
}

/// The stream of a backup, once its length is known.
pub fn poll(pending: &PendingBackup) -> io::Result<Option<(BackupStream, CountGuard)>> {
    match pending.try_recv() {
        Ok(opened) => opened.map(Some),
        Err(TryRecvError::Empty) => Ok(None),
        Err(TryRecvError::Disconnected) => Err(stopping()),
    }
}

/// Ends a client's earlier backup, and counts a new backup against [`BACKUPS_MAX`]. An error is the
/// reply that refuses it.
fn admit(shared: &Shared, earlier: BackupState) -> Result<CountGuard, Reply> {
    if shared.store.applied() == 0 {
        return Err(Reply::error("LOADING this node has no data yet"));
    }
    // A client that starts again keeps its slot among the backups.
    if let BackupState::Open(_, counted)
    | BackupState::AwaitingCluster(_, counted)
    | BackupState::ReadingCluster(_, counted) = earlier
    {
        return Ok(counted);
    }
    shared.clients.back_up(BACKUPS_MAX).ok_or_else(|| {
        Reply::error(format!(
            "TRYAGAIN {BACKUPS_MAX} backups are under way on this node: wait for one to end, or \
             ask another node"
        ))
    })
}

fn unreadable(reason: impl Display) -> Reply {
    Reply::error(format!("ERR cannot read the snapshot: {reason}"))
}

/// BACKUP CLUSTER: lets all groups write snapshots of one point in time. Returns null until they
/// have.
pub fn prepare_cluster(shared: &Shared, client: &Arc<ConnectedClient>) -> Reply {
    let mut backup = client.backup.lock();
    if !shared.store.has_groups() || matches!(*backup, BackupState::Wanted(..)) {
        drop(backup);
        return prepare(shared, client);
    }
    let (cluster, counted) = match mem::take(&mut *backup) {
        BackupState::AwaitingCluster(cluster, counted) => (cluster, counted),
        earlier => match admit(shared, earlier) {
            Ok(counted) => (Box::new(begin_cluster(shared)), counted),
            Err(refusal) => return refusal,
        },
    };
    *backup = match cluster.next(Duration::ZERO) {
        None => BackupState::AwaitingCluster(cluster, counted),
        Some(BackupDelivery::Ready(total)) => {
            *backup = BackupState::ReadingCluster(cluster, counted);
            return Reply::Array(vec![Reply::Integer(total.cast_signed())]);
        }
        Some(BackupDelivery::Failed(reason)) => return cluster_failure(&reason),
        // Below feature level 8 (the format that all nodes understand) a backup holds only one
        // group, as in the releases of those levels.
        Some(_) => {
            drop((backup, counted));
            return prepare(shared, client);
        }
    };
    Reply::Null
}

/// Lets the thread `groups` begin a backup of all groups.
pub fn begin_cluster(shared: &Shared) -> ClusterBackup {
    let (backup, reader) = ClusterBackup::channel();
    shared.groups.give(GroupInput::BackUp(reader));
    backup
}

fn cluster_failure(reason: &str) -> Reply {
    Reply::error(format!("{NO_CLUSTER_BACKUP}: {reason}"))
}

/// BACKUP READ: returns the next piece. After the last piece it returns null, and releases the
/// snapshot.
pub fn read(shared: &Shared, client: &ConnectedClient) -> Reply {
    let mut backup = client.backup.lock();
    let reply = match &mut *backup {
        BackupState::Open(stream, _) => match stream.next_piece_or_byte() {
            Ok(Some(piece)) => return Reply::bulk(&piece),
            Ok(None) => Reply::Null,
            Err(error) => unreadable(error),
        },
        // The thread that serves this client must not wait for another group.
        BackupState::ReadingCluster(cluster, _) => match cluster.next(Duration::ZERO) {
            None => return Reply::bulk(b""),
            Some(BackupDelivery::Piece(piece)) => {
                shared.groups.poke();
                return Reply::bulk(&piece);
            }
            Some(BackupDelivery::Failed(reason)) => cluster_failure(&reason),
            Some(_) => Reply::Null,
        },
        _ => return Reply::error("ERR no backup is open: call BACKUP until it returns an index"),
    };
    *backup = BackupState::None;
    reply
}
