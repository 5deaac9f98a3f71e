//! The invariants of a move. One more store for each group applies an entry as soon as any node
//! knows that it is committed. No node's store is ahead of it.

use std::sync::Arc;

use nodesync_base::types::groups::{
    GroupStep, Layout, Leaving, Owner, Ownership, SlotRange, SlotSet, Stage,
};
use nodesync_base::types::{Entry, Key, Payload, UnixTime, Version};
use nodesync_commands::{Command, Foreign};
use nodesync_store::slot::slot_number;

use super::federation::Federation;
use super::state::ownership::Given;
use crate::oracle::eventual::{Versions, version};
use crate::stage::Stage as _;

/// The steps of groups in encoded commands, except for those that only carry commands of clients.
fn steps_in(commands: &[u8]) -> Vec<GroupStep> {
    let steps = |command| match command {
        Command::Foreign(Foreign { commands, .. }) => steps_in(commands),
        Command::Group(it) if !matches!(*it.step, GroupStep::Scripts { .. }) => vec![*it.step],
        _ => Vec::new(),
    };
    Command::decode_all(commands).flatten().flat_map(steps).collect()
}

/// The name of the step of a move that leads from one layout to the next.
fn step_between(before: &Layout, after: &Layout) -> Option<&'static str> {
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

impl Federation {
    /// An entry of a group is committed. Returns its step, if a fault may strike at that step.
    pub fn commit(&mut self, place: usize, entry: &Entry) -> Option<&'static str> {
        let steps = match &entry.payload {
            Payload::Batch { proposal, .. } => steps_in(&proposal.commands),
            _ => Vec::new(),
        };
        let before = self.ownership.layout(place);
        // `give` drops the records, so look at them first.
        let may_give = steps.iter().any(|step| matches!(step, GroupStep::Give(_)));
        let leaving = before.as_ref().and_then(|layout| layout.leaving).filter(|_| may_give);
        let portion = leaving.map(|leaving| self.portion(place, leaving));
        let were_empty = self.ownership.states[place].store().groups.restored_empty();
        let in_doubt = self.before_transactions(place, entry, &steps);
        let former_metadata = self.metadata_digest(place);
        if let Err(error) = self.ownership.states[place].apply(entry, false) {
            self.fail("committed entries can be applied", error.to_string());
        }
        self.note_past(place, entry, &steps);
        self.check_level_of_entry(place, entry);
        // Below this level a group may enter twice, each time with a partial copy.
        let enters_again = steps.iter().any(|step| matches!(step, GroupStep::Enter { .. }))
            && !self.level(place).rules().serves_whole_metadata;
        self.check_metadata(place, before.as_deref().filter(|_| !enters_again), former_metadata);
        self.backups.running.iter_mut().for_each(|it| it.commits.push((place, entry.index)));
        self.follow_accounts(place);
        let has_progress = self.follow_transactions(place, &steps, in_doubt);
        let (before, after) = before.zip(self.ownership.layout(place))?;
        self.follow(place, entry, &before, &after);
        if Arc::ptr_eq(&before, &after) {
            // Transactions take far more steps than moves.
            return (has_progress && self.rng.chance(1, 10)).then_some("transactions");
        }
        self.membership(place).layout = Some(Arc::clone(&after));
        let step = step_between(&before, &after);
        step.into_iter().for_each(|step| self.coverage.count(step));
        step.into_iter().for_each(|step| self.check_locks_at_move(place, step));
        self.note(place, || format!("LAYOUT at {}: {}", entry.index, words(&after)));
        self.check_owners(place, &after);
        self.check_removals(place, &before, &after);
        self.check_restored_empty(place, &before, &were_empty);
        if let Some((given, versions)) = portion.filter(|_| step == Some("portions given")) {
            self.ownership.handed_on[place].extend(versions);
            self.check_drained(place, given.slots);
            self.ownership.given.push(given);
        }
        // A restored group may learn that it owns slots which its backup lacks.
        if before.ownership == Ownership::Valid {
            for slots in after.held().without(&before.held()).ranges() {
                self.check_arrival(place, slots, after.owners.get(slots.first));
                self.check_level_of_slots(place, slots);
            }
        }
        step
    }

    /// A portion that is about to be given, and the versions of its keys with eventual writes.
    fn portion(&self, place: usize, Leaving { slots, to, .. }: Leaving) -> (Given, Versions) {
        let store = self.ownership.states[place].store();
        let promises = &self.worlds[place].oracle().eventual;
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
            let earlier = version(&self.ownership.handed_on[place], key);
            versions.insert(key.clone(), latest.max(earlier));
        }
        let records = self.ownership.records(place, slots, time);
        (Given { slots, to, time, records, doubtful }, versions)
    }

    /// A group reports each slot that it gains without a copy, until the slot leaves, and no other.
    fn check_restored_empty(&mut self, place: usize, before: &Layout, were_empty: &SlotSet) {
        let store = self.ownership.states[place].store();
        let held = store.layout().map(|it| it.held());
        let reported = store.groups.restored_empty();
        let held = held.unwrap_or_default();
        let gained = held.without(&before.held());
        let ready = before.arriving.filter(|arriving| arriving.ready.is_some());
        let copied = ready.map(|arriving| SlotSet::of(arriving.slots)).unwrap_or_default();
        let new = reported.without(were_empty);
        let has_keys = |slots| !self.ownership.records(place, slots, UnixTime(0)).is_empty();
        let is_right =
            gained.without(&copied).or(&were_empty.and(&held)).without(&reported).is_empty()
                && reported.without(&held).is_empty()
                && new.without(&gained).is_empty()
                && (before.ownership != Ownership::Valid || new.is_empty())
                && !new.ranges().any(has_keys);
        if !is_right {
            let how = format!("group {place} gains {gained} and reports {reported}");
            self.fail("a restored group names the slots that came back empty", how);
        } else if !new.is_empty() {
            self.coverage.count("slots restored empty");
            let snapshot = self.ownership.states[place].snapshot();
            let is_saved = !new.and(&snapshot.restored_empty()).is_empty();
            if is_saved != (snapshot.level().rules().saves_restored_empty) {
                self.fail("snapshots name empty slots from level 8 on", format!("group {place}"));
            }
        }
    }

    /// No other group serves a slot that this one serves.
    fn check_owners(&mut self, place: usize, layout: &Layout) {
        let shared = |(other, theirs): (usize, Arc<Layout>)| {
            let slots = theirs.served().and(&layout.served()).ranges().next()?;
            (other != place).then(|| format!("groups {place} and {other} serve {slots}"))
        };
        let broken = self.ownership.layouts().find_map(shared);
        broken.into_iter().for_each(|how| self.fail("at most one group serves a slot", how));
    }

    /// The group's log has taken each acknowledged eventual write to these slots, or a newer one,
    /// while it held the slot.
    pub fn check_drained(&mut self, place: usize, slots: SlotRange) {
        let world = &self.worlds[place];
        let store = self.ownership.states[place].store();
        // A member that an operator removes takes its writes along, in one group as well.
        let is_removed = |node: &usize| world.view().is_removed(*node);
        let removed: Vec<&Versions> = (0..world.nodes().len())
            .filter(is_removed)
            .flat_map(|node| world.oracle().eventual.held_by(node))
            .collect();
        let left_behind = |(key, acked): (&Key, &Vec<Version>)| {
            let taken = store.version(key).max(version(&self.ownership.handed_on[place], key));
            let excused = removed.iter().map(|it| version(it, key)).fold(taken, Version::max);
            let lost =
                acked.iter().find(|it| **it > excused && slots.contains(slot_number(key)))?;
            Some(format!("group {place}, {key:?}: {lost:?}, but the log has {taken:?}"))
        };
        let broken = world.oracle().eventual.acked().iter().find_map(left_behind);
        if let Some(how) = broken.filter(|_| !world.oracle().eventual.tombstones_end_early()) {
            self.fail("no acknowledged eventual write stays behind", how);
        }
    }

    /// A group gains slots only after their `give`, and has the records that the source had then.
    fn check_arrival(&mut self, place: usize, slots: SlotRange, to: Owner) {
        let is_meant = |given: &&Given| (given.slots, given.to) == (slots, to);
        let Some(given) = self.ownership.given.iter().rfind(is_meant) else {
            return self.fail("a group owns only what it was given", format!("{slots} {to:?}"));
        };
        let found = self.ownership.records(place, slots, given.time);
        let differs = |key: &&Key| {
            found.get(*key) != given.records.get(*key) && !given.doubtful.contains(key)
        };
        match found.keys().chain(given.records.keys()).find(differs) {
            None if found.is_empty() => {}
            None => self.coverage.count("portions owned with keys"),
            Some(key) => {
                let how =
                    format!("{key:?}: {:?}, given {:?}", found.get(key), given.records.get(key));
                self.fail("values and expiries arrive as they were given", how);
            }
        }
    }
}

/// A layout in one line.
pub fn words(layout: &Layout) -> String {
    let Layout { own, ownership, order, leaving, arriving, failure, .. } = layout;
    let groups: Vec<u32> = layout.remaining().map(|group| group.0).collect();
    let owner = |(slots, Owner { group, epoch })| format!("{slots}:{group}@{epoch}");
    let owners: Vec<String> = layout.owners.runs().map(owner).collect();
    format!(
        "group {own} of {groups:?} {ownership:?} {order:?} {leaving:?} {arriving:?} {failure} {}",
        owners.join(" ")
    )
}
