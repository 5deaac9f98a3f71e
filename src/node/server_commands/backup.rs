//! BACKUP: a client reads a snapshot of this node's state, piece by piece. The snapshot is one of
//! the node's own snapshots, taken for this client if the latest one is too old. After its removal
//! it stays readable until the client has gone.
//!
//! BACKUP returns null while the node writes the snapshot, then its index, term and length. Each
//! BACKUP READ returns the next chunk, and null after the last. The snapshot has all that the node
//! had applied at the first BACKUP, so send a strong read such as DBSIZE before. A fifth client at
//! a time gets TRYAGAIN.
//!
//! BACKUP CLUSTER reads a file with the snapshots of all groups instead (`service/groups/backup`).
//! It returns the file's length alone. A chunk is empty until its group has sent it.

use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use crate::node::clients::cluster_backup::ClusterBackup;
use crate::node::clients::counted::Counted;
use crate::node::clients::registry::{BackupState, ConnectedClient};
use crate::node::process::files::OutgoingSnapshot;
use crate::node::state::shared::Shared;
use crate::protocol::Reply;
use crate::replica::Input;
use crate::service::SnapshotTarget;
use crate::service::groups::{Delivery, GroupInput};
use crate::types::Rejected;
use crate::types::error_replies::NO_CLUSTER_BACKUP;

/// The clients that may take a backup at the same time: each may keep a removed snapshot on the
/// disk.
const BACKUPS_MAX: usize = 4;

/// The bytes of one piece. The thread that reads it from the disk serves other clients too.
const PIECE_BYTES: u64 = 64 << 10;

/// BACKUP: opens a snapshot that holds all that this node had applied when the client first asked.
/// Null while it is being written.
pub fn prepare(shared: &Shared, client: &Arc<ConnectedClient>) -> Reply {
    let mut backup = client.backup.lock();
    let (mut target, counted) = match mem::take(&mut *backup) {
        BackupState::Wanted(target, counted) => (target, counted),
        earlier => match admit(shared, earlier) {
            Ok(counted) => (SnapshotTarget::new(&shared.store, shared.clock.now()), counted),
            Err(refusal) => return refusal,
        },
    };
    match open(shared, &mut target) {
        Ok(Some(snapshot)) => {
            let meta = snapshot.meta();
            let numbers = [meta.index, meta.term, snapshot.total()];
            *backup = BackupState::Open(snapshot, counted);
            Reply::Array(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
        }
        Ok(None) => {
            *backup = BackupState::Wanted(target, counted);
            Reply::Null
        }
        Err(error) => Reply::error(format!("ERR cannot read the snapshot: {error}")),
    }
}

/// Ends a client's earlier backup, and counts its next one. An error is the refusal.
fn admit(shared: &Shared, earlier: BackupState) -> Result<Counted, Reply> {
    if shared.store.applied() == 0 {
        return Err(Reply::error("LOADING this node has no data yet"));
    }
    match earlier {
        BackupState::Wanted(_, counted)
        | BackupState::Open(_, counted)
        | BackupState::AwaitingCluster(_, counted)
        | BackupState::ReadingCluster(_, counted) => Ok(counted),
        BackupState::None | BackupState::Converting(_) => {
            shared.clients.back_up(BACKUPS_MAX).ok_or_else(|| {
                Reply::error(format!(
                    "TRYAGAIN {BACKUPS_MAX} backups are under way on this node: wait for one to \
                     end, or ask another node"
                ))
            })
        }
    }
}

/// BACKUP CLUSTER: has all groups write snapshots of one instant. Null until they have.
pub fn prepare_cluster(shared: &Shared, client: &Arc<ConnectedClient>) -> Reply {
    let mut backup = client.backup.lock();
    if shared.store.layout_revision() == 0 || matches!(*backup, BackupState::Wanted(..)) {
        drop(backup);
        return prepare(shared, client);
    }
    let (cluster, counted) = match mem::take(&mut *backup) {
        BackupState::AwaitingCluster(cluster, counted) => (cluster, counted),
        earlier => match admit(shared, earlier) {
            Ok(counted) => (begin_cluster(shared), counted),
            Err(refusal) => return refusal,
        },
    };
    *backup = match cluster.next(Duration::ZERO) {
        None => BackupState::AwaitingCluster(cluster, counted),
        Some(Delivery::Ready(total)) => {
            *backup = BackupState::ReadingCluster(cluster, counted);
            return Reply::Array(vec![Reply::Integer(total.cast_signed())]);
        }
        Some(Delivery::Failed(reason)) => return cluster_failure(&reason),
        // Below level 8 a backup holds one group, as in the programs of those levels.
        Some(_) => {
            BackupState::Wanted(SnapshotTarget::new(&shared.store, shared.clock.now()), counted)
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

/// The latest snapshot, if it reaches the target. If not, has one taken.
pub fn open(shared: &Shared, target: &mut SnapshotTarget) -> io::Result<Option<OutgoingSnapshot>> {
    if shared.store.is_copying() {
        return Err(io::Error::other(Rejected::Copying));
    }
    let Some(index) = target.index(&shared.store, shared.clock.now()) else { return Ok(None) };
    let latest = shared.core.snapshot();
    if latest.index < index || latest.index == 0 {
        // Once is not enough: one may be under way that began too early, or find no room.
        shared.core.step([Input::TakeSnapshot]);
        return Ok(None);
    }
    match shared.snapshots.open_to_send(latest, PIECE_BYTES) {
        // A later one has replaced it meanwhile.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        snapshot => snapshot.map(Some),
    }
}

/// BACKUP READ: the next piece; null after the last one, and then the snapshot is released.
pub fn read(shared: &Shared, client: &ConnectedClient) -> Reply {
    let mut backup = client.backup.lock();
    let reply = match &mut *backup {
        BackupState::Open(snapshot, _) => match snapshot.next(0) {
            Ok(Some(piece)) => return Reply::bulk(&piece.data),
            Ok(None) => Reply::Null,
            Err(error) => Reply::error(format!("ERR cannot read the snapshot: {error}")),
        },
        // The thread that serves this client must not wait for another group.
        BackupState::ReadingCluster(cluster, _) => match cluster.next(Duration::ZERO) {
            None => return Reply::bulk(b""),
            Some(Delivery::Piece(piece)) => {
                shared.groups.poke();
                return Reply::bulk(&piece);
            }
            Some(Delivery::Failed(reason)) => cluster_failure(&reason),
            Some(_) => Reply::Null,
        },
        _ => return Reply::error("ERR no backup is open: call BACKUP until it returns an index"),
    };
    *backup = BackupState::None;
    reply
}
