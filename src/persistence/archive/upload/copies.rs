//! Keeps a copy of a cluster out of the original's archive. While the original is quiet, the copy's
//! log continues the archive as well as its own would. Only their addresses differ.
//!
//! So each member records in the archive the addresses that it knows, and the start that has known
//! them. A starting member needs one address in common with its own last record, or with the newest
//! one of its group. Members that move or are replaced one at a time always have that. A cluster
//! that has moved as a whole looks like a copy, and waits for the operator's confirmation.
//!
//! Each change is a new object, because a retention lock would keep the former one.

use std::io::{self, ErrorKind};

use nodesync_base::types::Index;

use super::audit::unless_lost;
use super::heads::is_foreign;
use super::member::{LocalData, Location, LocationRecord, MemberView, MoveStatus};
use crate::archive::folder::LogFolder;
use crate::archive::names::{self, MEMBERS, Note, RecordName};

/// The rounds with a leader in which a member may still reach a peer, or be recorded by one.
const PATIENCE_ROUNDS: u32 = 10;

const MOVED: &str = "so this node runs on a copied directory: choose another archive. If the \
                     cluster itself has moved, run `nodesync member confirm-move`";

const DIVERGED: &str = "and has archived entries that this node's cluster never committed. So \
                        this node runs on an old or copied directory: choose another archive";

/// One member's record in the archive.
#[derive(Default)]
pub(super) struct AddressRecord {
    pub status: MoveStatus,
    /// The addresses that the archive is known to have.
    stored: Vec<String>,
    waited_rounds: u32,
    /// The record that the latest error has named, and whether the operator has deleted it.
    named: Option<RecordName>,
    is_deleted: bool,
    /// The archive's last entry, while this member has not committed as many.
    awaited: Option<Index>,
    /// True if a linearizable read has proved that its cluster has not either.
    is_behind: bool,
    has_noted_fork: bool,
}

impl AddressRecord {
    /// True if the member may use the archive, and false while that is open. Fails for a copy.
    pub fn check(
        &mut self,
        folder: &LogFolder,
        view: &MemberView,
        local: &mut dyn LocalData,
    ) -> io::Result<bool> {
        if self.status == MoveStatus::None {
            return Ok(true);
        }
        let (own, records) = (local.location(), list(folder)?);
        self.awaited = None;
        let Some((name, former)) = find_objection(folder, &records, &own)? else {
            self.status = MoveStatus::None;
            return Ok(true);
        };
        // The manual of 0.4.0 confirms a move in this way.
        self.is_deleted |= self.named.is_some_and(|named| !records.contains(&named));
        let may_change = name.directory != own.directory || !own.is_proven();
        if may_change && self.waited_rounds < PATIENCE_ROUNDS {
            self.waited_rounds += u32::from(view.leader.is_some());
            return Ok(false);
        }
        self.note_fork(folder, &own)?;
        let head = unless_lost(folder.head())?.map(|stored| stored.head);
        self.awaited = head.map(|head| head.last).filter(|last| view.commit < *last);
        // No confirmation can join two histories, and the original may still need its archive.
        let (status, reason) = match (self.awaited, head) {
            (Some(_), _) if self.is_behind => (MoveStatus::Diverged, DIVERGED),
            (Some(_), _) => return Ok(false),
            (None, Some(head)) if is_foreign(&head, local) == Some(true) => {
                (MoveStatus::Diverged, DIVERGED)
            }
            // The member may have dropped that entry since it has compared it.
            _ if self.status == MoveStatus::Diverged => (MoveStatus::Diverged, DIVERGED),
            _ if own.is_move_confirmed || self.is_deleted => {
                // First the record, so that a restart needs no second confirmation.
                self.update(folder, local)?;
                self.status = MoveStatus::None;
                return Ok(true);
            }
            _ => (MoveStatus::Unconfirmed, MOVED),
        };
        (self.status, self.named) = (status, Some(name));
        let text = format!("the cluster is at {}, {reason}", former.join(", "));
        Err(folder.error(ErrorKind::InvalidData, &name.path(folder.log), &text))
    }

    /// True if only a linearizable read can tell a member that lags from one of a copy.
    pub fn needs_read(&self) -> bool {
        self.awaited.is_some() && !self.is_behind
    }

    /// Takes in the commit index after a read that has begun after the latest check.
    pub fn read_granted(&mut self, commit: Index) {
        self.is_behind |= self.awaited.is_some_and(|last| commit < last);
    }

    /// Notes a fork if a start that this directory has not seen has written its first record. The
    /// two have then parted before either had a record, so this one may be the original.
    fn note_fork(&mut self, folder: &LogFolder, own: &Location) -> io::Result<()> {
        let first = read(folder, RecordName { number: 0, directory: own.directory })?;
        let is_unseen = |boot| matches!(own.boots.binary_search(&boot), Err(1..));
        if first.number.is_some_and(is_unseen) && !self.has_noted_fork {
            folder.put(&Note::Fork.path(folder.log), &[])?;
            self.has_noted_fork = true;
        }
        Ok(())
    }

    /// Records the present addresses, if they have changed.
    pub fn update(&mut self, folder: &LogFolder, local: &dyn LocalData) -> io::Result<()> {
        let Location { directory, boots, addresses, .. } = local.location();
        if addresses == self.stored {
            return Ok(());
        }
        let records = list(folder)?;
        let last = records.iter().rfind(|name| name.directory == directory);
        if last
            .map(|name| read(folder, *name))
            .transpose()?
            .is_none_or(|it| it.addresses != addresses)
        {
            let highest = records.last().map_or(0, |name| name.number);
            let is_first = last.is_none() && highest == 0 && self.named.is_none();
            let name = RecordName { number: if is_first { 0 } else { highest + 1 }, directory };
            let text = LocationRecord::format(boots.last().copied().unwrap_or(0), &addresses);
            folder.put(&name.path(folder.log), &[text.into()])?;
        }
        self.stored = addresses;
        Ok(())
    }

    /// Takes in that the archive may have lost the record.
    pub fn forget(&mut self) {
        self.stored.clear();
    }
}

/// The records of all members, by ascending number.
fn list(folder: &LogFolder) -> io::Result<Vec<RecordName>> {
    let objects = folder.store.list(&names::in_log(folder.log, MEMBERS), "")?;
    let mut records: Vec<_> =
        objects.iter().filter_map(|it| RecordName::parse(folder.log, &it.name)).collect();
    records.sort_unstable();
    Ok(records)
}

fn read(folder: &LogFolder, name: RecordName) -> io::Result<LocationRecord> {
    let text = unless_lost(folder.store.read(&name.path(folder.log)))?;
    Ok(LocationRecord::parse(&text.unwrap_or_default()))
}

/// A record that the member has left, with its addresses. `None` if any record vouches for it.
fn find_objection(
    folder: &LogFolder,
    records: &[RecordName],
    own: &Location,
) -> io::Result<Option<(RecordName, Vec<String>)>> {
    let last = records.iter().rfind(|name| name.directory == own.directory);
    // An older record of another member may be from before a move.
    let newest = records.chunk_by(|one, next| one.number == next.number).next_back();
    let mut objection = None;
    for name in last.into_iter().chain(newest.into_iter().flatten()) {
        let former = read(folder, *name)?.addresses;
        if !own.has_left(&former) {
            return Ok(None);
        }
        objection.get_or_insert((*name, former));
    }
    Ok(objection)
}
