//! Calls that wait until a key has an element. A client of another group's node that finds none
//! makes such a call, and then pops again. No element is taken for it here, so a watch that is lost
//! with its node loses nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{GroupNode, Origin};
use crate::clock::Now;
use crate::commands::Command;
use crate::service::Ticket;
use crate::service::turns::Contender;
use crate::service::wait_queues::{Demand, WaitQueues, available};
use crate::store::Store;
use crate::types::{Awaited, Key};

/// The position of a call in its queues: the moment at which its client began to wait, in
/// microseconds of this node's clock. So a client keeps its position from one watch to the next.
pub(super) type Position = (i128, Ticket);

/// The calls that wait.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    calls: BTreeMap<Position, Watcher>,
    queues: WaitQueues<Position>,
    timeouts: BTreeSet<(Now, Position)>,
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
    pub fn add(&mut self, store: &Store, position: Position, watcher: Watcher) -> Option<Origin> {
        let read = |command: &Command<'_>| store.read(command);
        let is_worth_a_try = |(key, awaited): (&Key, _)| {
            !store.serves_key(key) || available(key, awaited, &read).is_some_and(|it| it > 0)
        };
        if watcher.wants.iter().any(is_worth_a_try) {
            return Some(watcher.origin);
        }
        watcher.wants.iter().for_each(|(key, awaited)| self.queues.add(key, position, awaited));
        self.timeouts.insert((watcher.until, position));
        self.calls.insert(position, watcher);
        None
    }

    /// Ends as many calls for a key as it has elements, but leaves the members of this group their
    /// turns.
    pub fn filled(&mut self, node: &dyn GroupNode, key: &Key) -> Vec<Origin> {
        let read = |command: &Command<'_>| node.store().read(command);
        let is_caller = |contender| matches!(contender, Contender::Caller(..));
        let rivals_ahead = |queue| node.rivals_ahead(queue, is_caller);
        let mut woken = Vec::new();
        self.queues.hand_out(key, node.now(), &read, rivals_ahead, |position, awaited| {
            woken.push(position);
            // XREAD takes nothing away. A call does not say how many elements its pop will take.
            Demand::Take(u64::from(!matches!(awaited, Awaited::Behind(_))))
        });
        woken.into_iter().filter_map(|position| self.remove(position)).collect()
    }

    /// The keys whose elements the members of this group have left for too long.
    pub fn yielded(&self, now: Now) -> Vec<Key> {
        self.queues.yielded_until(now).cloned().collect()
    }

    /// Ends the calls whose time is over.
    pub fn overdue(&mut self, now: Now) -> Vec<Origin> {
        let over: Vec<Position> =
            self.timeouts.range(..=(now, (i128::MAX, Ticket::MAX))).map(|it| it.1).collect();
        over.into_iter().filter_map(|position| self.remove(position)).collect()
    }

    fn remove(&mut self, position: Position) -> Option<Origin> {
        let watcher = self.calls.remove(&position)?;
        self.timeouts.remove(&(watcher.until, position));
        watcher.wants.keys().for_each(|key| _ = self.queues.remove(key, position));
        Some(watcher.origin)
    }

    /// The time at which the next call ends or a key is due; `None` if none waits.
    pub fn next_at(&self) -> Option<Now> {
        self.timeouts.first().map(|(at, _)| *at).into_iter().chain(self.queues.next_at()).min()
    }
}
