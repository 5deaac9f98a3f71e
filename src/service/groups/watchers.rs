//! Calls that wait until a key has an element. A client of another group's node that finds none
//! waits so, and then pops again. No element is taken for it here: a watch that is lost with its
//! node loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{GroupNode, Origin};
use crate::clock::Now;
use crate::commands::Command;
use crate::service::Ticket;
use crate::service::supply::{Share, Supply};
use crate::service::turns::{Contender, Yields};
use crate::store::Store;
use crate::types::{Awaited, Key};

/// The place of a call in its lines: the moment at which its client began to wait, in microseconds
/// of this node's clock. So a client keeps its place from one watch to the next.
pub(super) type Place = (i128, Ticket);

/// The calls that wait.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    by_place: BTreeMap<Place, Watcher>,
    /// For each key the calls that wait for it, the oldest first.
    lines: BTreeMap<Key, BTreeSet<Place>>,
    ends: BTreeSet<(Now, Place)>,
    yields: Yields,
}

/// A call that waits.
#[derive(Debug)]
pub(super) struct Watcher {
    pub origin: Origin,
    pub wants: BTreeMap<Key, Awaited>,
    pub until: Now,
}

impl Watchers {
    /// Lets a call wait. Returns it instead if its client should pop at once.
    pub fn add(&mut self, store: &Store, place: Place, watcher: Watcher) -> Option<Origin> {
        let read = |command: &Command<'_>| store.read(command);
        let is_worth_a_try = |(key, awaited): (&Key, _)| {
            !store.serves_key(key) || Supply::of(key, &read).peek(awaited) == Share::Some
        };
        if watcher.wants.iter().any(is_worth_a_try) {
            return Some(watcher.origin);
        }
        for key in watcher.wants.keys() {
            self.lines.entry(key.clone()).or_default().insert(place);
        }
        self.ends.insert((watcher.until, place));
        self.by_place.insert(place, watcher);
        None
    }

    /// Ends as many calls for a key as it has elements, but leaves the members of this group their
    /// turns.
    pub fn filled(&mut self, node: &dyn GroupNode, key: &Key) -> Vec<Origin> {
        let read = |command: &Command<'_>| node.store().read(command);
        let is_over = self.yields.is_over(key, node.now());
        let is_caller = |contender| matches!(contender, Contender::Caller(..));
        let rivals_ahead =
            |queue| if is_over { Vec::new() } else { node.rivals_ahead(queue, is_caller) };
        let (mut supply, mut woken) = (Supply::of(key, &read).in_turns(&rivals_ahead), Vec::new());
        for place in self.lines.get(key).into_iter().flatten() {
            let awaited = &self.by_place[place].wants[key];
            match supply.peek(awaited) {
                Share::Some => {
                    supply.take(awaited, u64::from(!matches!(awaited, Awaited::Behind(_))));
                    woken.push(*place);
                }
                Share::Nothing => {}
                Share::NoMore => break,
            }
        }
        let has_yielded = supply.has_yielded();
        self.yields.note(key, has_yielded, node.now());
        woken.into_iter().filter_map(|place| self.remove(place)).collect()
    }

    /// The keys whose elements the members of this group have left for too long.
    pub fn yielded(&self, now: Now) -> Vec<Key> {
        self.yields.due(now).cloned().collect()
    }

    /// Ends the calls whose time is over.
    pub fn overdue(&mut self, now: Now) -> Vec<Origin> {
        let over: Vec<Place> =
            self.ends.range(..=(now, (i128::MAX, Ticket::MAX))).map(|it| it.1).collect();
        over.into_iter().filter_map(|place| self.remove(place)).collect()
    }

    fn remove(&mut self, place: Place) -> Option<Origin> {
        let watcher = self.by_place.remove(&place)?;
        self.ends.remove(&(watcher.until, place));
        for key in watcher.wants.keys() {
            if self.lines.get_mut(key).is_some_and(|line| line.remove(&place) && line.is_empty()) {
                self.lines.remove(key);
            }
        }
        Some(watcher.origin)
    }

    /// The time at which the next call ends or a key is due; `None` if none waits.
    pub fn next_at(&self) -> Option<Now> {
        self.ends.first().map(|(at, _)| *at).into_iter().chain(self.yields.next_at()).min()
    }
}
