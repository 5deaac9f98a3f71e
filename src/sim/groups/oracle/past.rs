//! Point-in-time restores of the whole cluster. [`Past`] records the committed entries of all
//! groups in their true order, and makes archives of them. It restores these to the ends of
//! histories that were cut off at different moments, to a time, and to the state before a flush.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use nodesync_base::rng::Rng;
use nodesync_base::types::groups::GroupStep;
use nodesync_base::types::{Entry, Founding, Index, Payload, UnixTime};
use nodesync_persistence::archive::history::{
    Cut, EntryBatch, History, Limit, Origin, Outline, Replay, RestorePoint,
};
use nodesync_persistence::archive::{LogIdentity, entry_time};
use nodesync_store::Snapshot;

use super::committed::CommittedStates;
use crate::bank::Bank;
use crate::groups::worlds::Worlds;
use crate::journal::Broken;
use crate::state::clock::exact_wall;
use crate::state::{CONSTANTS, constants};
use crate::workloads::cluster::Cluster;

/// The past of a run, up to the first restore of a group.
#[derive(Debug)]
pub struct Past {
    rng: Rng,
    /// A *moment* is a place in this list.
    commits: Vec<Commit>,
    /// By the place of their group; `None` until it has a layout.
    identities: Vec<Option<LogIdentity>>,
}

/// An entry at the moment of its commit.
#[derive(Debug)]
struct Commit {
    /// The place of its group.
    place: usize,
    entry: Entry,
    /// The true time.
    time: UnixTime,
    /// The command of the flush across groups that it has done, if any.
    flush: Option<Bytes>,
    /// True if all constants were written by then.
    has_constants: bool,
}

/// A restore, and the bounds of its result.
struct Rehearsal {
    logs: Vec<Box<dyn History>>,
    point: RestorePoint,
    skew_ms: u64,
    /// The state has all entries before this moment, …
    floor: usize,
    /// … and none of those at these moments.
    left_out: Vec<usize>,
}

impl Past {
    /// No entry yet.
    pub fn new(rng: Rng, groups: usize) -> Past {
        Past { rng, commits: Vec::new(), identities: vec![None; groups] }
    }

    /// Records an entry with these steps, which a group's committed state has just applied.
    pub fn note(
        &mut self,
        worlds: &Worlds,
        committed: &CommittedStates,
        place: usize,
        entry: &Entry,
        steps: &[GroupStep],
        has_constants: bool,
    ) {
        let state = &committed[place];
        let world = &worlds[place];
        self.identities[place] =
            state.founding().zip(state.store().layout()).map(|(log, layout)| {
                let founding = Founding { at_ms: 0, ..log };
                LogIdentity { founding, cluster: layout.cluster, group: layout.own }
            });
        let has_cleared = state.changes().iter().any(|change| change.event.clears());
        let flush = steps.iter().find_map(|step| match step {
            GroupStep::Clear(command) if has_cleared => Some(command.clone()),
            _ => None,
        });
        let time = UnixTime(exact_wall(world.now()) / 1000);
        self.commits.push(Commit { place, entry: entry.clone(), time, flush, has_constants });
    }

    /// Judges these numbers of restores from ragged histories and to a time, and those of a flush.
    pub fn restore_past_states(
        &mut self,
        worlds: &mut Worlds,
        bank: &Bank,
        ragged_count: usize,
        timed_count: usize,
    ) {
        if self.identities[0].is_none() {
            return;
        }
        let mut rehearsals: Vec<_> = (0..ragged_count).map(|_| ragged(self)).collect();
        rehearsals.extend((0..timed_count).map(|_| at_a_time(self)));
        rehearsals.extend((0..worlds.len()).filter_map(|part| before_a_flush(self, part)));
        for mut rehearsal in rehearsals {
            if let Err((invariant, how)) = self.judge_restore(bank, &mut rehearsal) {
                let ends: Vec<Index> = rehearsal.logs.iter().map(|it| it.outline().last).collect();
                return worlds.fail(invariant, format!("{:?} of {ends:?}: {how}", rehearsal.point));
            }
            worlds.coverage.count("past states restored");
        }
    }

    fn judge_restore(&self, bank: &Bank, rehearsal: &mut Rehearsal) -> Result<(), Broken> {
        let failed = |error: std::io::Error| ("each past state can be restored", error.to_string());
        let Rehearsal { logs, point, skew_ms, floor, left_out } = rehearsal;
        let mut keys = BTreeMap::new();
        for share in Cut::find(logs, *point, *skew_ms).map_err(failed)?.logs {
            let snapshot = share.restore(logs).map_err(failed)?;
            let identity = logs[share.place].outline().identity;
            let last = snapshot.meta().index;
            let is_own = |it: &&Commit| self.identities[it.place] == Some(identity);
            let how = format!("group {} ends at {last}", identity.group);
            if self.commits[..*floor].iter().filter(is_own).any(|it| it.entry.index > last) {
                return Err(("a restore has all earlier entries", how));
            }
            if left_out
                .iter()
                .map(|at| &self.commits[*at])
                .filter(is_own)
                .any(|it| it.entry.index <= last)
            {
                return Err(("a restore has no part of the undone flush", how));
            }
            let is_lost = |it: &Commit| {
                let is_earlier = matches!(*point, RestorePoint::At(time) if it.time < time);
                is_own(&it) && is_earlier && it.entry.index > last
            };
            let is_at_end = last == logs[share.place].outline().last;
            if is_at_end && !share.is_presumed && self.commits.iter().any(is_lost) {
                return Err(("a state after the end of its history has a warning", how));
            }
            let records = snapshot.records().filter(|record| record.has_value());
            let records = records.map(|record| record.clone().loaded());
            keys.extend(records.map(|it| (it.key().to_vec(), it.value().map(<[u8]>::to_vec))));
        }
        let value_of = |key: &str| keys.get(key.as_bytes()).cloned().flatten();
        let audit = bank.audit_copy(value_of);
        audit.map_err(|how| ("the sum is constant in every past state", how))?;
        let is_missing = |key: &String| !keys.contains_key(&CONSTANTS.qualify(key.as_bytes())[..]);
        let has_constants = self.commits[..*floor].last().is_some_and(|it| it.has_constants);
        let missing = constants().find(is_missing).filter(|_| has_constants);
        missing.map_or(Ok(()), |key| Err(("a past state has the keys of every slot", key)))
    }

    /// More than the times of two entries can be out of their true order.
    fn skew_ms(&self) -> u64 {
        let mut ahead = 0;
        let mut behind = 0;
        for Commit { entry, time, .. } in &self.commits {
            let stamped = entry_time(entry).unwrap_or(*time);
            ahead = stamped.0.saturating_sub(time.0).max(ahead);
            if matches!(entry.payload, Payload::Batch { .. }) {
                behind = time.0.saturating_sub(stamped.0).max(behind);
            }
        }
        ahead + behind + 1
    }

    /// The history of a group before the moment `end`, with a snapshot at a random index.
    fn history(
        &mut self,
        place: usize,
        end: usize,
        complete_until: UnixTime,
    ) -> Option<Box<dyn History>> {
        let own: Vec<&Commit> = self.commits[..end].iter().filter(|it| it.place == place).collect();
        let last = own.len() as Index;
        let index = self.rng.below(own.len() as Index + 1);
        let time_of = |it: &&Commit| it.time.max(entry_time(&it.entry).unwrap_or_default());
        let time = own[..index as usize].iter().map(time_of).max();
        let snapshot = time.map(|time| Origin { index, time, follows_gap: false });
        let outline = Outline {
            identity: self.identities[place]?,
            location: format!("log {place}"),
            origins: [Origin::default()].into_iter().chain(snapshot).collect(),
            ranges: vec![(0, UnixTime(0))..=(last, complete_until)],
            last,
            complete_until,
            is_idle: true,
            checkpoint: None,
        };
        Some(Box::new(PastLog {
            outline,
            entries: own.iter().map(|it| it.entry.clone()).collect(),
        }))
    }
}

struct PastLog {
    outline: Outline,
    entries: Vec<Entry>,
}

impl History for PastLog {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        let mut replay = Replay::begin(self, 0)?;
        replay.advance_to(Limit::Index(index))?;
        Ok(replay.writer.snapshot())
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        let entries = self.entries[first as usize - 1..].iter().take(16).cloned().collect();
        Ok(EntryBatch { entries, checkpoint: None })
    }
}

/// All nodes are lost, and each group's archive had come to another moment.
fn ragged(past: &mut Past) -> Rehearsal {
    let last = past.commits.len() - 1;
    let first = past.rng.below(last as u64) as usize;
    let spread = 8 << past.rng.below(6);
    let mut logs = Vec::<Box<dyn History>>::new();
    let mut floor = last;
    for place in 0..past.identities.len() {
        let end = last.min(first + past.rng.below(spread) as usize);
        logs.extend(past.history(place, end, past.commits[end].time));
        floor = floor.min(end);
    }
    // Each history claims to be idle. So a restore to the end of the longest, or a little later,
    // takes them all, although they lack steps.
    let mut point = RestorePoint::Latest;
    let end = logs.iter().map(|log| log.outline().presumed_until(&logs)).min();
    if let Some(end) = end.filter(|_| first.is_multiple_of(2)) {
        let time = UnixTime(end.0 + if first.is_multiple_of(4) { 0 } else { spread });
        point = RestorePoint::At(time);
        floor = past.commits[..floor]
            .iter()
            .take_while(|it| entry_time(&it.entry) < Some(time))
            .count();
    }
    Rehearsal { logs, point, skew_ms: past.skew_ms(), floor, left_out: Vec::new() }
}

fn at_a_time(past: &mut Past) -> Rehearsal {
    let end = past.commits.len();
    let time = past.commits[past.rng.below(end as u64) as usize].time;
    until(past, end, time)
}

/// A restore to `time` from the histories before the moment `end`.
fn until(past: &mut Past, end: usize, time: UnixTime) -> Rehearsal {
    let logs = (0..past.identities.len()).filter_map(|at| past.history(at, end, time)).collect();
    let floor =
        past.commits[..end].iter().take_while(|it| entry_time(&it.entry) < Some(time)).count();
    Rehearsal {
        logs,
        point: RestorePoint::At(time),
        skew_ms: past.skew_ms(),
        floor,
        left_out: Vec::new(),
    }
}

/// A restore that names one part of the first flush. The histories end before any group's second
/// flush, so that all parts belong together.
fn before_a_flush(past: &mut Past, named: usize) -> Option<Rehearsal> {
    let mut parts = Vec::<usize>::new();
    let mut end = past.commits.len();
    for (moment, commit) in past.commits.iter().enumerate().filter(|(_, it)| it.flush.is_some()) {
        let mut earlier = parts.iter().map(|part| &past.commits[*part]);
        if earlier.any(|it| it.place == commit.place || it.flush != commit.flush) {
            end = moment;
            break;
        }
        parts.push(moment);
    }
    let first = *parts.first()?;
    let last = *parts.last()?;
    let named = &past.commits[*parts.get(named)?];
    let point = RestorePoint::Before(past.identities[named.place]?.group, named.entry.index);
    let time = entry_time(&named.entry)?;
    let duration_ms = past.commits[last].time.0 - past.commits[first].time.0;
    let Rehearsal { logs, skew_ms, floor, .. } = until(past, end, time);
    Some(Rehearsal {
        logs,
        point,
        skew_ms: skew_ms + duration_ms,
        floor: floor.min(first),
        left_out: parts,
    })
}
