//! The promises of eviction: it takes only the keys that it may, they stay away, and a full cache
//! takes writes.

use nodesync_base::types::{Database, Entry, Key, Lifetime, Outcome, Payload};
use nodesync_commands::{Command, Event, Ttl};

use super::ending::RECOVERY_MAX;
use crate::clients::cache::CACHES;
use crate::clients::memory::logical_memory;
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::world::World;

/// The memory that the cache gets beside all other data in the end, in bytes.
const CACHE_BYTES: u64 = 60_000;

/// The length of the values that fill it.
const VALUE_LEN: u64 = 3_000;

impl World {
    /// The keys that an entry may evict at a node: those that it names, that were not written
    /// since, that are not locked, and that their policies allow.
    pub fn allowed_victims(&self, node: usize, entry: &Entry) -> Vec<Key> {
        let (Payload::Batch { proposal, .. }, Some(process)) =
            (&entry.payload, &self.nodes[node].process)
        else {
            return Vec::new();
        };
        let Some(Ok(Command::Evict(evict))) = Command::decode_all(&proposal.commands).next() else {
            return Vec::new();
        };
        let store = process.writer.store();
        let is_allowed = |key: &[u8]| {
            let (database, times) = (Database::of(key), store.read(&Command::Ttl(Ttl { key })));
            let has_expiry = matches!(times, Outcome::Lifetime(Lifetime { deadline: Some(_), .. }));
            let policy = store.policies().of(database).name();
            CACHES.contains(&database)
                && !store.is_locked(key)
                && (policy.starts_with("allkeys-") || policy.starts_with("volatile-") && has_expiry)
        };
        let unchanged =
            evict.victims.iter().filter(|(key, version)| store.version(key) == *version);
        unchanged.filter(|(key, _)| is_allowed(key)).map(|(key, _)| Key::from(*key)).collect()
    }

    /// Checks the changes of the entry that a node has applied.
    pub fn check_evictions(&mut self, node: usize, entry: &Entry, allowed: &[Key]) {
        let Some(process) = &self.nodes[node].process else { return };
        let (store, index) = (process.writer.store(), entry.index);
        let mut broken = None;
        for change in process.writer.changes() {
            let (key, how) = (&change.key, || format!("#{node}: {:?} at {index}", change.key));
            if change.event == Event::Evicted {
                self.coverage.exercise(Feature::Eviction);
                if !allowed.contains(key) {
                    broken = Some(("only an unchanged key of a cache is evicted", how()));
                }
            } else if change.value.is_some() && CACHES.contains(&Database::of(key)) {
                // Versions of a key that has a value only rise, also across its evictions.
                let (writes, version) =
                    (self.oracle.cached.entry(key.clone()).or_default(), store.version(key));
                if writes.range(..index).next_back().is_some_and(|(_, last)| *last > version) {
                    broken = Some(("no older write brings an evicted key back", how()));
                }
                writes.insert(index, version);
            }
        }
        if let Some((invariant, how)) = broken {
            self.fail(invariant, how);
        }
    }

    /// In calm, a client writes more into a cache than its cluster has memory for, without OOM.
    pub fn fill_cache(&mut self) {
        let Some(process) =
            self.nodes[0].process.as_ref().filter(|_| self.plan.has(Feature::Eviction))
        else {
            return;
        };
        let bound = logical_memory(&process.writer.store()) + CACHE_BYTES;
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let (client, cache) = (self.add_reader(node), CACHES[0]);
        let policy = format!("CONFIG SET maxmemory-policy {cache}:allkeys-lru");
        // The cluster may be below the feature level, or the result may be lost.
        if self.call(client, &policy).is_err() {
            return;
        }
        self.call(client, &format!("SELECT {cache}")).ok();
        self.plan.calm_memory_max = bound;
        for number in 0..bound * 3 / 2 / VALUE_LEN {
            match self.call(client, &format!("SETRANGE filling-{number} {VALUE_LEN} x")) {
                Err(text) if text.starts_with("OOM") => {
                    self.fail("a full cache takes writes", format!("#{node}: write {number}"));
                }
                reply => self.coverage.cache_fills += u64::from(reply.is_ok()),
            }
        }
        self.outrun_eviction(client, node, bound / VALUE_LEN);
        // Among faults the caches are seldom so large that the rest of a burst fits later.
        if self.plan.has(Feature::Bursts) && self.bursts.open.is_none() {
            self.send_burst(node, "", CACHE_BYTES / 12);
            self.wait("fresh requests end", RECOVERY_MAX, |world| world.bursts.open.is_none());
        }
        self.plan.calm_memory_max = 0;
    }

    /// One pipeline adds `count` values to the full cache, far beyond the hard limit of its entry.
    fn outrun_eviction(&mut self, client: usize, node: usize, count: u64) {
        let members = self.nodes[node].process.as_ref().and_then(|it| it.writer.members());
        if members.is_none_or(|members| !members.level().rules().retries_after_eviction) {
            return;
        }
        // If the SET overtook the command before it, that command would report this length.
        let longer = "x".repeat(VALUE_LEN as usize + 2);
        let write = |number| format!("SETRANGE burst-{number} {VALUE_LEN} x");
        let mut lines: Vec<_> = (1..=count).map(write).collect();
        lines.push(format!("SET burst-{count} {longer}"));
        for reply in self.pipeline(client, &lines) {
            match reply {
                Err(text) if text.starts_with("OOM") => {
                    self.fail("a full cache takes writes", format!("#{node}: a pipeline"));
                }
                Ok(Seen::Integer(len)) if len != VALUE_LEN as i64 + 1 => {
                    self.fail("a pipeline keeps its order", format!("#{node}: {len} bytes"));
                }
                _ => {}
            }
        }
    }
}
