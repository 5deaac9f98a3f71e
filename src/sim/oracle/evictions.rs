//! Eviction takes only the keys that it may, and they stay away.

use std::collections::BTreeMap;

use nodesync_base::types::{Database, Entry, Index, Key, Lifetime, Outcome, Payload, Version};
use nodesync_commands::{Command, Event, Ttl};
use nodesync_store::Store;

use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;

/// The databases that may evict.
pub const CACHES: [Database; 2] = [Database(9), Database(10)];

type Victims<'a> = Vec<(&'a [u8], Version)>;

/// The writes to the keys of caches.
///
/// Invariant: the versions of a key rise with the index, also across its evictions.
#[derive(Debug, Default)]
pub struct CacheHistory {
    /// For each key of a cache: the version of each write, by its index.
    cached: BTreeMap<Key, BTreeMap<Index, Version>>,
}

impl CacheHistory {
    /// Checks the changes of the entry that a node has applied.
    pub fn check_evictions(
        &mut self,
        node: &SimNode,
        entry: &Entry,
        allowed: &[Key],
        coverage: &mut Coverage,
    ) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let store = process.writer.store();
        let index = entry.index;
        let mut broken = None;
        for change in process.writer.changes() {
            let key = &change.key;
            let how = || format!("{node}: {:?} at {index}", change.key);
            if change.event == Event::Evicted {
                let at_quota = eviction_in(entry).and_then(|(database, _)| database);
                coverage.exercise(at_quota.map_or(Feature::Eviction, |_| Feature::Quotas));
                if at_quota.is_some_and(|database| database != Database::of(key)) {
                    broken = Some(("a database at its quota evicts only its own keys", how()));
                } else if !allowed.contains(key) {
                    broken = Some(("only an unchanged key of a cache is evicted", how()));
                }
            } else if change.value.is_some() && CACHES.contains(&Database::of(key)) {
                // Versions of a key that has a value only rise, also across its evictions.
                let writes = self.cached.entry(key.clone()).or_default();
                let version = store.version(key);
                if writes.range(..index).next_back().is_some_and(|(_, last)| *last > version) {
                    broken = Some(("no older write brings an evicted key back", how()));
                }
                writes.insert(index, version);
            }
        }
        broken.map_or(Ok(()), Err)
    }
}

/// The victims that an entry names, after the database if they are evicted at its quota.
fn eviction_in(entry: &Entry) -> Option<(Option<Database>, Victims<'_>)> {
    let Payload::Batch { proposal, .. } = &entry.payload else { return None };
    match Command::decode_all(&proposal.commands).next()?.ok()? {
        Command::Evict(evict) => Some((None, evict.victims)),
        Command::EvictAtQuota(evict) => Some((Some(evict.database), evict.victims)),
        _ => None,
    }
}

/// The keys that an entry may evict at a node: those that it names, that were not written
/// since, that are not locked, and that their policies allow.
pub fn allowed_victims(store: &Store, entry: &Entry) -> Vec<Key> {
    let Some((_, victims)) = eviction_in(entry) else { return Vec::new() };
    let is_allowed = |key: &[u8]| {
        let database = Database::of(key);
        let times = store.read(&Command::Ttl(Ttl { key }));
        let has_expiry = matches!(times, Outcome::Lifetime(Lifetime { deadline: Some(_), .. }));
        let policy = store.policies().of(database).name();
        CACHES.contains(&database)
            && !store.groups.locks.is_locked(key)
            && (policy.starts_with("allkeys-") || policy.starts_with("volatile-") && has_expiry)
    };
    let unchanged = victims.iter().filter(|(key, version)| store.version(key) == *version);
    unchanged.filter(|(key, _)| is_allowed(key)).map(|(key, _)| Key::from(*key)).collect()
}
