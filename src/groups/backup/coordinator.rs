//! Coordinates a backup of all Raft groups at one instant, at the node that the client has asked.
//!
//! The coordinator probes all groups, lets each *hold* back its writes and take a snapshot,
//! releases them, and lets them write the snapshots. It then streams the snapshots to a
//! [`BackupReader`], as one file. Each of these steps is a *round*, which begins when all calls of
//! the previous round have ended. A failed attempt is repeated after a pause, unless the file has
//! begun.
//!
//! A standby (a member that never votes) may be far away, and its round trips would prolong the
//! hold. So it asks its leader to do the hold and the release, a *cut*. This file has the leader's
//! side of that too.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::groups::Ownership;
use nodesync_base::types::{GroupId, Level, NodeId, RequestId, Rules};
use nodesync_store::Manifest;

use super::cut::Cut;
use super::member::hold_timeout;
use crate::calls::{CallResult, Context, OWN, Purpose};
use crate::node::Origin;
use crate::wire::message::{Addressed, BackupId, BackupReply, BackupStep, Body, Call, HeldGroup};

/// A backup fails after this many attempts.
const ATTEMPTS_MAX: u32 = 20;

/// The pause between two polls of the members that write their snapshots.
const WRITING_PAUSE: Duration = Duration::from_millis(20);

/// The receiver of a backup's file. No method blocks.
pub trait BackupReader: fmt::Debug + Send + Sync {
    /// Takes the next delivery.
    fn put(&self, delivery: BackupDelivery);

    /// True if the reader can take another piece now. When that changes, the reader must wake
    /// [`Groups`](crate::Groups).
    fn has_capacity(&self) -> bool;

    /// True if the reader no longer wants the backup.
    fn has_left(&self) -> bool;
}

/// What a [`BackupReader`] gets.
#[derive(Debug)]
pub enum BackupDelivery {
    /// The file has this many bytes. Its pieces follow.
    Ready(u64),
    /// The next bytes of the file.
    Piece(Bytes),
    /// The file is complete.
    End,
    /// The node's own snapshot must suffice: there is no other group, or one is too old to be held
    /// (below feature level 8). Nothing follows.
    OwnGroupOnly,
    /// The backup has failed for this reason. Nothing follows.
    Failed(String),
}

/// The backups that this node coordinates.
#[derive(Debug, Default)]
pub(crate) struct BackupCoordinator {
    backups: BTreeMap<u64, (Backup, Arc<dyn BackupReader>)>,
    /// The attempts that this node makes for standbys. They end with the release.
    cuts: BTreeMap<u64, (Backup, Origin)>,
    /// The latest number given to a backup or an attempt.
    last_number: u64,
}

#[derive(Debug)]
struct Backup {
    number: u64,
    /// Names the current attempt.
    id: BackupId,
    attempts: u32,
    /// The round that is under way, or has just ended.
    round: BackupRound,
    /// The number of the round's unfinished calls.
    calls: usize,
    /// The first failure of the round.
    trouble: Option<AttemptEnd>,
    /// The time at which the next round is due.
    resume_at: Now,
    /// True once the backup has asked for a piece in this turn of the event loop.
    has_read: bool,
    /// The members that have held their groups, until their snapshots are read.
    members: BTreeMap<GroupId, HoldingMember>,
}

#[derive(Debug)]
enum BackupRound {
    Pause,
    /// A ReadIndex in each group. It finds a group that is down before any client's writes are
    /// held.
    Probe,
    /// One member of each group holds back the group's writes, and takes a snapshot.
    Hold,
    /// The groups take writes again. A standby waits here for its leader's cut.
    Release,
    /// The members complete their snapshots by `Cut`'s resolutions, and write them to disk.
    Write(Manifest),
    Read {
        /// The groups whose snapshots are not read yet, the next one last.
        rest: Vec<GroupId>,
        offset: u64,
        /// When to renew the leases of the members that wait for their turn.
        renew_at: Now,
    },
}

#[derive(Debug)]
struct HoldingMember {
    address: String,
    held: HeldGroup,
    /// The length of the member's snapshot, once that is written.
    len: Option<u64>,
}

#[derive(Debug)]
enum AttemptEnd {
    /// Another attempt may succeed.
    Transient(String),
    Final(BackupDelivery),
}

impl BackupCoordinator {
    /// Begins a backup.
    pub fn begin(&mut self, cx: &Context<'_>, reader: Arc<dyn BackupReader>) {
        let backup = self.next_backup(cx, BackupRound::Pause);
        self.backups.insert(backup.number, (backup, reader));
    }

    /// Begins one attempt for a standby, which has probed the groups.
    pub fn begin_cut(&mut self, cx: &Context<'_>, standby: Origin) {
        let backup = self.next_backup(cx, BackupRound::Probe);
        self.cuts.insert(backup.number, (backup, standby));
    }

    fn next_backup(&mut self, cx: &Context<'_>, round: BackupRound) -> Backup {
        self.last_number += 1;
        let number = self.last_number;
        let id = attempt_id(cx, number);
        Backup {
            number,
            id,
            attempts: 0,
            round,
            calls: 0,
            trouble: None,
            resume_at: Now(0),
            has_read: false,
            members: Default::default(),
        }
    }

    /// Allows each backup one more piece. This node's own member answers at once, and reading its
    /// whole snapshot in one turn would delay the forwarded commands.
    pub fn begin_turn(&mut self) {
        self.backups.values_mut().for_each(|(backup, _)| backup.has_read = false);
    }

    /// Begins the rounds that are due. Returns the responses for standbys.
    pub fn tick(&mut self, cx: &mut Context<'_>) -> Vec<(Origin, Body)> {
        let last_number = &mut self.last_number;
        let mut responses = Vec::new();
        self.backups.retain(|_, (backup, reader)| {
            backup.calls > 0 || backup.tick(cx, &**reader, last_number)
        });
        self.cuts.retain(|_, (backup, standby)| {
            let Some(reply) = backup.tick_for_standby(cx) else { return true };
            responses.push((*standby, Body::Backup(reply)));
            false
        });
        responses
    }

    /// Takes the result of a call to a group.
    pub fn ended(&mut self, cx: &Context<'_>, number: u64, group: GroupId, ended: CallResult) {
        let own = self.backups.get_mut(&number).map(|(backup, reader)| (backup, Some(&**reader)));
        let cut = self.cuts.get_mut(&number).map(|(backup, _)| (backup, None));
        let Some((backup, reader)) = own.or(cut) else { return };
        backup.calls -= 1;
        if let Err(trouble) = backup.take(cx, reader, group, ended) {
            backup.trouble.get_or_insert(trouble);
        }
    }

    /// The time at which [`BackupCoordinator::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let idle = self.backups.values().filter(|(backup, _)| backup.calls == 0);
        idle.map(|(backup, _)| if backup.has_read { Now(0) } else { backup.resume_at }).min()
    }
}

impl Backup {
    /// Begins the next round, if it is due. False once the backup is over.
    fn tick(
        &mut self,
        cx: &mut Context<'_>,
        reader: &dyn BackupReader,
        last_number: &mut u64,
    ) -> bool {
        if reader.has_left() {
            self.end_attempt(cx);
            return false;
        }
        let trouble = match self.trouble.take().map_or_else(|| self.next_round(cx, reader), Err) {
            Ok(()) => return true,
            Err(trouble) => trouble,
        };
        let has_sent = matches!(self.round, BackupRound::Read { .. });
        self.end_attempt(cx);
        self.attempts += 1;
        let last = match trouble {
            AttemptEnd::Final(delivery) => delivery,
            AttemptEnd::Transient(reason) if has_sent => BackupDelivery::Failed(reason),
            AttemptEnd::Transient(reason) if self.attempts >= ATTEMPTS_MAX => {
                BackupDelivery::Failed(format!("{reason}, in the last of {ATTEMPTS_MAX} attempts"))
            }
            AttemptEnd::Transient(_) => {
                *last_number += 1;
                self.id = attempt_id(cx, *last_number);
                // A long, random pause: clients get most of the time, and two coordinators do not
                // collide again and again.
                let now = cx.node.now();
                let lease = cx.timeout(cx.settings.hold_lease);
                let mut rng = Rng::new(now.0 ^ self.id.log ^ u64::from(cx.settings.id.0));
                let jitter = Duration::from_micros(rng.below(4 * lease.as_micros() as u64));
                self.resume_at = now + lease + jitter;
                return true;
            }
        };
        reader.put(last);
        false
    }

    /// Begins the next round of an attempt for a standby. Returns the reply once the attempt is
    /// over.
    fn tick_for_standby(&mut self, cx: &mut Context<'_>) -> Option<BackupReply> {
        if self.calls > 0 {
            return None;
        }
        let trouble = match (self.trouble.take(), &self.round) {
            (Some(trouble), _) => trouble,
            (None, BackupRound::Probe) => self.hold(cx).err()?,
            (None, BackupRound::Hold) => {
                self.release(cx);
                return None;
            }
            (None, _) => {
                let held = self.members.values().map(|member| member.held.clone()).collect();
                return Some(BackupReply::Cut(self.id, held));
            }
        };
        self.end_attempt(cx);
        Some(BackupReply::NoCut(match trouble {
            AttemptEnd::Transient(reason) | AttemptEnd::Final(BackupDelivery::Failed(reason)) => {
                reason
            }
            AttemptEnd::Final(_) => "the leader cannot hold all groups".into(),
        }))
    }

    fn hold(&mut self, cx: &mut Context<'_>) -> Result<(), AttemptEnd> {
        check_levels(cx)?;
        let until = cx.node.now() + hold_timeout(cx);
        self.call_groups(cx, BackupRound::Hold, &Call::Backup(self.id, BackupStep::Hold), until);
        Ok(())
    }

    fn release(&mut self, cx: &mut Context<'_>) {
        self.round = BackupRound::Release;
        self.call_members(cx, |_| BackupStep::Release);
    }

    /// Lets this standby's leader do the hold and the release.
    fn ask_leader(&mut self, cx: &mut Context<'_>) -> Result<(), AttemptEnd> {
        check_levels(cx)?;
        let own = cx.hints.own();
        let leader = cx.node.facts().leader.and_then(|leader| address(cx, own, leader));
        let leader =
            leader.ok_or_else(|| AttemptEnd::Transient(format!("group {own} has no leader")))?;
        self.round = BackupRound::Release;
        self.calls = 1;
        let call = Addressed { to: cx.own_log(), call: Call::Backup(self.id, BackupStep::Cut) };
        cx.call_at(vec![leader], call, Purpose::Backup(self.number, own), cx.deadline());
        Ok(())
    }

    fn next_round(
        &mut self,
        cx: &mut Context<'_>,
        reader: &dyn BackupReader,
    ) -> Result<(), AttemptEnd> {
        let now = cx.node.now();
        match &self.round {
            BackupRound::Read { .. } => return self.read(cx, reader),
            _ if now < self.resume_at => {}
            BackupRound::Pause => {
                // No client should wait for a group that has left, or was replaced.
                if cx.hints.layout().is_some_and(|layout| layout.ownership != Ownership::Valid) {
                    let reason = "this node's group serves no slots: see `nodesync status`";
                    return Err(AttemptEnd::Final(BackupDelivery::Failed(reason.into())));
                }
                // If a group's level is only unknown, go on: the probe finds out why.
                if let Err(trouble @ AttemptEnd::Final(_)) = check_levels(cx) {
                    return Err(trouble);
                }
                let call = Call::Read { commands: Bytes::new(), is_eventual: false };
                self.call_groups(cx, BackupRound::Probe, &call, cx.deadline());
            }
            BackupRound::Probe if cx.hints.is_standby && !cx.node.is_leader() => {
                self.ask_leader(cx)?
            }
            BackupRound::Probe => self.hold(cx)?,
            BackupRound::Hold => self.release(cx),
            BackupRound::Release => {
                let all =
                    self.members.iter().map(|(group, member)| (*group, &member.held)).collect();
                let Cut { manifest, resolutions } = Cut::of(&all).map_err(AttemptEnd::Transient)?;
                self.round = BackupRound::Write(manifest);
                let write = |group| BackupStep::Write(Box::new(resolutions[&group].clone()));
                self.call_members(cx, write);
            }
            BackupRound::Write(_) if self.members.values().any(|member| member.len.is_none()) => {
                self.resume_at = now + WRITING_PAUSE;
                self.call_members(cx, |_| BackupStep::Renew);
            }
            BackupRound::Write(manifest) => {
                let mut manifest = manifest.clone();
                for entry in &mut manifest.0 {
                    entry.len = self.members[&entry.group].len.unwrap_or_default();
                }
                let head = manifest.head(origin(cx));
                let snapshots: u64 = manifest.0.iter().map(|entry| entry.len).sum();
                reader.put(BackupDelivery::Ready(head.len() as u64 + snapshots));
                reader.put(BackupDelivery::Piece(head.into()));
                let rest = manifest.0.iter().rev().map(|entry| entry.group).collect();
                self.round = BackupRound::Read { rest, offset: 0, renew_at: now };
                return self.read(cx, reader);
            }
        }
        Ok(())
    }

    /// Asks for the next piece, if the reader can take it.
    fn read(&mut self, cx: &mut Context<'_>, reader: &dyn BackupReader) -> Result<(), AttemptEnd> {
        let BackupRound::Read { rest, offset, renew_at } = &mut self.round else { return Ok(()) };
        if rest.last().is_some_and(|group| self.members[group].len <= Some(*offset))
            && let Some(member) = rest.pop().and_then(|group| self.members.remove(&group))
        {
            member.call(cx, self.id, BackupStep::End, None);
            *offset = 0;
        }
        let Some(group) = rest.last() else { return Err(AttemptEnd::Final(BackupDelivery::End)) };
        let now = cx.node.now();
        if *renew_at <= now {
            *renew_at = now + cx.settings.request_timeout / 2;
            self.resume_at = *renew_at;
            self.call_members(cx, |_| BackupStep::Renew);
        } else if reader.has_capacity() && !self.has_read {
            self.calls = 1;
            self.has_read = true;
            self.members[group].call(cx, self.id, BackupStep::Read(*offset), Some(self.number));
        }
        Ok(())
    }

    /// Calls any member of each group.
    fn call_groups(&mut self, cx: &mut Context<'_>, round: BackupRound, call: &Call, until: Now) {
        let groups = groups(cx);
        self.round = round;
        self.calls = groups.len();
        for group in groups {
            cx.call(group, call.clone(), Purpose::Backup(self.number, group), until);
        }
    }

    fn call_members(&mut self, cx: &mut Context<'_>, step: impl Fn(GroupId) -> BackupStep) {
        self.calls = self.members.len();
        for (group, member) in &self.members {
            member.call(cx, self.id, step(*group), Some(self.number));
        }
    }

    /// Lets the members release their groups, and drop their snapshots.
    fn end_attempt(&mut self, cx: &mut Context<'_>) {
        self.round = BackupRound::Pause;
        for member in std::mem::take(&mut self.members).into_values() {
            member.call(cx, self.id, BackupStep::End, None);
        }
    }

    fn add_member(
        &mut self,
        cx: &Context<'_>,
        group: GroupId,
        held: HeldGroup,
    ) -> Result<(), AttemptEnd> {
        let changed = || AttemptEnd::Transient(format!("group {group} has changed"));
        let address = address(cx, group, held.node).ok_or_else(changed)?;
        self.members.insert(group, HoldingMember { address, held, len: None });
        Ok(())
    }

    /// Takes the result of a call of this round.
    fn take(
        &mut self,
        cx: &Context<'_>,
        reader: Option<&dyn BackupReader>,
        group: GroupId,
        ended: CallResult,
    ) -> Result<(), AttemptEnd> {
        let transient = |what: &str| AttemptEnd::Transient(format!("group {group} {what}"));
        let failed = |what: String| AttemptEnd::Final(BackupDelivery::Failed(what));
        let reply = match (ended, &self.round) {
            (Ok(Body::Backup(reply)), _) => reply,
            (Ok(Body::Refused(reason)), _) => {
                return Err(failed(format!("group {group} refuses: {reason}")));
            }
            (Ok(_), _) => return Ok(()),
            // The call has waited out an election already.
            (Err(_), BackupRound::Probe) => {
                let owners =
                    cx.hints.layout().map(|layout| layout.owners.map(|owner| owner.group == group));
                let slots = owners.unwrap_or_default();
                return Err(failed(format!("group {group} (slots: {slots}) does not answer")));
            }
            (Err(_), _) => return Err(transient("has ceased to answer")),
        };
        match (reply, &mut self.round) {
            (BackupReply::Held(held), _) => self.add_member(cx, group, *held)?,
            (BackupReply::Cut(id, all), _) => {
                self.id = id;
                all.into_iter().try_for_each(|held| self.add_member(cx, held.layout.own, held))?;
            }
            (BackupReply::NoCut(reason), _) => return Err(AttemptEnd::Transient(reason)),
            (BackupReply::Written(len), _) => {
                self.members.entry(group).and_modify(|member| member.len = Some(len));
            }
            (BackupReply::Piece(piece), BackupRound::Read { offset, .. }) if !piece.is_empty() => {
                *offset += piece.len() as u64;
                reader
                    .expect("an attempt for a standby reads nothing")
                    .put(BackupDelivery::Piece(piece));
            }
            (BackupReply::Released | BackupReply::Writing, _) => {}
            (BackupReply::Lapsed, _) => {
                let millis = cx.timeout(cx.settings.hold_lease).as_millis();
                return Err(transient(&format!(
                    "has not held its writes, under a lease of {millis} ms"
                )));
            }
            (BackupReply::Busy, _) => return Err(transient("is busy with other backups")),
            (BackupReply::Unknown | BackupReply::Piece(_), _) => {
                return Err(transient("has lost its snapshot"));
            }
        }
        Ok(())
    }
}

impl HoldingMember {
    /// Sends a step to the member. The backup with the number `awaited_by` gets the result.
    fn call(&self, cx: &mut Context<'_>, id: BackupId, step: BackupStep, awaited_by: Option<u64>) {
        let layout = &self.held.layout;
        let call =
            Addressed { to: layout.id_of(layout.own).unwrap_or(0), call: Call::Backup(id, step) };
        let purpose =
            awaited_by.map_or(Purpose::Unawaited, |number| Purpose::Backup(number, layout.own));
        cx.call_at(vec![self.address.clone()], call, purpose, cx.deadline());
    }
}

fn attempt_id(cx: &Context<'_>, seq: u64) -> BackupId {
    let request = RequestId { node: cx.settings.id, boot: cx.settings.boot, seq };
    BackupId { log: cx.own_log(), request }
}

fn groups(cx: &Context<'_>) -> Vec<GroupId> {
    cx.hints.layout().iter().flat_map(|layout| layout.groups.keys().copied()).collect()
}

/// The feature level (the newest format that all members understand) that a group is known to have.
fn level(cx: &Context<'_>, group: GroupId) -> Option<Level> {
    if group != cx.hints.own() {
        return cx.hints.level(group);
    }
    // A restored group is at the first level until its leader has raised it.
    Some(cx.node.facts().level).filter(|level| level.rules().has_groups)
}

/// This node's group, for the file's header. `None` unless every group's program can restore a file
/// that names it.
fn origin(cx: &Context<'_>) -> Option<GroupId> {
    let knows_origins = |group| Rules::if_known(level(cx, group)).has_backup_origin;
    groups(cx).into_iter().all(knows_origins).then(|| cx.hints.own())
}

/// Fails unless there are several groups, and each is known to have the feature level of cluster
/// backups.
fn check_levels(cx: &Context<'_>) -> Result<(), AttemptEnd> {
    let level = |group| level(cx, group);
    let groups = groups(cx);
    if groups.len() < 2
        || groups
            .iter()
            .filter_map(|group| level(*group))
            .any(|level| !level.rules().has_cluster_backups)
    {
        return Err(AttemptEnd::Final(BackupDelivery::OwnGroupOnly));
    }
    match groups.into_iter().find(|group| level(*group).is_none()) {
        Some(group) => {
            Err(AttemptEnd::Transient(format!("group {group} has no feature level yet")))
        }
        None => Ok(()),
    }
}

/// The address of a member of a group.
fn address(cx: &Context<'_>, group: GroupId, node: NodeId) -> Option<String> {
    let members = if group != cx.hints.own() {
        cx.hints.heard(group)?.1.report.group.members.clone()
    } else if node == cx.settings.id {
        return Some(OWN.to_owned());
    } else {
        cx.node.facts().group?.members
    };
    let (_, address) = members.into_iter().find(|(id, address)| *id == node && address != OWN)?;
    Some(address)
}
