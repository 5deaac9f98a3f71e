//! What a move means to those who follow the keys of a group: readers of its changes, and a client
//! that caches each key as soon as it is written. Both see the committed state.

use std::collections::BTreeSet;

use nodesync_base::types::groups::{GroupStep, Layout, Owner, SlotSet};
use nodesync_base::types::{Database, Entry, Key, Payload};
use nodesync_commands::{Command, Event, Foreign};
use nodesync_protocol::{RunKeys, Tracking};
use nodesync_service::{ChangeSource, InvalidatedKeys, TrackedKeys, stale_after};
use nodesync_store::Change;
use nodesync_store::slot::slot_number;

use super::committed::CommittedStates;
use crate::groups::worlds::Worlds;

/// The number of the one client in a table of tracked keys.
const CLIENT: u64 = 1;

/// Follows the changes of each group, as a reader and a caching client do.
pub struct CacheChecker {
    /// For each group: a client that caches its keys.
    caches: Vec<Cache>,
}

impl CacheChecker {
    /// Empty caches.
    pub fn new(groups: usize) -> CacheChecker {
        CacheChecker { caches: (0..groups).map(|_| Cache::default()).collect() }
    }

    /// A group begins anew with a backup.
    pub fn restore(&mut self, place: usize) {
        self.caches[place] = Cache::default();
    }

    /// A group has applied an entry, which has led from the layout `before` to the one `after`.
    pub fn follow(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        entry: &Entry,
        before: &Layout,
        after: &Layout,
    ) {
        let changes = committed[place].changes();
        let cache = &mut self.caches[place];
        let is_held = |key: &Key| after.holds(slot_number(key));
        let has_left = !std::ptr::eq(before, after) && !cache.keys.iter().all(is_held);
        cache.follow(changes, is_held);
        if has_left {
            worlds.coverage.count("cached keys moved");
            if let Some(key) = self.caches[place].keys.iter().find(|it| !is_held(it)) {
                worlds
                    .fail("a key that moves leaves the caches", format!("group {place}: {key:?}"));
            }
        }

        let (marks, others): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.event.hands_over());
        if let Some(change) = others.first().filter(|_| only_moves(entry)) {
            let how = format!("group {place}, entry {}: {change:?}", entry.index);
            worlds.fail("neither copy nor drop looks like a change", how);
        }
        if !std::ptr::eq(before, after) {
            check_marks(worlds, place, &marks, before, after);
        }
    }
}

/// A client's cache, and its node's table of tracked keys.
#[derive(Debug)]
struct Cache {
    table: TrackedKeys<()>,
    keys: BTreeSet<Key>,
}

impl Default for Cache {
    fn default() -> Cache {
        let mut table = TrackedKeys::default();
        table.change(CLIENT, (), Some(Tracking::default()));
        Cache { table, keys: BTreeSet::new() }
    }
}

impl Cache {
    /// Forgets what the node says is stale, and reads the written keys that are `held`.
    fn follow(&mut self, changes: &[Change], held: impl Fn(&Key) -> bool) {
        let Cache { table, keys } = self;
        let forget = |stale: InvalidatedKeys, _| match stale {
            Some(stale) => stale.iter().for_each(|key| _ = keys.remove(key)),
            None => keys.clear(),
        };
        match stale_after(changes, &[]) {
            Some(stale) => table.changed(&stale, ChangeSource::Other, forget),
            None => table.all_changed(forget),
        }
        let written =
            changes.iter().filter(|it| it.is_new && Database::of(&it.key) == Database::ZERO);
        let read: Vec<Key> = written.map(|it| Key::from(&it.key[..])).filter(held).collect();
        keys.extend(read.iter().cloned());
        table.note(CLIENT, &RunKeys { read, ..RunKeys::default() });
    }
}

/// The marks of an entry name the slots that have left and come, with their owner and epoch.
fn check_marks(
    worlds: &mut Worlds,
    place: usize,
    marks: &[&Change],
    before: &Layout,
    after: &Layout,
) {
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
            return worlds.fail("the changes mark each hand-over", format!("{place}: {words}"));
        }
    }
    let unmarked = |one: &SlotSet, other: &SlotSet| one.without(other).ranges().next();
    if let Some(slots) = unmarked(&held, &after.held()).or(unmarked(&after.held(), &held)) {
        worlds.fail("the changes mark each hand-over", format!("group {place}: not {slots}"));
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
