//! Client-side caching (CLIENT TRACKING): a client that caches a key must be told when the key
//! changes. This table knows which client caches which key.
//!
//! A client is registered for a key before it reads the key. When the key changes, the client gets
//! an invalidation message and is unregistered, until it reads the key again. A client in broadcast
//! mode is registered for prefixes instead, and stays registered.
//!
//! **NOLOOP.** A client may want no messages about its own changes. Before each *run* (consecutive
//! commands that are submitted together), it names the keys that it will write, and the run gets a
//! log entry of its own. The table notes which entries change those keys, until the client learns
//! which entry was its own. The replies cannot show what a run has changed: LINSERT returns -1
//! without a change, and SUNIONSTORE changes only one of its keys. In doubt the client gets the
//! message: an extra message does no harm, a missing one does.

use std::collections::BTreeMap;
use std::mem;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use nodesync_base::allocations::drop_and_check;
use nodesync_base::types::patterns::for_each_prefix;
use nodesync_base::types::{CompactMap, Database, Index, Key, Value, tree_bytes};
use nodesync_commands::Event;
use nodesync_protocol::{RunKeys, Tracking};
use nodesync_store::Change;

/// The memory of a tracked key besides its name, and of each client registered for it.
const KEY_BYTES: usize = tree_bytes::<(Key, Vec<u64>)>(1) + 32;
const ITEM_BYTES: usize = size_of::<u64>();

/// The tracked keys may take this much more memory than is counted: the first nodes of the trees
/// are nearly empty.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;

/// Disconnected clients stay registered for a key. They are removed once the key's list exceeds the
/// number of tracking clients by this much.
const LEFT_MAX: usize = 16;

/// A client has at most this many writes in flight. So among more changes of a key, at least one is
/// another client's.
const CHANGES_MAX: usize = 256;

/// The tracked keys of a node's clients. `L` is a handle by which a client gets messages.
#[derive(Debug)]
pub struct TrackedKeys<L> {
    clients: BTreeMap<u64, TrackingClient<L>>,
    /// For each key, the clients that may cache it, in ascending order.
    keys: BTreeMap<Key, Vec<u64>>,
    prefixes: BTreeMap<Arc<[u8]>, CompactMap<u64, ()>>,
    /// The memory of `prefixes`, and of their entries in the clients' options.
    prefix_bytes: usize,
    /// The number of clients of all keys together.
    items: usize,
    /// The length of all keys together.
    key_bytes: usize,
    /// The last key that was evicted from the full table.
    evicted: Option<Key>,
}

/// The keys that a client must remove from its cache. `None` means all keys.
pub type InvalidatedKeys = Option<Vec<Key>>;

/// The keys to invalidate after an entry with these changes. `hidden` are the keys of eventual
/// writes (acknowledged before they are in the log) that the entry has overruled.
pub fn stale_after(changes: &[Change], hidden: &[Key]) -> InvalidatedKeys {
    // When a hash slot moves to another Raft group, this node hears of no later change of its keys.
    // So invalidate everything.
    let ends_all = |change: &Change| change.event.clears() || change.event == Event::SlotsOut;
    let of_keys = changes.iter().filter(|change| !change.event.hands_over());
    let keys = of_keys.map(|change| &change.key).chain(hidden).cloned();
    (!changes.iter().any(ends_all)).then(|| keys.collect())
}

/// A client that tracks keys.
#[derive(Debug)]
struct TrackingClient<L> {
    /// The client's options, each with the handle of its receiver. All but the last are former
    /// options, which hold only for unanswered requests.
    options: Vec<(L, Tracking)>,
    /// The keys that the client is writing, and what has changed each of them meanwhile.
    writes: BTreeMap<Key, OwnWrite>,
}

/// The source of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeSource {
    /// The log entry with this index.
    Entry(Index),
    /// An eventual write, or any other change that bypasses the log.
    Other,
}

/// A key that runs of a client with NOLOOP are writing.
#[derive(Debug, Default)]
struct OwnWrite {
    /// The number of the last such run.
    last_run: u64,
    /// The changes that may be the client's own.
    changes: Vec<ChangeSource>,
    /// True if the client may read the key after its write, and so cache it again.
    is_read: bool,
}

/// The sizes of the table, for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingCounts {
    /// The number of clients that track keys.
    pub clients: usize,
    /// The number of distinct keys.
    pub keys: usize,
    /// The number of registered clients, summed over all keys.
    pub items: usize,
    /// The number of distinct prefixes.
    pub prefixes: usize,
    /// The memory of the table, approximately.
    pub bytes: usize,
}

/// The bounds on the tracked keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrackingLimits {
    /// The most distinct keys.
    pub keys_max: usize,
    /// The most memory.
    pub bytes_max: usize,
}

impl<L: Clone> TrackingClient<L> {
    fn prefixes(&self) -> impl Iterator<Item = &Value> {
        self.options.iter().filter_map(|(_, tracking)| tracking.prefixes.as_ref()).flatten()
    }

    /// Adds the handle of each distinct receiver among the options that a message `concerns`.
    fn add_receivers(&self, receivers: &mut Vec<L>, concerns: &dyn Fn(&Tracking) -> bool) {
        for (at, (receiver, own)) in self.options.iter().enumerate() {
            let mut earlier = self.options[..at].iter();
            if concerns(own)
                && !earlier.any(|(_, other)| other.redirect == own.redirect && concerns(other))
            {
                receivers.push(receiver.clone());
            }
        }
    }

    /// Notes a change that may be the client's own. False if the client must hear of it now.
    fn may_write(&mut self, key: &Key, source: ChangeSource) -> bool {
        let Some(OwnWrite { changes, .. }) = self.writes.get_mut(key) else { return false };
        if changes.len() >= CHANGES_MAX {
            return false;
        }
        if source == ChangeSource::Other || changes.last() != Some(&source) {
            changes.push(source);
        }
        true
    }
}

impl<L> Default for TrackedKeys<L> {
    fn default() -> TrackedKeys<L> {
        let (clients, keys, prefixes) = Default::default();
        TrackedKeys {
            clients,
            keys,
            prefixes,
            prefix_bytes: 0,
            items: 0,
            key_bytes: 0,
            evicted: None,
        }
    }
}

impl<L: Clone> TrackedKeys<L> {
    /// Replaces the tracking options of a client. `None` removes the client. With the last client
    /// all keys go too, because no thread reports changes to an unused table. `receiver` leads to
    /// the client, or to the client that it redirects its messages to.
    pub fn change(&mut self, id: u64, receiver: L, tracking: Option<Tracking>) {
        let mut client = self.take_client(id);
        client.options.pop();
        match tracking {
            Some(tracking) => client.options.push((receiver, tracking)),
            None => client.options.clear(),
        }
        self.put_client(id, client);
    }

    /// Gives a client new options. Its former options hold too, until [`TrackedKeys::end_former`].
    pub fn overlap(&mut self, id: u64, receiver: L, tracking: Tracking) {
        let mut client = self.take_client(id);
        client.options.push((receiver, tracking));
        self.put_client(id, client);
    }

    /// Ends the oldest of the options that a client has replaced.
    pub fn end_former(&mut self, id: u64) {
        let mut client = self.take_client(id);
        if client.options.len() > 1 {
            client.options.remove(0);
        }
        self.put_client(id, client);
    }

    /// Removes a client and its prefixes. An unknown client is returned without options.
    fn take_client(&mut self, id: u64) -> TrackingClient<L> {
        let unknown = TrackingClient { options: Vec::new(), writes: BTreeMap::new() };
        let client = self.clients.remove(&id).unwrap_or(unknown);
        for prefix in client.prefixes() {
            self.prefix_bytes -= tree_bytes::<Value>(1);
            let Some(ids) = self.prefixes.get_mut(&**prefix) else { continue };
            self.prefix_bytes -= ids.own_bytes();
            ids.remove(&id);
            self.prefix_bytes += ids.own_bytes();
            if ids.is_empty() {
                self.prefixes.remove(&**prefix);
                self.prefix_bytes -= distinct_prefix_bytes(prefix);
            }
        }
        client
    }

    fn put_client(&mut self, id: u64, client: TrackingClient<L>) {
        for prefix in client.prefixes() {
            let ids = self.prefixes.entry(Arc::from(&**prefix)).or_insert_with(|| {
                self.prefix_bytes += distinct_prefix_bytes(prefix);
                CompactMap::default()
            });
            self.prefix_bytes -= ids.own_bytes();
            ids.insert(id, ());
            self.prefix_bytes += ids.own_bytes() + tree_bytes::<Value>(1);
        }
        if !client.options.is_empty() {
            self.clients.insert(id, client);
        }
        if self.clients.is_empty() {
            self.forget_all();
        }
    }

    fn forget_all(&mut self) {
        let bytes = self.bytes();
        drop_and_check(mem::take(&mut self.keys), bytes, UNCOUNTED_BYTES_MAX, "the tracked keys");
        (self.items, self.key_bytes) = (0, 0);
    }

    /// The memory of all prefixes. The names in the options are counted by the connections.
    pub fn prefix_bytes(&self) -> usize {
        self.prefix_bytes
    }

    /// The memory that a client's prefixes would take if no other client shared them.
    pub fn prefix_bytes_of(&self, id: u64) -> usize {
        let prefixes = self.clients.get(&id).into_iter().flat_map(TrackingClient::prefixes);
        prefixes
            .map(|prefix| distinct_prefix_bytes(prefix) + ITEM_BYTES + tree_bytes::<Value>(1))
            .sum()
    }

    /// The tracking options of a client.
    pub fn tracking(&self, id: u64) -> Option<&Tracking> {
        self.clients.get(&id)?.options.last().map(|(_, tracking)| tracking)
    }

    /// True if no client tracks keys.
    pub fn is_unused(&self) -> bool {
        self.clients.is_empty()
    }

    /// The numbers for INFO.
    pub fn counts(&self) -> TrackingCounts {
        TrackingCounts {
            clients: self.clients.len(),
            keys: self.keys.len(),
            items: self.items,
            prefixes: self.prefixes.len(),
            bytes: self.bytes(),
        }
    }

    /// The memory of the tracked keys.
    pub fn bytes(&self) -> usize {
        self.key_bytes + self.keys.len() * KEY_BYTES + self.items * ITEM_BYTES
    }

    /// Registers a client for the keys of a run that it is about to execute.
    pub fn note(&mut self, id: u64, run: &RunKeys) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        for key in &run.written {
            let write = client.writes.entry(key.clone()).or_default();
            write.last_run = write.last_run.max(run.number);
        }
        for key in &run.read {
            if let Some(write) = client.writes.get_mut(key) {
                write.is_read = true;
            }
        }
        for key in &run.read {
            let Some(ids) = self.keys.get_mut(key) else {
                self.keys.insert(key.clone(), vec![id]);
                (self.items, self.key_bytes) = (self.items + 1, self.key_bytes + key.len());
                continue;
            };
            let Err(place) = ids.binary_search(&id) else { continue };
            // Grow by an eighth: doubling would leave up to half of the list unused and uncounted.
            if ids.len() == ids.capacity() {
                ids.reserve_exact(1 + ids.len() / 8);
            }
            ids.insert(place, id);
            self.items += 1;
            // Drop disconnected clients. Otherwise a key that never changes would collect every
            // client that has ever read it.
            if ids.len() > self.clients.len() + LEFT_MAX {
                let before = ids.len();
                ids.retain(|id| self.clients.contains_key(id));
                ids.shrink_to_fit();
                self.items -= before - ids.len();
            }
        }
    }

    /// Reports changed keys by their stored names, which include the database. Calls `tell` for
    /// each message, with the handles of all its receivers.
    pub fn changed(
        &mut self,
        keys: &[Key],
        source: ChangeSource,
        mut tell: impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        // As in Redis, a key is tracked by its name in all databases.
        let keys: Vec<Key> = keys.iter().cloned().map(Database::client_key).collect();
        for key in &keys {
            self.forget(key, Some(source), &mut tell);
        }
        if !self.prefixes.is_empty() {
            self.broadcast(&keys, source, tell);
        }
    }

    /// Reports changes in another Raft group. They concern only the clients in broadcast mode: the
    /// others have got their invalidations with their replies.
    pub fn changed_elsewhere(
        &mut self,
        stale: InvalidatedKeys,
        mut tell: impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        if let Some(keys) = stale {
            let keys: Vec<Key> = keys.into_iter().map(Database::client_key).collect();
            return self.broadcast(&keys, ChangeSource::Other, tell);
        }
        let mut receivers = Vec::new();
        for client in self.clients.values() {
            client.add_receivers(&mut receivers, &|tracking| tracking.prefixes.is_some());
        }
        if !receivers.is_empty() {
            tell(None, receivers);
        }
    }

    /// Tells the clients that may cache a key to drop it, and removes the key. `change` is `None`
    /// if the key is only evicted from the full table.
    fn forget(
        &mut self,
        key: &Key,
        change: Option<ChangeSource>,
        tell: &mut impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        // The name of a changed key may keep its whole record alive, so continue with the table's
        // own copy.
        let Some((ref key, ids)) = self.keys.remove_entry(key) else { return };
        self.items -= ids.len();
        self.key_bytes -= key.len();
        let (mut receivers, mut kept) = (Vec::new(), Vec::new());
        let tracks_reads = |tracking: &Tracking| tracking.prefixes.is_none();
        for id in ids {
            // The client may have left, or may have changed to broadcast mode.
            let client = self.clients.get_mut(&id);
            let Some(client) = client
                .filter(|client| client.options.iter().any(|(_, tracking)| tracks_reads(tracking)))
            else {
                continue;
            };
            if change.is_none_or(|source| !client.may_write(key, source)) {
                client.add_receivers(&mut receivers, &tracks_reads);
            } else if client.writes[key].is_read {
                kept.push(id);
            }
        }
        if !kept.is_empty() {
            (self.items, self.key_bytes) = (self.items + kept.len(), self.key_bytes + key.len());
            kept.shrink_to_fit();
            self.keys.insert(key.clone(), kept);
        }
        if !receivers.is_empty() {
            tell(Some(vec![key.clone()]), receivers);
        }
    }

    /// Sends one message for each matching prefix, with all its changed keys.
    fn broadcast(
        &mut self,
        keys: &[Key],
        source: ChangeSource,
        mut tell: impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        let mut changed: BTreeMap<Arc<[u8]>, Vec<Key>> = BTreeMap::new();
        for key in keys {
            let _ = for_each_prefix(&self.prefixes, key, |prefix, _| {
                changed.entry(Arc::clone(prefix)).or_default().push(key.clone());
                ControlFlow::<()>::Continue(())
            });
        }
        for (prefix, keys) in changed {
            let mut receivers = Vec::new();
            let has_prefix = |tracking: &Tracking| {
                tracking.prefixes.as_ref().is_some_and(|own| own.contains(&*prefix))
            };
            for id in self.prefixes.get(&prefix).into_iter().flat_map(CompactMap::keys) {
                let Some(client) = self.clients.get_mut(id) else { continue };
                if client.writes.is_empty() {
                    client.add_receivers(&mut receivers, &has_prefix);
                    continue;
                }
                let others = keys.iter().filter(|key| !client.may_write(key, source)).cloned();
                let others = distinct(others.collect());
                if !others.is_empty() {
                    let mut own = Vec::new();
                    client.add_receivers(&mut own, &has_prefix);
                    tell(Some(others), own);
                }
            }
            if !receivers.is_empty() {
                tell(Some(distinct(keys)), receivers);
            }
        }
    }

    /// Reports that all keys may have changed.
    pub fn all_changed(&mut self, mut tell: impl FnMut(InvalidatedKeys, Vec<L>)) {
        self.forget_all();
        let mut receivers = Vec::new();
        self.clients.values().for_each(|client| client.add_receivers(&mut receivers, &|_| true));
        if !receivers.is_empty() {
            tell(None, receivers);
        }
    }

    /// Ends the writes of a client's oldest run, and invalidates the keys that others have changed
    /// meanwhile. `own` are the sources that hold only this client's changes.
    pub fn end_writes(
        &mut self,
        id: u64,
        run: u64,
        own: &[ChangeSource],
        mut tell: impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let is_later = |change: &ChangeSource| match (change, own.last()) {
            (ChangeSource::Entry(index), Some(ChangeSource::Entry(last))) => index > last,
            _ => false,
        };
        let mut told = Vec::new();
        client.writes.retain(|key, OwnWrite { last_run, changes, .. }| {
            for source in own {
                if let Some(at) = changes.iter().position(|change| change == source) {
                    changes.remove(at);
                }
            }
            // A later entry may be that of the client's later run, so it is judged when that run
            // ends.
            let (count, has_later_run) = (changes.len(), *last_run > run);
            changes.retain(|change| has_later_run && is_later(change));
            if changes.len() < count {
                told.push(key.clone());
            }
            has_later_run
        });
        if !told.is_empty() {
            let mut receivers = Vec::new();
            client.add_receivers(&mut receivers, &|_| true);
            tell(Some(told), receivers);
        }
    }

    /// Removes keys until the table is within its limits. Their clients are told to drop them.
    pub fn evict_excess(
        &mut self,
        limits: TrackingLimits,
        mut tell: impl FnMut(InvalidatedKeys, Vec<L>),
    ) {
        while self.keys.len() > limits.keys_max || self.bytes() > limits.bytes_max {
            // Continue after the last evicted key, so that all keys take turns.
            let after = self.evicted.take().map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.keys.range((after, Bound::Unbounded)).next();
            let Some((key, _)) = next.or_else(|| self.keys.first_key_value()) else { return };
            let key = key.clone();
            self.forget(&key, None, &mut tell);
            self.evicted = Some(key);
        }
    }
}

/// The memory of a prefix without its clients.
fn distinct_prefix_bytes(prefix: &[u8]) -> usize {
    tree_bytes::<(Arc<[u8]>, CompactMap<u64, ()>)>(1) + 2 * size_of::<usize>() + prefix.len()
}

/// The keys in order, without duplicates.
fn distinct(mut keys: Vec<Key>) -> Vec<Key> {
    keys.sort_unstable();
    keys.dedup();
    keys
}

#[cfg(test)]
mod tests;
