//! What a move means to those who follow the keys of a group: readers of its changes, and a client
//! that caches each key as soon as it is written. Both see the committed state.

use nodesync_base::types::groups::{GroupStep, Layout, Owner, SlotSet};
use nodesync_base::types::{Entry, Key, Payload};
use nodesync_commands::{Command, Event, Foreign};
use nodesync_store::Change;
use nodesync_store::slot::slot_number;

use super::federation::Federation;

impl Federation {
    /// A group has applied an entry, which has led from the layout `before` to the one `after`.
    pub fn follow(&mut self, place: usize, entry: &Entry, before: &Layout, after: &Layout) {
        let changes = self.ownership.states[place].changes().to_vec();
        self.note_changes(place, after.own, &changes);
        let cache = &mut self.ownership.caches[place];
        let is_held = |key: &Key| after.holds(slot_number(key));
        let has_left = !std::ptr::eq(before, after) && !cache.keys.iter().all(is_held);
        cache.follow(&changes, is_held);
        if has_left {
            self.coverage.count("cached keys moved");
            if let Some(key) = self.ownership.caches[place].keys.iter().find(|it| !is_held(it)) {
                self.fail("a key that moves leaves the caches", format!("group {place}: {key:?}"));
            }
        }

        let (marks, others): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.event.hands_over());
        if let Some(change) = others.first().filter(|_| only_moves(entry)) {
            let how = format!("group {place}, entry {}: {change:?}", entry.index);
            self.fail("neither copy nor drop looks like a change", how);
        }
        if !std::ptr::eq(before, after) {
            self.check_marks(place, &marks, before, after);
        }
    }

    /// The marks of an entry name the slots that have left and come, with their owner and epoch.
    fn check_marks(&mut self, place: usize, marks: &[&Change], before: &Layout, after: &Layout) {
        let mut held = before.held();
        for mark in marks {
            let words = String::from_utf8_lossy(mark.text().map_or(&[], |text| text)).into_owned();
            let slots = words.split(' ').next().and_then(|slots| slots.parse().ok());
            let is_true = slots.is_some_and(|slots| {
                held.set(slots, mark.event == Event::SlotsIn);
                let Owner { group, epoch } = after.owners.get(slots.first);
                words == format!("{slots} {group} {epoch}")
            });
            if !is_true {
                return self.fail("the changes mark each hand-over", format!("{place}: {words}"));
            }
        }
        let unmarked = |one: &SlotSet, other: &SlotSet| one.without(other).ranges().next();
        if let Some(slots) = unmarked(&held, &after.held()).or(unmarked(&after.held(), &held)) {
            self.fail("the changes mark each hand-over", format!("group {place}: not {slots}"));
        }
    }
}

/// True if an entry has nothing but steps of moves.
fn only_moves(entry: &Entry) -> bool {
    fn are_steps(commands: &[u8]) -> bool {
        Command::decode_all(commands).flatten().all(|command| match command {
            Command::Foreign(Foreign { commands, .. }) => are_steps(commands),
            Command::Group(group) => !matches!(
                *group.step,
                GroupStep::Clear(_) | GroupStep::Scripts { .. } | GroupStep::Transaction(_)
            ),
            _ => false,
        })
    }
    matches!(&entry.payload, Payload::Batch { proposal, .. } if are_steps(&proposal.commands))
}
