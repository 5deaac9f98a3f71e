//! Clients of other Raft groups' nodes may block, as in BLPOP, on this group's keys. This file
//! watches the keys for those nodes (the *watchers* or *callers*), and reports elements to them in
//! the order in which their clients began to wait. `remote_waits` is the other end. A *want*
//! (`Awaited`) is the kind of element that a client waits for: of a list, a sorted set or a stream.
//!
//! A node's call is held until there is a report. A report ends the watch of its key, and the node
//! then pops. No element is taken here, so a lost report loses no data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, Key, Rejected, Version};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_service::cold_counts::{self, Availabilities, ColdCount};
use nodesync_service::{
    Availability, ElementCounts, OfferResponse, WaitQueues, YIELD_MAX, available,
};

use crate::node::{GroupNode, LinkId, Origin};
use crate::wire::message::{Body, WATCH_BYTES, WantsChange};

/// The longest time for which a call is held. Its response shows that this member is alive.
pub(crate) const HOLD: Duration = Duration::from_millis(500);

/// The wants of a node are kept for this long after a response.
const KEPT: Duration = Duration::from_secs(2);

/// The position of a want in its queue: when its first client began to wait, in microseconds of
/// this node's clock, and a unique number.
type WantPosition = (i128, u64);

/// A node whose wants are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WatcherId {
    Own,
    /// A node behind a link. A link delivers calls in order, but may lose some when it ends, so a
    /// new link starts without wants.
    Link(LinkId),
    /// A node of a version below feature level 8, whose wants last for one call.
    Once(u64),
}

/// The wants of other nodes.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    watchers: BTreeMap<WatcherId, Watcher>,
    queues: WaitQueues<WantPosition>,
    callers: BTreeMap<WantPosition, WatcherId>,
    /// The next time at which each watcher has work.
    agenda: BTreeSet<(Now, WatcherId)>,
    /// The keys to check again, because their elements were reported to only some nodes, which may
    /// not pop after all.
    rechecks: VecDeque<(Now, Key)>,
    reservations: BTreeMap<Key, KeyReservation>,
    /// The streams that are partly on disk (*cold*), and whose entries a reader thread is counting.
    cold_counts: Vec<ColdCount>,
    /// The revision of the store's layout (its record of slot owners) at the latest check.
    revision: u64,
    last_number: u64,
}

#[derive(Debug, Default)]
struct Watcher {
    keys: BTreeMap<Key, Vec<WantPosition>>,
    /// The reports that are not sent yet. Empty counts mean that this group does not serve the key.
    reports: VecDeque<(Key, ElementCounts)>,
    held: Option<Origin>,
    /// When the held call gets its response. Without a held call: when the watcher is dropped.
    until: Now,
}

/// Marks a key whose elements are all reported. A further node would pop in vain, and be out of the
/// queue meanwhile.
#[derive(Debug)]
struct KeyReservation {
    /// The key's version at the report. Any push or pop ends the reservation.
    version: Version,
    callers: Vec<WatcherId>,
    until: Now,
}

impl Watchers {
    /// Takes the changes of a node's wants, and holds the call. Returns a response that is due.
    pub fn change(
        &mut self,
        node: &mut dyn GroupNode,
        origin: Origin,
        is_first: bool,
        changes: Vec<WantsChange>,
    ) -> Option<(Origin, Body)> {
        let caller = match origin {
            Origin::Own(_) => WatcherId::Own,
            Origin::Link(link_id, _) => WatcherId::Link(link_id),
        };
        // A member without a leader may miss elements.
        if !node.is_leader() && node.facts().leader.is_none() {
            return Some((origin, Body::Unserved(Rejected::NoLeader.into())));
        }
        let earlier = self.watchers.get_mut(&caller).and_then(|watcher| watcher.held.take());
        if is_first {
            self.remove(caller);
        } else if !self.watchers.contains_key(&caller) {
            return Some((origin, Body::Done(false)));
        }
        self.watchers.entry(caller).or_default().held = Some(origin);
        self.schedule(caller, node.now() + HOLD);
        self.watch(node, caller, changes);
        earlier
            .map(|earlier| (earlier, Body::Elements { filled: Vec::new(), elsewhere: Vec::new() }))
    }

    /// Holds the call of a node below feature level 8 until a key has an element, or until this
    /// time.
    pub fn add_once(
        &mut self,
        node: &mut dyn GroupNode,
        origin: Origin,
        wants: Vec<WantsChange>,
        until: Now,
    ) {
        self.last_number += 1;
        let caller = WatcherId::Once(self.last_number);
        self.watchers.entry(caller).or_default().held = Some(origin);
        self.schedule(caller, until);
        self.watch(node, caller, wants);
    }

    fn watch(&mut self, node: &mut dyn GroupNode, caller: WatcherId, changes: Vec<WantsChange>) {
        // Subscribe before checking the keys, so that no element comes unnoticed in between.
        node.watch_filled();
        for WantsChange { key, wants } in changes {
            self.unwatch(caller, &key);
            // A node that asks again is done with its report.
            if self
                .reservations
                .get(&key)
                .is_some_and(|reserved| reserved.callers.contains(&caller))
            {
                self.reservations.remove(&key);
            }
            for (awaited, waited_micros) in wants {
                self.last_number += 1;
                // The client may have begun to wait before this node started.
                let since = i128::from(node.now().0) - i128::from(waited_micros);
                let position = (since, self.last_number);
                self.queues.add(&key, position, &awaited);
                self.callers.insert(position, caller);
                self.watcher(caller).keys.entry(key.clone()).or_default().push(position);
            }
            self.look(node, &key);
        }
        if !self.watcher(caller).reports.is_empty() {
            self.schedule(caller, Now(0));
        }
    }

    fn watcher(&mut self, caller: WatcherId) -> &mut Watcher {
        self.watchers.get_mut(&caller).expect("a watcher takes its wants along when it ends")
    }

    fn unwatch(&mut self, caller: WatcherId, key: &Key) {
        for position in self.watcher(caller).keys.remove(key).unwrap_or_default() {
            self.queues.remove(key, position);
            self.callers.remove(&position);
        }
    }

    fn schedule(&mut self, caller: WatcherId, until: Now) {
        let before = mem::replace(&mut self.watcher(caller).until, until);
        self.agenda.remove(&(before, caller));
        self.agenda.insert((until, caller));
    }

    fn remove(&mut self, caller: WatcherId) {
        let Some(watcher) = self.watchers.get(&caller) else { return };
        self.agenda.remove(&(watcher.until, caller));
        let keys: Vec<Key> = watcher.keys.keys().cloned().collect();
        keys.iter().for_each(|key| self.unwatch(caller, key));
        self.watchers.remove(&caller);
    }

    /// Counts the awaited entries of the stream at a key. `None` while a reader thread counts them.
    fn count_entries(&mut self, node: &mut dyn GroupNode, key: &Key) -> Option<Availabilities> {
        let (store, clock) = (node.store(), node.clock());
        let queue = self.queues.clients_of(key).map(|(_, awaited)| awaited);
        // Lists and sorted sets need no count: their length is in memory even if they are cold.
        let wanted: Vec<Awaited> =
            queue.filter(|awaited| !matches!(awaited, Awaited::Elements(_))).cloned().collect();
        let counted = match self.cold_counts.iter().position(|count| count.key == *key) {
            Some(at) if !self.cold_counts[at].result.is_ready() => return None,
            Some(at) => {
                let count = self.cold_counts.swap_remove(at);
                if !count.is_complete(store, clock, &wanted) {
                    self.rechecks.push_front((Now(0), key.clone()));
                }
                count.result.take()
            }
            None => cold::without_reads(|| cold_counts::count(store, clock, key, &wanted)),
        };
        let Some(counted) = counted else {
            let (count, job) = ColdCount::begin(store, clock, key, wanted);
            self.cold_counts.push(count);
            node.load(job);
            return None;
        };
        // After a failed load each caller tries by itself, and gets the error or a repaired key.
        let one = |awaited| (awaited, Availability::Elements(1));
        Some(counted.unwrap_or_else(|_| wanted.into_iter().map(one).collect()))
    }

    /// Reports a key to as many nodes as it has elements, but leaves this group's own clients their
    /// turns. If this group does not serve the key, all waiting nodes are told so.
    fn look(&mut self, node: &mut dyn GroupNode, key: &Key) {
        let Some(entries) = self.count_entries(node, key) else { return };
        let (entries, node): (BTreeMap<_, _>, _) = (entries.into_iter().collect(), &*node);
        let Some(queue) = self.queues.by_key().get(key) else { return };
        let mut reports = BTreeMap::<WatcherId, ElementCounts>::new();
        let version = node.store().version(key);
        let was_reserved =
            self.reservations.get(key).is_some_and(|reserved| reserved.version == version);
        if node.store().groups.serves_key(key) {
            let read = |command: &Command<'_>| node.store().read(command);
            let count = |awaited: &Awaited| match awaited {
                _ if was_reserved => None,
                Awaited::Elements(_) => available(key, awaited, &read),
                _ => entries.get(awaited).copied(),
            };
            let rivals_ahead = |queue| node.rivals_of_callers(key, queue);
            self.queues.hand_out(key, node.now(), count, rivals_ahead, |position, awaited| {
                // Another thread may have applied a pop meanwhile.
                let elements = count(awaited).map_or(0, Availability::elements);
                let report = (awaited.clone(), elements.max(1));
                reports.entry(self.callers[&position]).or_default().push(report);
                // XREAD takes nothing away. A want does not say how many elements it will take.
                OfferResponse::Take(u64::from(!matches!(awaited, Awaited::Behind(_))))
            });
        } else {
            reports.extend(queue.keys().map(|position| (self.callers[position], Vec::new())));
        }
        let (has_reports, until) = (!reports.is_empty(), node.now() + YIELD_MAX);
        let is_reserved = reports.values().flatten().any(|(awaited, count)| {
            matches!(awaited, Awaited::Elements(_)) && *count <= reports.len() as u64
        });
        if is_reserved {
            let callers = reports.keys().copied().collect();
            self.reservations.insert(key.clone(), KeyReservation { version, callers, until });
        }
        for (caller, counts) in reports {
            self.report(caller, key, counts);
        }
        if is_reserved || has_reports && self.queues.by_key().contains_key(key) {
            self.rechecks.push_back((until, key.clone()));
        }
    }

    fn report(&mut self, caller: WatcherId, key: &Key, counts: ElementCounts) {
        self.unwatch(caller, key);
        self.watcher(caller).reports.push_back((key.clone(), counts));
        if self.watcher(caller).held.is_some() {
            self.schedule(caller, Now(0));
        }
    }

    /// Checks the keys to which the log has added elements.
    pub fn look_at_filled(&mut self, node: &mut dyn GroupNode, keys: &[Key]) {
        for key in keys {
            self.look(node, key);
            let first = self.queues.clients_of(key).next();
            let read = |command: &Command<'_>| node.store().read(command);
            // This group's clients may take each element before this check. Only a missed pop gives
            // another group its turn, so report the element to the first caller anyway.
            if let Some((position, awaited)) = first
                && !matches!(awaited, Awaited::Behind(_))
                && node.overlooks_callers(awaited.queue(key))
                && cold::without_reads(|| available(key, awaited, &read)).flatten()
                    == Some(Availability::Elements(0))
            {
                let (caller, counts) = (self.callers[position], vec![(awaited.clone(), 1)]);
                self.report(caller, key, counts);
            }
        }
    }

    /// Checks keys that may have got elements.
    fn look_at(&mut self, node: &mut dyn GroupNode, keys: &[Key]) {
        keys.iter().for_each(|key| self.look(node, key));
    }

    /// Checks all watched keys, because any may have changed.
    pub fn look_at_all(&mut self, node: &mut dyn GroupNode) {
        let keys: Vec<Key> = self.queues.by_key().keys().cloned().collect();
        self.look_at(node, &keys);
    }

    /// Does all that is due, and returns the responses.
    pub fn tick(&mut self, node: &mut dyn GroupNode) -> Vec<(Origin, Body)> {
        let (now, revision) = (node.now(), node.store().layout_revision());
        // Slots may have left, or a snapshot has replaced the store.
        if mem::replace(&mut self.revision, revision) != revision {
            self.look_at_all(node);
        }
        let mut keys: Vec<Key> = self.queues.yielded_until(now).cloned().collect();
        keys.extend(self.queues.take_idle(now));
        let counted = self.cold_counts.iter().filter(|count| count.result.is_ready());
        keys.extend(counted.map(|count| count.key.clone()));
        while let Some((_, key)) = self.rechecks.pop_front_if(|(at, _)| *at <= now) {
            if self.reservations.get(&key).is_some_and(|reserved| reserved.until <= now) {
                self.reservations.remove(&key);
            }
            keys.push(key);
        }
        self.look_at(node, &keys);
        let mut responses = Vec::new();
        while let Some(&(_, caller)) = self.agenda.first().filter(|(at, _)| *at <= now) {
            match (self.watcher(caller).held.take(), caller) {
                (None, _) => self.remove(caller),
                (Some(origin), WatcherId::Once(_)) => {
                    responses.push((origin, Body::Done(true)));
                    self.remove(caller);
                }
                (Some(origin), WatcherId::Own | WatcherId::Link(_)) => {
                    responses.push((origin, self.watcher(caller).take_reports()));
                    self.schedule(caller, now + KEPT);
                }
            }
        }
        responses
    }

    /// The time at which [`Watchers::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let times = [
            self.agenda.first().map(|it| it.0),
            self.rechecks.front().map(|it| it.0),
            self.queues.first_idle_at(),
        ];
        times.into_iter().flatten().chain(self.queues.yields().map(|(_, until)| until)).min()
    }

    /// True if no node has any want here.
    pub fn is_empty(&self) -> bool {
        self.callers.is_empty()
    }
}

impl Watcher {
    /// The response with as many reports as fit.
    fn take_reports(&mut self) -> Body {
        let (mut filled, mut elsewhere, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < WATCH_BYTES
            && let Some((key, counts)) = self.reports.pop_front()
        {
            bytes += key.len() + size_of_val(&counts[..]);
            if counts.is_empty() { elsewhere.push(key) } else { filled.push((key, counts)) }
        }
        Body::Elements { filled, elsewhere }
    }
}
