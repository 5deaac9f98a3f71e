//! Deletes old history. The *base* is the newest whole snapshot that is older than the retention.
//! It stays with everything after it, so the newest snapshot stays however old it is.
//!
//! Nothing with the base's index or a later one is deleted, which protects uploads under way. A
//! snapshot must be old enough for a grace period first, which protects restores under way.
//!
//! A wall clock alone never makes a snapshot old, because one that is ahead would delete all
//! history. Either the monotonic clock proves the age, or the number of later snapshots does.
//!
//! A store may refuse a deletion, because the object is locked or the member lacks the right. That
//! is no failure. Objects of one kind go oldest first, so the rest of that kind waits as well.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, UnixTime};

use super::audit::{audit_snapshot, unless_lost};
use super::heads::LIST_ROUNDS;
use super::member::{MemberView, Schedule};
use crate::archive::folder::LogFolder;
use crate::archive::names::{self, ENTRIES, EntriesName, PIECES, SnapshotName};
use crate::archive::objects::is_refusal;

/// An unfinished upload of this age belongs to no living process.
const UNFINISHED_MS_MAX: u64 = 24 * 3_600_000;

/// The deletions of one member.
#[derive(Default)]
pub(super) struct Retention {
    next_pass: Now,
    /// The newest snapshot that was old enough at the pass before.
    expired: Index,
    /// The newest snapshot at earlier passes, with the moment at which it was first seen.
    seen: VecDeque<(Now, Index)>,
    /// The heads before this number may go from this moment on.
    outdated_heads: (u64, Now),
    /// The base of the latest deletions, unless one was refused.
    base: Index,
    /// After a refusal, the history stays until this moment.
    history_due: Now,
    /// The deletions to do, the next one first.
    tasks: VecDeque<Task>,
    /// This member has deleted the heads before this number.
    first_head: u64,
    /// The latest refusal, until the store has taken all deletions again.
    pub refusal: Option<String>,
}

/// Objects of one kind that are to be deleted, oldest first.
enum Task {
    /// The snapshots before this base. They go first, so that no listed one lacks its pieces.
    Snapshots(VecDeque<SnapshotName>, Index),
    /// Entries, or pieces.
    Objects(VecDeque<String>),
    /// The unfinished uploads before this time.
    Unfinished(UnixTime),
    /// The listed heads, and the numbers that are yet to be listed.
    Heads(VecDeque<u64>, Range<u64>),
}

impl Retention {
    /// Deletes one object, or lists the next ones. False if there is nothing to do.
    pub fn delete_next(
        &mut self,
        folder: &LogFolder,
        schedule: &Schedule,
        now: Now,
    ) -> io::Result<bool> {
        if self.tasks.is_empty() {
            return Ok(false);
        }
        match self.work(folder) {
            Err(error) if is_refusal(&error) => self.refusal = Some(error.to_string()),
            worked => return worked.map(|()| true),
        }
        match self.tasks.pop_front() {
            // The next pass tries the oldest head again.
            Some(Task::Heads(..)) => return Ok(true),
            // This snapshot stays, and so must all that it needs.
            Some(Task::Snapshots(left, _)) if !left.is_empty() => {
                self.tasks.push_front(Task::Snapshots(VecDeque::new(), left[0].index));
            }
            _ => {}
        }
        (self.base, self.history_due) = (0, now + schedule.snapshot_every);
        Ok(true)
    }

    /// Makes one step of the first task.
    fn work(&mut self, folder: &LogFolder) -> io::Result<()> {
        let LogFolder { store, log, .. } = folder;
        match &mut self.tasks[0] {
            Task::Snapshots(left, _) if !left.is_empty() => {
                store.delete(&left[0].path(*log))?;
                left.pop_front();
            }
            Task::Snapshots(_, base) => {
                let (entries, pieces) = objects_before(folder, *base)?;
                self.tasks[0] = Task::Objects(pieces);
                self.tasks.push_front(Task::Objects(entries));
            }
            Task::Objects(left) if !left.is_empty() => {
                store.delete(&left[0])?;
                left.pop_front();
            }
            Task::Objects(_) => _ = self.tasks.pop_front(),
            Task::Unfinished(before) => {
                store.delete_unfinished(&names::in_log(*log, ""), *before)?;
                self.tasks.pop_front();
            }
            Task::Heads(left, _) if !left.is_empty() => {
                store.delete(&names::head(*log, left[0]))?;
                self.first_head = left[0] + 1;
                left.pop_front();
            }
            Task::Heads(left, unlisted) if !unlisted.is_empty() => {
                let (page, is_full) = folder.first_heads(unlisted.start)?;
                // No listing has the head from before feature level 10.
                if unlisted.start == 0 && page.first() == Some(&1) {
                    left.push_back(0);
                }
                left.extend(page.iter().filter(|number| **number < unlisted.end));
                unlisted.start = page.last().filter(|_| is_full).map_or(unlisted.end, |it| it + 1);
            }
            Task::Heads(..) => {
                self.tasks.pop_front();
                self.refusal.take_if(|_| self.history_due == Now(0));
            }
        }
        Ok(())
    }

    /// Looks for objects to delete, if it is time.
    pub fn plan(
        &mut self,
        folder: &LogFolder,
        schedule: &Schedule,
        view: &MemberView,
    ) -> io::Result<()> {
        let is_due = view.now >= self.next_pass && self.tasks.is_empty();
        let Some(wall) = view.wall.filter(|_| is_due) else { return Ok(()) };
        let snapshots = folder.list_snapshots()?;
        let old = &snapshots[..self.count_old(&snapshots, schedule, view.now, wall)];
        let candidates = self.base + 1..=self.expired;
        let may_delete = view.now >= self.history_due;
        for base in old.iter().rev().filter(|name| may_delete && candidates.contains(&name.index)) {
            if audit_snapshot(folder, base)?.loss.is_none() {
                let older = snapshots.iter().filter(|name| name.index < base.index).copied();
                let before = UnixTime(wall.0.saturating_sub(UNFINISHED_MS_MAX));
                self.tasks =
                    [Task::Snapshots(older.collect(), base.index), Task::Unfinished(before)].into();
                (self.base, self.history_due) = (base.index, Now(0));
                break;
            }
        }
        self.expired = old.last().map_or(0, |name| name.index);
        self.next_pass = view.now + schedule.review();
        self.plan_heads(folder, schedule, view.now)
    }

    /// The number of snapshots that are older than the retention.
    fn count_old(
        &mut self,
        all: &[SnapshotName],
        schedule: &Schedule,
        now: Now,
        wall: UnixTime,
    ) -> usize {
        let newest = all.last().map_or(0, |name| name.index);
        if self.seen.back().is_none_or(|(_, index)| *index < newest) {
            self.seen.push_back((now, newest));
        }
        let watched = self.seen.partition_point(|(at, _)| now.since(*at) >= schedule.keep);
        self.seen.drain(..watched.saturating_sub(1));
        let watched = all.partition_point(|name| watched > 0 && name.index <= self.seen[0].1);
        let horizon = wall.0.saturating_sub(schedule.keep.as_millis() as u64);
        let dated = all.iter().take_while(|name| name.time.0 <= horizon).count();
        // The jump of a clock makes one snapshot due early.
        let successors =
            schedule.keep.as_millis().div_ceil(schedule.snapshot_every.as_millis().max(1)) + 1;
        dated.min(all.len().saturating_sub(successors as usize)).max(watched)
    }

    /// Adds the heads that each member has passed by now, or will skip by a listing.
    fn plan_heads(&mut self, folder: &LogFolder, schedule: &Schedule, now: Now) -> io::Result<()> {
        let (end, due) = self.outdated_heads;
        if now < due {
            return Ok(());
        }
        let newest = folder.newest_head(end)?.unwrap_or(0);
        // The numbers begin again if the operator moves the folder away.
        if newest < end {
            self.first_head = 0;
        } else if self.first_head < end {
            self.tasks.push_back(Task::Heads(VecDeque::new(), self.first_head..end));
        }
        self.outdated_heads = (newest, now + 2 * LIST_ROUNDS * schedule.round);
        Ok(())
    }
}

/// The entries and the pieces that no restore to `base` or a later index needs.
fn objects_before(
    folder: &LogFolder,
    base: Index,
) -> io::Result<(VecDeque<String>, VecDeque<String>)> {
    let kept = folder.list_snapshots()?;
    let entries = folder.list(ENTRIES, 0..base + 1)?.into_iter().map(|object| object.name);
    let entries = entries.filter(|name| EntriesName::parse(folder.log, name).is_some()).collect();
    let pieces = folder.list(PIECES, 0..base)?;
    let mut is_needed = vec![false; pieces.len()];
    for name in kept.iter().filter(|_| !pieces.is_empty()) {
        // An operator may bring a damaged list back from a copy, so any piece may be needed.
        let Some(list) = unless_lost(folder.file_list(name))? else {
            return Ok((entries, VecDeque::new()));
        };
        for path in list.pieces().filter(|it| it.index < base).map(|it| it.path(folder.log)) {
            if let Ok(at) = pieces.binary_search_by(|piece| piece.name.cmp(&path)) {
                is_needed[at] = true;
            }
        }
    }
    let unused = pieces.into_iter().zip(is_needed).filter(|(_, is_needed)| !is_needed);
    Ok((entries, unused.map(|(piece, _)| piece.name).collect()))
}
