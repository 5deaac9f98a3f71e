//! The invariants of a slot migration: one group at a time serves a slot, and its keys arrive as
//! they were given, with every acknowledged eventual write.

use std::sync::Arc;

use nodesync_base::types::groups::{Layout, Leaving, Owner, Ownership, SlotRange, SlotSet, Stage};
use nodesync_base::types::{Key, UnixTime, Version};
use nodesync_store::slot::slot_number;

use super::committed::{CommittedStates, Records};
use crate::groups::worlds::Worlds;
use crate::oracle::eventual::{Versions, version};
use crate::stage::Stage as _;

/// Remembers what each group has given away, to compare it with what arrives.
pub struct MoveChecker {
    /// For each group: the versions that its eventual writes had reached when their slots left.
    handed_on: Vec<Versions>,
    given: Vec<Given>,
}

/// A portion just before an entry that may give it.
pub struct Portion {
    given: Given,
    /// The versions of its keys with eventual writes.
    versions: Versions,
}

/// A portion at its `give`.
#[derive(Debug)]
struct Given {
    slots: SlotRange,
    to: Owner,
    /// The time of the source's log. It may have swept keys that have expired by then.
    time: UnixTime,
    records: Records,
    /// Keys whose latest write is an eventual one without an answer. It may have come too late for
    /// the copy.
    doubtful: Vec<Key>,
}

impl MoveChecker {
    /// No slot has moved yet.
    pub fn new(groups: usize) -> MoveChecker {
        MoveChecker { handed_on: vec![Versions::new(); groups], given: Vec::new() }
    }

    /// A group begins anew with a backup.
    pub fn restore(&mut self, place: usize) {
        self.handed_on[place].clear();
    }

    /// A group has committed the `give` of this portion.
    pub fn note_given(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        portion: Portion,
    ) {
        self.handed_on[place].extend(portion.versions);
        self.check_drained(worlds, committed, place, portion.given.slots);
        self.given.push(portion.given);
    }

    /// A portion that is about to be given, and the versions of its keys with eventual writes.
    pub fn portion(
        &self,
        worlds: &Worlds,
        committed: &CommittedStates,
        place: usize,
        Leaving { slots, to, .. }: Leaving,
    ) -> Portion {
        let store = committed[place].store();
        let promises = &worlds[place].oracle().eventual;
        let time = store.time();
        let written = promises.committed().keys().chain(promises.acked().keys());
        let mut versions = Versions::new();
        let mut doubtful = Vec::new();
        for key in written.filter(|key| slots.contains(slot_number(key))) {
            let latest = store.version(key);
            let is_acked = promises.acked().get(key).is_some_and(|acked| acked.contains(&latest));
            if latest.origin() != Version::LOG && !is_acked {
                doubtful.push(key.clone());
            }
            let earlier = version(&self.handed_on[place], key);
            versions.insert(key.clone(), latest.max(earlier));
        }
        let records = committed.records(place, slots, time);
        Portion { given: Given { slots, to, time, records, doubtful }, versions }
    }

    /// The group's log has taken each acknowledged eventual write to these slots, or a newer one,
    /// while it held the slot.
    pub fn check_drained(
        &self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        slots: SlotRange,
    ) {
        let world = &worlds[place];
        let store = committed[place].store();
        // A member that an operator removes takes its writes along, in one group as well.
        let is_removed = |node: &usize| world.view().is_removed(*node);
        let removed: Vec<&Versions> = (0..world.nodes().len())
            .filter(is_removed)
            .flat_map(|node| world.oracle().eventual.held_by(node))
            .collect();
        let left_behind = |(key, acked): (&Key, &Vec<Version>)| {
            let taken = store.version(key).max(version(&self.handed_on[place], key));
            let excused = removed.iter().map(|it| version(it, key)).fold(taken, Version::max);
            let lost =
                acked.iter().find(|it| **it > excused && slots.contains(slot_number(key)))?;
            Some(format!("group {place}, {key:?}: {lost:?}, but the log has {taken:?}"))
        };
        let broken = world.oracle().eventual.acked().iter().find_map(left_behind);
        if let Some(how) = broken.filter(|_| !world.oracle().eventual.tombstones_end_early()) {
            worlds.fail("no acknowledged eventual write stays behind", how);
        }
    }

    /// A group gains slots only after their `give`, and has the records that the source had then.
    pub fn check_arrival(
        &self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        slots: SlotRange,
        to: Owner,
    ) {
        let is_meant = |given: &&Given| (given.slots, given.to) == (slots, to);
        let Some(given) = self.given.iter().rfind(is_meant) else {
            return worlds.fail("a group owns only what it was given", format!("{slots} {to:?}"));
        };
        let found = committed.records(place, slots, given.time);
        let differs = |key: &&Key| {
            found.get(*key) != given.records.get(*key) && !given.doubtful.contains(key)
        };
        match found.keys().chain(given.records.keys()).find(differs) {
            None if found.is_empty() => {}
            None => worlds.coverage.count("portions owned with keys"),
            Some(key) => {
                let how =
                    format!("{key:?}: {:?}, given {:?}", found.get(key), given.records.get(key));
                worlds.fail("values and expiries arrive as they were given", how);
            }
        }
    }
}

/// A group reports each slot that it gains without a copy, until the slot leaves, and no other.
pub fn check_restored_empty(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    before: &Layout,
    were_empty: &SlotSet,
) {
    let store = committed[place].store();
    let held = store.layout().map(|it| it.held());
    let reported = store.groups.restored_empty();
    let held = held.unwrap_or_default();
    let gained = held.without(&before.held());
    let ready = before.arriving.filter(|arriving| arriving.ready.is_some());
    let copied = ready.map(|arriving| SlotSet::of(arriving.slots)).unwrap_or_default();
    let new = reported.without(were_empty);
    let has_keys = |slots| !committed.records(place, slots, UnixTime(0)).is_empty();
    let is_right = gained.without(&copied).or(&were_empty.and(&held)).without(&reported).is_empty()
        && reported.without(&held).is_empty()
        && new.without(&gained).is_empty()
        && (before.ownership != Ownership::Valid || new.is_empty())
        && !new.ranges().any(has_keys);
    if !is_right {
        let how = format!("group {place} gains {gained} and reports {reported}");
        worlds.fail("a restored group names the slots that came back empty", how);
    } else if !new.is_empty() {
        worlds.coverage.count("slots restored empty");
        let snapshot = committed[place].snapshot();
        let is_saved = !new.and(&snapshot.restored_empty()).is_empty();
        if is_saved != (snapshot.level().rules().saves_restored_empty) {
            worlds.fail("snapshots name empty slots from level 8 on", format!("group {place}"));
        }
    }
}

/// No other group serves a slot that this one serves.
pub fn check_owners(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    layout: &Layout,
) {
    let shared = |(other, theirs): (usize, Arc<Layout>)| {
        let slots = theirs.served().and(&layout.served()).ranges().next()?;
        (other != place).then(|| format!("groups {place} and {other} serve {slots}"))
    };
    let broken = committed.layouts().find_map(shared);
    broken.into_iter().for_each(|how| worlds.fail("at most one group serves a slot", how));
}

/// A group has taken this step of a move.
pub fn check_locks_at_move(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    step: &str,
) {
    let store = committed[place].store();
    let leaving = store.layout().and_then(|layout| layout.leaving);
    if !leaving.is_some_and(|leaving| store.groups.locks.read().any_in(leaving.slots)) {
        return;
    }
    match step {
        "portions frozen" => worlds.coverage.count("portions frozen with a locked key"),
        "portions given" => worlds.fail("a locked key does not move", format!("{leaving:?}")),
        _ => {}
    }
}

/// The name of the step of a move that leads from one layout to the next.
pub fn step_between(before: &Layout, after: &Layout) -> Option<&'static str> {
    let stages = [before, after].map(|layout| layout.leaving.map(|leaving| leaving.stage));
    let copies = [before, after].map(|it| it.arriving.map(|it| (it.attempt, it.ready.is_some())));
    Some(match (stages, copies) {
        _ if after.held().len() > before.held().len() => "portions owned",
        ([old, new], _) if old != new => match (old, new) {
            (_, Some(Stage::Copying)) => "portions begun",
            (_, Some(Stage::Frozen { .. })) => "portions frozen",
            (_, Some(Stage::Given)) => "portions given",
            (Some(Stage::Given), None) => return None,
            (Some(Stage::Frozen { .. }), None) => "portions kept after freeze",
            (_, None) => "portions kept before freeze",
        },
        (_, [old, Some(new @ (_, is_ready))]) if old != Some(new) => match is_ready {
            true => "portions ready",
            false => "portions offered",
        },
        _ => return None,
    })
}
