//! Deletes old history. The *base* is the newest whole snapshot that is older than the retention.
//! It stays with everything after it, so the newest snapshot stays however old it is.
//!
//! Nothing with the base's index or a later one is deleted, which protects uploads under way. A
//! snapshot must be old enough for a grace period first, which protects restores under way.
//!
//! A wall clock alone never makes a snapshot old, because one that is ahead would delete all
//! history. Either the monotonic clock proves the age, or the number of later snapshots does.

use std::collections::VecDeque;
use std::io;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, UnixTime};

use super::audit::{audit_snapshot, unless_lost};
use super::heads::LIST_ROUNDS;
use super::member::{MemberView, Schedule};
use crate::archive::folder::LogFolder;
use crate::archive::names::{self, ENTRIES, EntriesName, PIECES, SnapshotName};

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
    /// The base of the latest deletions.
    base: Index,
    /// The objects to delete. Snapshots come first, so that no listed one lacks its pieces.
    doomed: VecDeque<String>,
}

impl Retention {
    /// Deletes one object. False if there is none to delete.
    pub fn delete_next(&mut self, folder: &LogFolder) -> io::Result<bool> {
        let Some(name) = self.doomed.front() else { return Ok(false) };
        folder.store.delete(name)?;
        self.doomed.pop_front();
        Ok(true)
    }

    /// Looks for objects to delete, if it is time.
    pub fn plan(
        &mut self,
        folder: &LogFolder,
        schedule: &Schedule,
        view: &MemberView,
    ) -> io::Result<()> {
        let is_due = view.now >= self.next_pass && self.doomed.is_empty();
        let Some(wall) = view.wall.filter(|_| is_due) else { return Ok(()) };
        let snapshots = folder.list_snapshots()?;
        let old = &snapshots[..self.count_old(&snapshots, schedule, view.now, wall)];
        let candidates = self.base + 1..=self.expired;
        for base in old.iter().rev().filter(|name| candidates.contains(&name.index)) {
            if audit_snapshot(folder, base)?.loss.is_none() {
                self.doomed = objects_before(folder, &snapshots, base.index)?;
                self.base = base.index;
                let before = UnixTime(wall.0.saturating_sub(UNFINISHED_MS_MAX));
                folder.store.delete_unfinished(&names::in_log(folder.log, ""), before)?;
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
        let mut numbers = folder.list_heads(0)?;
        let newest = numbers.pop().unwrap_or(0);
        if numbers.first() == Some(&1) {
            numbers.insert(0, 0);
        }
        self.doomed
            .extend(numbers.iter().filter(|it| **it < end).map(|it| names::head(folder.log, *it)));
        self.outdated_heads = (newest, now + 2 * LIST_ROUNDS * schedule.round);
        Ok(())
    }
}

/// The objects that no restore to `base` or a later index needs.
fn objects_before(
    folder: &LogFolder,
    snapshots: &[SnapshotName],
    base: Index,
) -> io::Result<VecDeque<String>> {
    let (older, kept) = snapshots.split_at(snapshots.partition_point(|name| name.index < base));
    let mut doomed: VecDeque<String> = older.iter().map(|name| name.path(folder.log)).collect();
    let entries = folder.list(ENTRIES, 0..base + 1)?.into_iter().map(|object| object.name);
    doomed.extend(entries.filter(|name| EntriesName::parse(folder.log, name).is_some()));
    let pieces = folder.list(PIECES, 0..base)?;
    let mut is_needed = vec![false; pieces.len()];
    for name in kept {
        // An operator may bring a damaged list back from a copy, so any piece may be needed.
        let Some(list) = unless_lost(folder.file_list(name))? else { return Ok(doomed) };
        for path in list.pieces().filter(|it| it.index < base).map(|it| it.path(folder.log)) {
            if let Ok(at) = pieces.binary_search_by(|piece| piece.name.cmp(&path)) {
                is_needed[at] = true;
            }
        }
    }
    let unused = pieces.into_iter().zip(is_needed).filter(|(_, is_needed)| !is_needed);
    doomed.extend(unused.map(|(piece, _)| piece.name));
    Ok(doomed)
}
