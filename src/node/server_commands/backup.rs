//! BACKUP: a client reads a snapshot of this node's state, piece by piece. The snapshot is one of
//! the node's own snapshots, taken for this client if the latest one is too old. After its removal
//! it stays readable until the client has gone.

use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;

use crate::node::clients::registry::{BackupState, ConnectedClient};
use crate::node::process::files::OutgoingSnapshot;
use crate::node::state::shared::Shared;
use crate::protocol::Reply;
use crate::replica::Input;
use crate::types::{Index, Rejected};

/// The clients that may take a backup at the same time: each may keep a removed snapshot on the
/// disk.
const BACKUPS_MAX: usize = 4;

/// The bytes of one piece. The thread that reads it from the disk serves other clients too.
const PIECE_BYTES: u64 = 64 << 10;

/// BACKUP: opens a snapshot that holds all that this node had applied when the client first asked.
/// Null while it is being written.
pub fn prepare(shared: &Shared, client: &Arc<ConnectedClient>) -> Reply {
    if shared.store.applied() == 0 {
        return Reply::error("LOADING this node has no data yet");
    }
    let mut backup = client.backup.lock();
    let (index, counted) = match mem::take(&mut *backup) {
        BackupState::Wanted(index, counted) => (index, counted),
        BackupState::Open(_, counted) => (shared.store.applied(), counted),
        BackupState::None | BackupState::Converting(_) => match shared.clients.back_up(BACKUPS_MAX)
        {
            Some(counted) => (shared.store.applied(), counted),
            None => {
                return Reply::error(format!(
                    "TRYAGAIN {BACKUPS_MAX} backups are under way on this node: wait for one to \
                     end, or ask another node"
                ));
            }
        },
    };
    match open(shared, index) {
        Ok(Some(snapshot)) => {
            let meta = snapshot.meta();
            let numbers = [meta.index, meta.term, snapshot.total()];
            *backup = BackupState::Open(snapshot, counted);
            Reply::Array(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
        }
        Ok(None) => {
            *backup = BackupState::Wanted(index, counted);
            Reply::Null
        }
        Err(error) => Reply::error(format!("ERR cannot read the snapshot: {error}")),
    }
}

/// The latest snapshot, if it reaches `index`. If not, has one taken.
pub fn open(shared: &Shared, index: Index) -> io::Result<Option<OutgoingSnapshot>> {
    if shared.store.is_copying() {
        return Err(io::Error::other(Rejected::Copying));
    }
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

/// BACKUP READ: the next piece; null behind the last one, and then the snapshot is released.
pub fn read(client: &ConnectedClient) -> Reply {
    let mut backup = client.backup.lock();
    let BackupState::Open(snapshot, _) = &mut *backup else {
        return Reply::error("ERR no backup is open: call BACKUP until it returns an index");
    };
    match snapshot.next(0) {
        Ok(Some(piece)) => Reply::bulk(&piece.data),
        Ok(None) => {
            *backup = BackupState::None;
            Reply::Null
        }
        Err(error) => {
            *backup = BackupState::None;
            Reply::error(format!("ERR cannot read the snapshot: {error}"))
        }
    }
}
