//! One Raft group's side of a backup of all groups at one instant. The *coordinator*, the node that
//! makes the backup, calls one member of each group. That member *holds* back the group's writes
//! with a *claim*: a log entry that reserves all keys for a short lease. It takes a snapshot, and
//! releases the claim. It then writes the snapshot, and keeps it until the coordinator has read it.
//!
//! The snapshot counts only if the release is the very next log entry after the claim. It is not
//! replicated: if the member dies, the attempt fails.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, io};

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Rejected};
use nodesync_commands::{Command, Scripted};
use nodesync_service::{Answer, Request, RequestHandle, Ticket};
use nodesync_store::Snapshot;

use crate::calls::Context;
use crate::node::Origin;
use crate::wire::message::{BackupId, BackupReply, BackupStep, Body, HeldGroup};

/// A coordinator waits this many leases for all holds. A late hold still counts if no other group
/// has written meanwhile.
const HOLD_TIMEOUT_LEASES: u32 = 25;

/// The most backups at one member. Each has a snapshot in memory or on the disk.
const BACKUPS_MAX: usize = 4;

/// The least length of a piece, whatever the length of the chunks of a move.
const PIECE_BYTES_MIN: usize = 1 << 10;

/// The bytes of a node's snapshot for a backup. Dropping them frees the snapshot.
pub trait SnapshotBytes: fmt::Debug + Send {
    /// The length of the snapshot in bytes.
    fn total(&self) -> u64;

    /// Fills `piece` with the bytes from `offset` on. Reads come in order, but the latest one may
    /// be repeated.
    ///
    /// # Errors
    /// `WouldBlock` if the bytes are not encoded yet. Any other error ends the backup.
    fn read_at(&mut self, offset: u64, piece: &mut [u8]) -> io::Result<()>;
}

/// The backups in which this node holds its group, or keeps a snapshot.
#[derive(Debug, Default)]
pub(crate) struct BackupMember {
    parts: BTreeMap<BackupId, LocalBackup>,
}

#[derive(Debug)]
struct LocalBackup {
    stage: BackupStage,
    /// The snapshot at the hold, until it is written.
    snapshot: Option<Box<Snapshot>>,
    /// The hold or the release on its way through the log, and the call that waits for it.
    proposal: Option<(Ticket, RequestHandle, Origin)>,
    /// By this time the claim's lease is over, or has hardly begun.
    lease_ends: Now,
    /// From this time on the coordinator counts as dead.
    expires: Now,
}

#[derive(Debug)]
enum BackupStage {
    Claiming,
    /// The group is held, at this log index.
    Held(Index),
    Releasing(Index),
    Released,
    Writing,
    Written(Result<Box<dyn SnapshotBytes>, String>),
}

impl BackupMember {
    /// Serves one step of a backup. `ticket` identifies any proposal in `answered`. Returns the
    /// response if there is one already.
    pub fn serve(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        ticket: Ticket,
        id: BackupId,
        step: BackupStep,
    ) -> Option<Body> {
        let Some(part) = self.parts.get_mut(&id) else {
            return match step {
                BackupStep::Hold => self.hold(cx, origin, ticket, id),
                _ => Some(Body::Backup(BackupReply::Unknown)),
            };
        };
        part.expires = part.expires.max(expiry(cx, &part.stage));
        let reply = match (step, &mut part.stage) {
            (BackupStep::End, stage) => {
                if matches!(stage, BackupStage::Held(_)) {
                    cx.node.ask(claim(0), ticket, cx.deadline());
                }
                self.drop_part(cx, id);
                BackupReply::Released
            }
            // A second copy of the call: the link of the first one may be lost.
            (BackupStep::Hold, BackupStage::Claiming)
            | (BackupStep::Release, BackupStage::Releasing(_)) => {
                part.proposal.iter_mut().for_each(|(.., waiting)| *waiting = origin);
                return None;
            }
            (BackupStep::Release, &mut BackupStage::Held(index)) => {
                part.proposal =
                    Some((ticket, cx.node.ask(claim(0), ticket, cx.deadline()), origin));
                part.stage = BackupStage::Releasing(index);
                return None;
            }
            (BackupStep::Release, BackupStage::Released) => BackupReply::Released,
            (BackupStep::Write(resolution), BackupStage::Released) => {
                let Some(snapshot) = part.snapshot.take() else {
                    return Some(Body::Backup(BackupReply::Unknown));
                };
                cx.node.write_snapshot(id, snapshot, *resolution);
                part.stage = BackupStage::Writing;
                part.expires = expiry(cx, &part.stage);
                BackupReply::Writing
            }
            (_, BackupStage::Written(Err(reason))) => return Some(Body::Refused(reason.clone())),
            (BackupStep::Read(offset), BackupStage::Written(Ok(bytes))) => {
                return Some(read(cx, bytes.as_mut(), offset));
            }
            (BackupStep::Write(_) | BackupStep::Renew, BackupStage::Writing) => {
                BackupReply::Writing
            }
            (BackupStep::Write(_) | BackupStep::Renew, BackupStage::Written(Ok(bytes))) => {
                BackupReply::Written(bytes.total())
            }
            _ => BackupReply::Unknown,
        };
        Some(Body::Backup(reply))
    }

    fn hold(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        ticket: Ticket,
        id: BackupId,
    ) -> Option<Body> {
        if !cx.node.facts().level.rules().has_cluster_backups {
            return Some(Body::Unserved(Rejected::Loading.into()));
        }
        if cx.node.store().following.is_copying() {
            return Some(Body::Unserved(Rejected::Copying.into()));
        }
        let now = cx.node.now();
        let lease = cx.timeout(cx.settings.hold_lease);
        // A node's next claim would end its earlier claim, so only one backup may hold at a time.
        let is_holding = |part: &LocalBackup| {
            matches!(part.stage, BackupStage::Claiming | BackupStage::Held(_))
                && now < part.lease_ends
        };
        if self.parts.len() >= BACKUPS_MAX || self.parts.values().any(is_holding) {
            return Some(Body::Backup(BackupReply::Busy));
        }
        let millis = u32::try_from(lease.as_millis()).unwrap_or(u32::MAX).max(1);
        let proposal = Some((ticket, cx.node.ask(claim(millis), ticket, cx.deadline()), origin));
        let stage = BackupStage::Claiming;
        let lease_ends = now + lease;
        let expires = expiry(cx, &stage);
        self.parts.insert(id, LocalBackup { stage, snapshot: None, proposal, lease_ends, expires });
        None
    }

    /// Takes the replica's answer to a proposal, if it is for a backup. Returns the response that
    /// is due then.
    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        answer: &Answer,
    ) -> Option<(Origin, Body)> {
        let (&id, part) = self
            .parts
            .iter_mut()
            .find(|(_, part)| part.proposal.is_some_and(|(own, ..)| own == ticket))?;
        let (.., origin) = part.proposal.take()?;
        let store = cx.node.store();
        let reply = match (answer, &part.stage, store.layout()) {
            // A full copy from a REPLICAOF source may have begun just before the hold.
            (&Answer::Outcomes(_, index), BackupStage::Claiming, Some(layout))
                if !store.following.is_copying() =>
            {
                // The store may be past the hold by now. Then the release is not the next entry,
                // and the attempt fails.
                let committed =
                    store.groups.locks.decisions().into_iter().map(|(id, _)| id).collect();
                let node = cx.settings.id;
                let layout = (*layout).clone();
                cx.node.take_snapshot(id);
                part.stage = BackupStage::Held(index);
                BackupReply::Held(Box::new(HeldGroup { node, index, layout, committed }))
            }
            (&Answer::Outcomes(_, index), &BackupStage::Releasing(held), _) => {
                // Any entry in between means that the claim has ended early, or was never granted.
                let is_next = index == held + 1;
                if is_next
                    && part.snapshot.as_ref().is_some_and(|snapshot| snapshot.meta().index == held)
                {
                    part.stage = BackupStage::Released;
                    BackupReply::Released
                } else {
                    self.parts.remove(&id);
                    BackupReply::Lapsed
                }
            }
            (&Answer::Unserved(unserved), BackupStage::Claiming, _) => {
                self.parts.remove(&id);
                return Some((origin, Body::Unserved(unserved)));
            }
            _ => BackupReply::Unknown,
        };
        Some((origin, Body::Backup(reply)))
    }

    /// Takes the snapshot of a hold.
    pub fn snapshot_taken(&mut self, id: BackupId, snapshot: Box<Snapshot>) {
        self.parts.entry(id).and_modify(|part| part.snapshot = Some(snapshot));
    }

    /// Takes the written snapshot, or the reason why there is none.
    pub fn written(&mut self, id: BackupId, bytes: Result<Box<dyn SnapshotBytes>, String>) {
        self.parts.entry(id).and_modify(|part| part.stage = BackupStage::Written(bytes));
    }

    /// Drops the backups whose coordinators have fallen silent.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        while let Some((&id, _)) = self.parts.iter().find(|(_, part)| part.expires <= now) {
            self.drop_part(cx, id);
        }
    }

    fn drop_part(&mut self, cx: &mut Context<'_>, id: BackupId) {
        if let Some((_, handle, _)) = self.parts.remove(&id).and_then(|part| part.proposal) {
            cx.node.cancel(handle);
        }
    }

    /// The time at which [`BackupMember::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.parts.values().map(|part| part.expires).min()
    }
}

/// The request for a long claim of all keys. With 0 it ends the claim.
fn claim(millis: u32) -> Request {
    let claim = Command::Scripted(Scripted::LongClaim { keys: Vec::new(), millis });
    Request::Write(claim.to_vec().into())
}

/// The time for which a coordinator waits for the holds.
pub(super) fn hold_timeout(cx: &Context<'_>) -> Duration {
    cx.timeout(cx.settings.hold_lease * HOLD_TIMEOUT_LEASES)
}

/// The time until which a backup is kept after a call. An unwritten snapshot expires sooner: it
/// keeps each replaced value alive, and nothing bounds that memory.
fn expiry(cx: &Context<'_>, stage: &BackupStage) -> Now {
    match stage {
        BackupStage::Writing | BackupStage::Written(_) => {
            cx.node.now() + cx.settings.request_timeout * 3
        }
        _ => cx.node.now() + 2 * hold_timeout(cx),
    }
}

fn read(cx: &Context<'_>, bytes: &mut dyn SnapshotBytes, offset: u64) -> Body {
    let len_max = cx.settings.chunk_bytes.max(PIECE_BYTES_MIN) as u64;
    let mut piece = vec![0; bytes.total().saturating_sub(offset).min(len_max) as usize];
    match bytes.read_at(offset, &mut piece) {
        Ok(()) => Body::Backup(BackupReply::Piece(piece.into())),
        // The coordinator asks for the same offset again.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Body::Backup(BackupReply::Writing)
        }
        Err(error) => Body::Refused(format!("cannot read its snapshot: {error}")),
    }
}
