//! Calls that wait until a key has an element. A client of another group's node that finds none
//! waits so, and then pops again. No element is taken for it here: a watch that is lost with its
//! node loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::gateway::Origin;
use crate::clock::Now;
use crate::service::Ticket;
use crate::service::supply::{Share, Supply};
use crate::store::Store;
use crate::types::{Awaited, Command, Key};

/// The calls that wait.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    by_ticket: BTreeMap<Ticket, Watcher>,
    /// For each key the calls that wait for it, the oldest first.
    lines: BTreeMap<Key, BTreeSet<Ticket>>,
    ends: BTreeSet<(Now, Ticket)>,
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
    pub fn add(&mut self, store: &Store, ticket: Ticket, watcher: Watcher) -> Option<Origin> {
        let read = |command: &Command<'_>| store.read(command);
        let is_worth_a_try = |(key, awaited): (&Key, _)| {
            !store.serves_key(key) || Supply::of(key, &read).share(awaited, 1) == Share::Some
        };
        if watcher.wants.iter().any(is_worth_a_try) {
            return Some(watcher.origin);
        }
        for key in watcher.wants.keys() {
            self.lines.entry(key.clone()).or_default().insert(ticket);
        }
        self.ends.insert((watcher.until, ticket));
        self.by_ticket.insert(ticket, watcher);
        None
    }

    /// Ends as many calls for a key as it has elements.
    pub fn filled(&mut self, store: &Store, key: &Key) -> Vec<Origin> {
        let read = |command: &Command<'_>| store.read(command);
        let (mut supply, mut woken) = (Supply::of(key, &read), Vec::new());
        for ticket in self.lines.get(key).into_iter().flatten() {
            let awaited = &self.by_ticket[ticket].wants[key];
            match supply.share(awaited, u64::from(!matches!(awaited, Awaited::Behind(_)))) {
                Share::Some => woken.push(*ticket),
                Share::Nothing => {}
                Share::NoMore => break,
            }
        }
        woken.into_iter().filter_map(|ticket| self.remove(ticket)).collect()
    }

    /// Ends the calls whose time is over.
    pub fn overdue(&mut self, now: Now) -> Vec<Origin> {
        let over: Vec<Ticket> = self.ends.range(..=(now, Ticket::MAX)).map(|it| it.1).collect();
        over.into_iter().filter_map(|ticket| self.remove(ticket)).collect()
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Origin> {
        let watcher = self.by_ticket.remove(&ticket)?;
        self.ends.remove(&(watcher.until, ticket));
        for key in watcher.wants.keys() {
            if self.lines.get_mut(key).is_some_and(|line| line.remove(&ticket) && line.is_empty()) {
                self.lines.remove(key);
            }
        }
        Some(watcher.origin)
    }

    /// The time at which the next call ends; `None` if none waits.
    pub fn next_at(&self) -> Option<Now> {
        self.ends.first().map(|(at, _)| *at)
    }
}
