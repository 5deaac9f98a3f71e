//! The last stretch of one log before a cut: its steps of transactions and moves, and their causes
//! in other logs. Only a replay tells which steps have counted, because any may be refused.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::groups::{
    Action, GroupStep, Layout, Leaving, Participant, Stage, TransactionId,
};
use nodesync_base::types::{Entry, GroupId, Index, Payload, UnixTime};
use nodesync_commands::{Command, FlushAll, FlushDb};
use nodesync_store::{Locks, Store};

use super::replay::Replay;
use super::source::Limit;
use crate::archive::format::entry_time;

/// An entry, and the latest time that the log had held with it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub index: Index,
    pub time: UnixTime,
}

/// A step that a step of another group relies on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    /// Of `commit`.
    Prepare(TransactionId),
    /// Of a `finish` that commits.
    Commit(TransactionId),
    /// Of `give`. `slot` is any one of the portion.
    Ready { slot: u16, epoch: u64, from: GroupId, attempt: Index },
    /// Of `own`.
    Give { slot: u16, epoch: u64 },
}

/// An entry that relies on a step in the log with this id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dependency {
    pub at: Position,
    pub log: u64,
    pub cause: Cause,
}

/// The facts about some successive entries. Steps before them that are still open count as steps at
/// `start`.
pub(super) struct Window {
    /// The index before the first entry.
    pub start: Index,
    pub dependencies: Vec<Dependency>,
    /// Each prepared transaction, with its index and its decider.
    pub prepared: BTreeMap<TransactionId, (Index, Participant)>,
    /// The commits that this group has kept for others, even if it has forgotten them since.
    pub committed: BTreeMap<TransactionId, Position>,
    /// This group's parts of flushes, with their encoded commands.
    pub flushes: Vec<(Position, Bytes)>,
    /// Each layout, with its first index.
    layouts: Vec<(Index, Arc<Layout>)>,
    /// The locks at `start`, which know the transactions that had ended by then.
    earlier: Locks,
    latest: Position,
}

impl Window {
    /// An empty window that begins at the state of a replay.
    pub fn begin(replay: &mut Replay<'_>) -> Window {
        // For `has_cleared`.
        replay.writer.want_filled(true);
        let (store, start) = (replay.writer.store(), replay.index());
        let (dependencies, prepared, committed, flushes, layouts) = Default::default();
        let earlier = Locks::clone(&store.groups.locks.read());
        let latest = Position { index: start, time: store.time() };
        let mut window =
            Window { start, dependencies, prepared, committed, flushes, layouts, earlier, latest };
        window.note_locks(&store);
        window.note_layout(&store);
        window
    }

    /// Continues the replay up to `limit`, or to the end of its history.
    pub fn extend(&mut self, replay: &mut Replay<'_>, limit: Limit) -> io::Result<()> {
        let store = replay.writer.store();
        loop {
            let (locks, layout) = (store.groups.locks.revision(), store.layout_revision());
            let Some((entry, _)) = replay.step(limit)? else { return Ok(()) };
            let time = self.latest.time.max(entry_time(&entry).unwrap_or_default());
            self.latest = Position { index: entry.index, time };
            if store.groups.locks.revision() != locks {
                self.note_finishes(&entry);
                self.note_locks(&store);
            }
            if store.layout_revision() != layout {
                self.note_layout(&store);
            }
            if replay.writer.has_cleared() {
                let at = self.latest;
                self.flushes.extend(flushes_in(&entry).into_iter().map(|command| (at, command)));
            }
        }
    }

    /// The latest time of an entry so far.
    pub fn time(&self) -> UnixTime {
        self.latest.time
    }

    /// The layout after this entry.
    pub fn layout_at(&self, index: Index) -> Option<&Layout> {
        self.layouts_until(index).last().map(|(_, layout)| &**layout)
    }

    fn layouts_until(&self, index: Index) -> &[(Index, Arc<Layout>)] {
        &self.layouts[..self.layouts.partition_point(|(first, _)| *first <= index)]
    }

    /// True if the log has this step at or before `last`. The step must have counted at some time.
    pub fn has(&self, cause: Cause, last: Index) -> bool {
        // Both would have been refused after the end of their transaction.
        let has_ended = |id| self.earlier.has_ended(id);
        let layout = self.layout_at(last);
        let knows = |slot, epoch| layout.is_some_and(|it| it.owners.get(slot).epoch >= epoch);
        match cause {
            Cause::Prepare(id) => self.prepared.get(&id).map_or(has_ended(id), |it| it.0 <= last),
            Cause::Commit(id) => {
                self.committed.get(&id).map_or(has_ended(id), |it| it.index <= last)
            }
            Cause::Ready { slot, epoch, from, attempt } => {
                // An earlier attempt may be ready with the same epoch, and an outdated copy.
                let ready = layout.and_then(|it| it.arriving).filter(|it| it.ready.is_some());
                knows(slot, epoch)
                    || ready.is_some_and(|it| (it.from, it.attempt) == (from, attempt))
            }
            Cause::Give { slot, epoch } => knows(slot, epoch),
        }
    }

    /// True if the group has given the portion of this attempt at or before `last`.
    pub fn has_given(&self, attempt: Index, last: Index) -> bool {
        let mut portions = self.layouts_until(last).iter().filter_map(|(_, it)| given(it));
        portions.any(|portion| portion.attempt == attempt)
    }

    fn depend(&mut self, log: u64, cause: Cause) {
        self.dependencies.push(Dependency { at: self.latest, log, cause });
    }

    fn note_finishes(&mut self, entry: &Entry) {
        for step in steps_in(entry) {
            if let GroupStep::Transaction(step) = step
                && matches!(step.action, Action::Finish { is_committed: true } | Action::Salvage)
                && let Some(&(_, decider)) = self.prepared.get(&step.id)
            {
                self.depend(decider.log, Cause::Commit(step.id));
            }
        }
    }

    fn note_locks(&mut self, store: &Store) {
        for open in
            store.groups.locks.open_transactions().into_iter().filter(|open| open.is_prepared)
        {
            self.prepared.entry(open.id).or_insert((self.latest.index, open.decider));
        }
        let mut decisions = store.groups.locks.decisions();
        decisions.retain(|(id, _)| !self.committed.contains_key(id));
        for (id, participants) in decisions {
            self.committed.insert(id, self.latest);
            for participant in participants {
                self.depend(participant.log, Cause::Prepare(id));
            }
        }
    }

    fn note_layout(&mut self, store: &Store) {
        let Some(layout) = store.layout() else { return };
        let before = self.layouts.last().map(|(_, layout)| Arc::clone(layout));
        if given(&layout) != before.as_deref().and_then(given)
            && let Some(Leaving { attempt, slots, to, .. }) = given(&layout)
            && let Some(log) = layout.id_of(to.group)
        {
            let (slot, from) = (slots.first, layout.own);
            self.depend(log, Cause::Ready { slot, epoch: to.epoch, from, attempt });
        }
        if let Some(before) = before
            && let Some(arriving) = before.arriving.filter(|it| layout.holds(it.slots.first))
            && let Some(log) = before.id_of(arriving.from)
        {
            self.depend(log, Cause::Give { slot: arriving.slots.first, epoch: arriving.epoch });
        }
        self.layouts.push((self.latest.index, layout));
    }
}

fn given(layout: &Layout) -> Option<Leaving> {
    layout.leaving.filter(|leaving| leaving.stage == Stage::Given)
}

/// The encoded commands of the flushes across groups in an entry.
pub fn flushes_in(entry: &Entry) -> Vec<Bytes> {
    let command = |step| {
        let GroupStep::Clear(encoded) = step else { return None };
        let mut command = Command::decode_all(&encoded).next()?.ok()?;
        // During an upgrade only some groups get the name of the user.
        if let Command::FlushAll(FlushAll { by, .. }) | Command::FlushDb(FlushDb { by, .. }) =
            &mut command
        {
            *by = None;
        }
        Some(Bytes::from(command.to_vec()))
    };
    steps_in(entry).into_iter().filter_map(command).collect()
}

fn steps_in(entry: &Entry) -> Vec<GroupStep> {
    let mut steps = Vec::new();
    if let Payload::Batch { proposal, .. } = &entry.payload {
        collect_steps(&proposal.commands, &mut steps);
    }
    steps
}

fn collect_steps(commands: &[u8], steps: &mut Vec<GroupStep>) {
    for command in Command::decode_all(commands).flatten() {
        match command {
            Command::Foreign(request) => collect_steps(request.commands, steps),
            Command::Group(group) => steps.push(*group.step),
            _ => {}
        }
    }
}
