//! A consistent cut of a cluster's logs. `docs/internals/groups.md` has the rules.
//!
//! Each log first ends at the wanted time. The ends then move back until no step lacks its cause.
//! The result depends on the histories alone, so each machine of a restore finds the same one. Only
//! one group's state is in memory at a time, at the price of replaying each log twice.
//!
//! The search examines only the steps near the ends, which is safe while the groups' clocks differ
//! by at most `CLOCK_SKEW_MS`. Right after the beginning of a history or a gap, the margin is
//! `FIRST_SKEW_MS`, and an earlier point is refused. The log of an idle group may end before the
//! wanted time. It is then cut at its end, with a warning, and the other logs move back if they
//! rely on a step that it lacks. The log of a removed group has no part in a cut at which all other
//! groups know of the removal, so it may end at any time.

use std::cmp::Reverse;
use std::fmt;
use std::io::{self, ErrorKind};

use nodesync_base::types::groups::{GossipReport, Layout, Owner, Ownership, SlotSet};
use nodesync_base::types::{GroupId, Index, UnixTime};
use nodesync_store::{Resolution, Snapshot};

use super::flushes::matching_part;
use super::replay::Replay;
use super::source::{History, Limit, Outline, exact_time};
use super::window::{Cause, Dependency, Position, Window, flushes_in};
use crate::archive::format::LogIdentity;

/// The most by which the clocks of two groups may differ. Earlier steps are not examined.
pub const CLOCK_SKEW_MS: u64 = 30_000;

/// Right after the beginning of a history no earlier steps are known. This margin must do there.
pub const FIRST_SKEW_MS: u64 = 1_000;

/// The histories of running groups end within this time of each other, even during a failover.
const USUAL_SETBACK_MS: u64 = 5_000;

/// A point in the past of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    /// The end of the history.
    Latest,
    /// Before the writes of this millisecond.
    At(UnixTime),
    /// Before an entry of this group, and before the other parts of its flush or transaction.
    Before(GroupId, Index),
}

/// A consistent state of a cluster.
#[derive(Debug)]
pub struct Cut {
    /// The logs that make up the state. The one with the latest metadata comes first.
    pub logs: Vec<CutLog>,
    /// The groups that lose more than their last moments, because another history ends early.
    pub setbacks: Vec<Setback>,
}

/// Archived writes that a [`Cut`] leaves out, because they follow a step whose cause is missing.
#[derive(Debug)]
pub struct Setback {
    /// The group that loses the writes.
    pub group: GroupId,
    /// The time of the first entry that is left out.
    pub from: UnixTime,
    /// The time of the last one.
    pub until: UnixTime,
    /// The history that ends before the cause.
    pub short: Outline,
}

/// One log's share in a [`Cut`].
#[derive(Debug)]
pub struct CutLog {
    /// Its place among the histories.
    pub place: usize,
    /// Its end.
    pub limit: Limit,
    /// The decisions of the other groups; `None` if no other history was given.
    pub resolution: Option<Resolution>,
    /// True if its history ends a little before the point, while the group was idle.
    pub is_presumed: bool,
}

/// A [`RestorePoint`] in the given histories.
struct Target {
    /// `None` for their ends.
    time: Option<UnixTime>,
    /// The place of a history, and the first entry that it must leave out.
    named: Option<(usize, Index)>,
    /// True if that entry has a part of a flush.
    is_flush: bool,
    skew_ms: u64,
}

/// A log whose end is being decided.
struct Candidate {
    place: usize,
    outline: Outline,
    window: Window,
    /// The time of the state from which its replay began.
    origin_time: UnixTime,
    /// The last entry of the cut, and the time from which entries are left out.
    last: Index,
    time: UnixTime,
    /// False if its history ends before the target.
    is_complete: bool,
    /// True if it counts as complete all the same, because its group was idle.
    is_presumed: bool,
    /// The time of its latest entry before the target.
    written: UnixTime,
    /// The place of the history whose early end has moved this log back, perhaps through others.
    limited_by: Option<usize>,
}

impl fmt::Display for Setback {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "the writes of group {} from {} to {} are left out, because they follow a move or a \
             transaction that another log lacks: {}",
            self.group,
            exact_time(self.from),
            exact_time(self.until),
            self.short.ends_early()
        )
    }
}

impl CutLog {
    /// Replays the log, and ends its open transactions and its move.
    pub fn restore(&self, logs: &mut [Box<dyn History>]) -> io::Result<Snapshot> {
        let replay = if self.is_presumed { Replay::within } else { Replay::at };
        let snapshot = replay(&mut *logs[self.place], self.limit)?.writer.snapshot();
        Ok(match &self.resolution {
            Some(resolution) => snapshot.resolved(resolution)?,
            None => snapshot,
        })
    }
}

impl Cut {
    /// The cut through the `logs` of one cluster, of which there is at least one.
    pub fn find(
        logs: &mut [Box<dyn History>],
        point: RestorePoint,
        skew_ms: u64,
    ) -> io::Result<Cut> {
        let target = Target::of(logs, point, skew_ms)?;
        let places = target.choose_logs(logs)?;
        if let [place] = places[..] {
            let outline = logs[place].outline();
            let limit = target.limit(place, outline);
            let is_presumed = matches!(limit, Limit::Time(time) if outline.is_presumed_at(time));
            let logs = vec![CutLog { place, limit, resolution: None, is_presumed }];
            return Ok(Cut { logs, setbacks: Vec::new() });
        }
        let mut earliest = target.time.unwrap_or(logs[places[0]].outline().complete_until);
        let mut margin_ms = skew_ms;
        loop {
            margin_ms = margin_ms.saturating_mul(2);
            let horizon = UnixTime(earliest.0.saturating_sub(margin_ms));
            let mut all = target.examine_all(logs, &places, horizon)?;
            target.leave_out_other_parts(&mut all);
            let gone = gone_groups(&all);
            let mut needed =
                all.iter().filter(|it| !it.is_removed() && !gone.contains(&it.group()));
            if let Some(short) = needed.find(|it| !it.is_complete && !it.is_presumed) {
                return Err(short.outline.ends_early());
            }
            while undo_step_without_cause(&mut all) {}
            let gone = gone_groups(&all);
            all.retain(|it| !gone.contains(&it.group()));
            let times = all.iter().filter(|it| !it.is_removed()).map(|it| it.time);
            earliest = times.fold(earliest, UnixTime::min);
            // Otherwise a step before a window may have its cause after the end of another log.
            if horizon.0 == 0 || horizon.0 + skew_ms <= earliest.0 {
                all.iter().try_for_each(|it| it.check(&all, skew_ms.min(FIRST_SKEW_MS)))?;
                let setbacks = all.iter().filter_map(|it| it.setback(logs)).collect();
                return Ok(Cut { logs: Cut::resolve(&all)?, setbacks });
            }
        }
    }

    /// Resolves logs whose ends fit together.
    fn resolve(all: &[Candidate]) -> io::Result<Vec<CutLog>> {
        let is_founder = |it: &Candidate| it.log() == it.outline.identity.cluster;
        // Until it admits a second group, the first one is the whole cluster.
        if let Some(only) = all.iter().find(|it| is_founder(it) && it.layout().is_none()) {
            return Ok(vec![only.share(Resolution::default())]);
        }
        let mut groups: Vec<_> = all.iter().filter_map(|it| Some((it, it.layout()?))).collect();
        // While the role moves, no group has it. The latest copy is as good then.
        groups
            .sort_by_key(|(_, it)| (Reverse((it.keeps_metadata(), it.metadata_version())), it.own));
        let (mut logs, mut missing, mut doubled) =
            (Vec::new(), SlotSet::new(true), SlotSet::default());
        for (group, layout) in groups {
            if group.is_removed() && !logs.is_empty() {
                continue;
            }
            let giver = giver(layout, all);
            let slots = giver.as_ref().map_or(layout.held(), |report| layout.after(report).held());
            (doubled, missing) = (doubled.or(&slots.without(&missing)), missing.without(&slots));
            let has_committed = |id: &_| {
                all.iter()
                    .any(|it| it.window.committed.get(id).is_some_and(|at| at.index <= it.last))
            };
            let committed = group.window.prepared.keys().copied().filter(has_committed).collect();
            logs.push(group.share(Resolution { giver, committed }));
        }
        let slots = missing.or(&doubled);
        if !slots.is_empty() {
            let text = format!("the groups do not agree on the owners of slots {slots} then");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(logs)
    }
}

impl Target {
    fn of(logs: &mut [Box<dyn History>], point: RestorePoint, skew_ms: u64) -> io::Result<Target> {
        let latest = Target { time: None, named: None, is_flush: false, skew_ms };
        let (group, index) = match point {
            RestorePoint::Latest => return Ok(latest),
            RestorePoint::At(time) => return Ok(Target { time: Some(time), ..latest }),
            RestorePoint::Before(group, index) => (group, index),
        };
        let outlines = logs.iter().map(|log| log.outline()).enumerate();
        let found = outlines
            .filter(|(_, it)| it.identity.group == group)
            .max_by_key(|(_, it)| (it.has_entry(index), it.identity.founding.at_ms));
        let Some((place, outline)) = found else {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                format!("there is no group {group}"),
            ));
        };
        let (last, mut target) = (outline.last, Target { named: Some((place, index)), ..latest });
        let before = index.saturating_sub(1);
        outline.origins_for(Limit::Index(before))?;
        if before > last {
            return Err(outline.ends_early());
        }
        // A single group needs no time. So it can be restored up to the very beginning of a gap.
        if logs.iter().all(|log| log.outline().identity.group == group) {
            return Ok(target);
        }
        target.time = Some(outline.complete_until);
        if let Some((entry, time)) = logs[place].next_dated(index)? {
            (target.time, target.is_flush) =
                (Some(time), entry.index == index && !flushes_in(&entry).is_empty());
        }
        Ok(target)
    }

    /// The place of each group's log at this time. Those that have lasted longest come first.
    fn choose_logs(&self, logs: &[Box<dyn History>]) -> io::Result<Vec<usize>> {
        let time = self.time.unwrap_or(UnixTime(u64::MAX));
        let is_named = |place| self.named.is_some_and(|named| named.0 == place);
        let founded = |it: &Outline| UnixTime(it.identity.founding.at_ms);
        let existed = |(place, it): &(usize, &Outline)| is_named(*place) || founded(it) <= time;
        let mut all: Vec<_> = logs.iter().map(|log| log.outline()).enumerate().collect();
        if !all.iter().any(existed) {
            let text = format!("it was founded later, at {}", exact_time(founded(all[0].1)));
            return Err(all[0].1.error(ErrorKind::InvalidInput, &text));
        }
        // A new group whose clock is ahead may already have had slots.
        all.retain(|log| existed(log) || log.1.has_entry(1));
        // A restored group has several logs.
        all.sort_by_key(|(place, it)| {
            (
                it.identity.group,
                Reverse((is_named(*place), it.complete_until.min(time), founded(it))),
            )
        });
        all.dedup_by_key(|(_, it)| it.identity.group);
        all.sort_by_key(|(_, it)| Reverse(it.complete_until));
        Ok(all.into_iter().map(|(place, _)| place).collect())
    }

    fn limit(&self, place: usize, outline: &Outline) -> Limit {
        match (self.named, self.time) {
            (Some((named, index)), _) if named == place => Limit::Index(index.saturating_sub(1)),
            (_, Some(time)) => Limit::Time(time),
            (_, None) => Limit::Index(outline.last),
        }
    }

    fn examine_all(
        &self,
        logs: &mut [Box<dyn History>],
        places: &[usize],
        horizon: UnixTime,
    ) -> io::Result<Vec<Candidate>> {
        let mut all: Vec<Candidate> = Vec::new();
        for &place in places {
            // A group that was removed before the window needs no replay.
            let group = logs[place].outline().identity.group;
            let mut layouts = all.iter().filter_map(|it| it.window.layout_at(it.window.start));
            if !layouts.any(|layout| layout.is_removed(group)) {
                let mut log = self.examine(place, &mut *logs[place], horizon)?;
                if !log.is_complete {
                    log.is_presumed = log.outline.is_presumed_at(log.time);
                    // It may have lost steps, so examine the others from its end on.
                    log.time = log.outline.complete_until;
                }
                all.push(log);
            }
        }
        Ok(all)
    }

    /// Replays a log, and notes its steps from `horizon` on.
    fn examine(
        &self,
        place: usize,
        log: &mut dyn History,
        horizon: UnixTime,
    ) -> io::Result<Candidate> {
        let outline = log.outline().clone();
        let limit = self.limit(place, &outline);
        let origins = outline.origins_for(limit)?;
        let origin = *origins.iter().rfind(|it| it.time < horizon).unwrap_or(&origins[0]);
        let mut replay = Replay::begin(log, origin.index)?;
        while replay.peek(limit)?.is_some_and(|entry| Limit::Time(horizon).includes(entry)) {
            replay.step(limit)?;
        }
        let mut window = Window::begin(&mut replay);
        window.extend(&mut replay, limit)?;
        let (last, is_complete) = (replay.index(), replay.has_reached(limit));
        let (time, written) = (self.time.unwrap_or(outline.complete_until), window.time());
        if self.named.is_some_and(|named| named.0 == place) {
            window.extend(&mut replay, Limit::Index(last + 1))?;
        }
        if self.is_flush {
            window.extend(&mut replay, Limit::Time(UnixTime(time.0 + self.skew_ms)))?;
        }
        Ok(Candidate {
            place,
            outline,
            window,
            origin_time: origin.time,
            last,
            time,
            is_complete,
            is_presumed: false,
            written,
            limited_by: None,
        })
    }

    /// Ends the other logs before their parts of the named entry's flush or transactions.
    fn leave_out_other_parts(&self, all: &mut [Candidate]) {
        let Some((place, index)) = self.named else { return };
        let (named, others): (Vec<_>, Vec<_>) = all.iter_mut().partition(|it| it.place == place);
        let Some(ours) = named.first().map(|it| &it.window) else { return };
        let Some((_, command)) = ours.flushes.iter().find(|(at, _)| at.index == index) else {
            return others.into_iter().for_each(|other| other.leave_out_commits(ours, index));
        };
        let series = |window: &Window| -> (Vec<Index>, Vec<UnixTime>) {
            let equal = window.flushes.iter().filter(|(_, other)| other == command);
            equal.map(|(at, _)| (at.index, at.time)).unzip()
        };
        let (our_indexes, our_times) = series(ours);
        let named = our_indexes.partition_point(|earlier| *earlier < index);
        for other in others {
            let (indexes, times) = series(&other.window);
            if let Some(part) = matching_part(&our_times, named, &times, self.skew_ms) {
                other.end_before(Position { index: indexes[part], time: times[part] });
                other.is_complete = true;
            }
        }
    }
}

impl Candidate {
    fn log(&self) -> u64 {
        self.outline.identity.founding.id
    }

    fn group(&self) -> GroupId {
        self.outline.identity.group
    }

    fn layout(&self) -> Option<&Layout> {
        self.window.layout_at(self.last)
    }

    fn is_removed(&self) -> bool {
        self.layout().is_some_and(|layout| layout.ownership == Ownership::Removed)
    }

    fn end_before(&mut self, position: Position) {
        (self.last, self.time) = (position.index - 1, position.time);
    }

    /// Ends before the commits that another log finishes at `index`. The resolution would otherwise
    /// bring back the very writes of that entry.
    fn leave_out_commits(&mut self, other: &Window, index: Index) {
        for dependency in other.dependencies.iter().filter(|it| it.at.index == index) {
            if let Cause::Commit(id) = dependency.cause
                && let Some(&commit) = self.window.committed.get(&id)
                && commit.index <= self.last
            {
                self.end_before(commit);
            }
        }
    }

    /// Fails unless the log's history reaches back far enough, and the group and its peers exist.
    fn check(&self, all: &[Candidate], skew_ms: u64) -> io::Result<()> {
        let refuse = |text: &str| Err(self.outline.error(ErrorKind::InvalidInput, text));
        let mut others = all.iter().filter(|it| it.place != self.place && !it.is_removed());
        let is_late = others.any(|other| other.time.0 < self.origin_time.0 + skew_ms);
        if self.last < self.window.start || is_late && self.window.start > 0 {
            let time = exact_time(self.origin_time);
            return refuse(&format!("its snapshot of {time} is too new to fit the other groups"));
        }
        let Some(layout) = self.layout().filter(|_| !self.is_removed()) else { return Ok(()) };
        if layout.ownership != Ownership::Valid {
            return refuse("it served no slots then, because the group was being restored");
        }
        let is_known = |group: GroupId, it: &Candidate| {
            let LogIdentity { founding, group: own, .. } = it.outline.identity;
            // The history of a replaced log does not stand in for that of its successor.
            let current = layout.groups.get(&group).map_or(founding, |known| known.founding);
            let is_current = current.id == founding.id || current.at_ms < founding.at_ms;
            own == group && is_current || it.layout().is_some_and(|it| it.is_removed(group))
        };
        // An admitted group may never have entered, and then has taken part in nothing.
        let owners = layout.owners.runs().map(|(_, owner)| owner.group);
        let mut needed = owners.chain(self.window.prepared.values().map(|(_, it)| it.group));
        let missing = needed.find(|group| !all.iter().any(|it| is_known(*group, it)));
        missing.map_or(Ok(()), |group| Err(missing_group(layout, group)))
    }

    fn setback(&self, logs: &[Box<dyn History>]) -> Option<Setback> {
        let short = self.limited_by.filter(|_| self.time.0 + USUAL_SETBACK_MS < self.written.0)?;
        let short = logs[short].outline().clone();
        Some(Setback { group: self.group(), from: self.time, until: self.written, short })
    }

    fn share(&self, resolution: Resolution) -> CutLog {
        CutLog {
            place: self.place,
            limit: Limit::Index(self.last),
            resolution: Some(resolution),
            is_presumed: self.is_presumed,
        }
    }
}

/// The error for a group of this layout that has no history.
pub fn missing_group(layout: &Layout, group: GroupId) -> io::Error {
    let folder = layout.id_of(group).unwrap_or_default();
    let text = format!("the history of group {group} is missing: folder {folder:016x}");
    io::Error::new(ErrorKind::NotFound, text)
}

/// The groups whose removal all remaining logs have recorded before their ends.
///
/// A group leaves only after the others have finished each move and transaction with it. So a log
/// with the removal has its own part of them all. One such log is not enough: another one may end
/// before its part, and only the removed group's log then shows which steps belong together.
fn gone_groups(all: &[Candidate]) -> Vec<GroupId> {
    let layouts = || all.iter().filter_map(Candidate::layout);
    let is_reported = |group: &_| layouts().any(|it| it.own != *group && it.is_removed(*group));
    let mut gone: Vec<_> = all.iter().map(Candidate::group).filter(is_reported).collect();
    loop {
        let remaining: Vec<_> = layouts().filter(|it| !gone.contains(&it.own)).collect();
        let count = gone.len();
        gone.retain(|group| {
            !remaining.is_empty() && remaining.iter().all(|it| it.is_removed(*group))
        });
        if gone.len() == count {
            return gone;
        }
    }
}

/// Ends one log before its first entry that relies on a step after the end of another log. False if
/// no log has such an entry.
fn undo_step_without_cause(all: &mut [Candidate]) -> bool {
    // A removed group counts again once another log has moved back before the removal.
    let gone = gone_groups(all);
    let remaining = || all.iter().enumerate().filter(|(_, it)| !gone.contains(&it.group()));
    // A log that a restore has replaced is no candidate. The cluster had lost its steps too.
    let lacking_log = |step: &Dependency| {
        let mut others = remaining().map(|(_, other)| other);
        others.find(|other| other.log() == step.log && !other.window.has(step.cause, other.last))
    };
    let found = remaining().find_map(|(at, log)| {
        let mut kept = log.window.dependencies.iter().take_while(|it| it.at.index <= log.last);
        kept.find_map(|step| Some((at, step.at, lacking_log(step)?)))
    });
    let Some((at, position, other)) = found else { return false };
    let is_at_end = other.last == other.outline.last;
    let short = if is_at_end { Some(other.place) } else { other.limited_by };
    all[at].end_before(position);
    all[at].limited_by = short.or(all[at].limited_by);
    true
}

/// The report that makes a group own its arriving slots, if their source has given them.
fn giver(layout: &Layout, all: &[Candidate]) -> Option<GossipReport> {
    let arriving = layout.arriving?;
    let source = all.iter().find(|it| Some(it.log()) == layout.id_of(arriving.from))?;
    if !source.window.has_given(arriving.attempt, source.last) {
        return None;
    }
    // The source's real layout may have gossip about moves after the cut.
    let mut told = Layout { own: arriving.from, ..layout.clone() };
    told.owners.set(arriving.slots, Owner { group: layout.own, epoch: arriving.epoch });
    let group = layout.groups.get(&arriving.from)?.clone();
    Some(GossipReport { layout: told, applied: source.last, group, metadata: None })
}
