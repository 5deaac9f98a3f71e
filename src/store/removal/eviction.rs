//! Eviction in the store: the records from which the leader chooses
//! (`service/background/evictor.rs`), and the removal of its victims on every replica.
//!
//! An evicted key leaves a tombstone with its version, as an expired key does, so that no older
//! eventual write brings it back. Each eviction also raises the floor of the databases that evict,
//! and forgets their tombstones up to it, so that these leave the budget of tombstones to the other
//! databases. The floor also refuses an absent member's old eventual write to any other missing key
//! of such a database, as if the key had been evicted at once. An eviction at a quota does all this
//! in its own database only.

use nodesync_base::types::{
    Database, Evictable, EvictionPolicy, Outcome, Quota, Record, SharedPolicies, Version,
};
use nodesync_commands::{Event, Evict, EvictAtQuota, Keyspace};

use crate::accounting::published::Published;
use crate::apply::keyspace::BatchKeyspace;
use crate::following::Following;
use crate::records::slot::slot_number;
use crate::records::slots::Slots;

/// The most tombstones that one eviction forgets. Frozen for feature level 8.
const PURGED_MAX: usize = 16 << 10;

/// A database that evicts.
#[derive(Clone, Copy, Debug)]
pub struct EvictingDatabase {
    /// Its number.
    pub database: Database,
    /// Its policy.
    pub policy: EvictionPolicy,
    /// The number of keys that the policy allows to evict.
    pub keys: u64,
}

/// The keys that the policies of their databases allow to evict.
#[derive(Clone, Copy)]
pub struct Eviction<'a> {
    slots: &'a Slots,
    published: &'a Published,
    policies: &'a SharedPolicies,
    following: &'a Following,
}

impl<'a> Eviction<'a> {
    #[inline]
    pub(crate) fn new(
        slots: &'a Slots,
        published: &'a Published,
        policies: &'a SharedPolicies,
        following: &'a Following,
    ) -> Eviction<'a> {
        Eviction { slots, published, policies, following }
    }

    /// The databases in which eviction can free memory.
    pub fn databases(self) -> impl Iterator<Item = EvictingDatabase> {
        self.slots.databases().filter_map(move |database| {
            let policy = Some(self.policies.of(database)).filter(|policy| policy.evicts())?;
            let keys = self.published.stats_of(database).evictable_by(policy);
            (keys > 0).then_some(EvictingDatabase { database, policy, keys })
        })
    }

    /// About the memory of the keys that their policies allow to evict.
    pub fn evictable_bytes(&self) -> u64 {
        let bytes = |evicting: EvictingDatabase| {
            let stats = self.published.stats_of(evicting.database);
            stats.memory() / stats.keys.max(1) * evicting.keys
        };
        self.databases().map(bytes).sum()
    }

    /// Whether eviction can free memory.
    #[inline]
    pub fn evictable(&self) -> Evictable {
        // Only the source of REPLICAOF evicts, or its next write might miss a key.
        if !self.policies.any_evicts() || self.following.refuses_writes() {
            Evictable::Off
        } else if self.databases().next().is_none() {
            Evictable::NoKeys
        } else {
            Evictable::Keys
        }
    }
}

impl BatchKeyspace<'_> {
    /// Evicts keys at `maxmemory`.
    pub(crate) fn evict(&mut self, evict: &Evict<'_>) -> Outcome {
        self.evict_among(|_| true, &evict.victims, evict.floor)
    }

    /// Evicts keys of one database, unless its quota has changed since the leader chose them.
    pub(crate) fn evict_at_quota(&mut self, evict: &EvictAtQuota<'_>) -> Outcome {
        if self.store.metadata.quotas.of(evict.database) != Some(Quota(evict.quota)) {
            return Outcome::Integer(0);
        }
        self.evict_among(|database| database == evict.database, &evict.victims, evict.floor)
    }

    /// Evicts the victims that are still as the leader has found them, and forgets tombstones. It
    /// changes only the databases that `is_meant` accepts.
    fn evict_among(
        &mut self,
        is_meant: impl Fn(Database) -> bool,
        victims: &[(&[u8], Version)],
        floor: Version,
    ) -> Outcome {
        // No leader puts it into a transaction, whose tombstones are in no slot yet.
        if self.stage.is_some() {
            return Outcome::Nil;
        }
        let mut evicted = 0;
        for &(key, version) in victims {
            // The destination of a frozen slot may have its records already.
            let is_served = self.layout.as_ref().is_none_or(|it| it.serves(slot_number(key)));
            // The key may have been written, or its policy changed, since the leader chose it.
            let policy = self.store.metadata.policies.of(Database::of(key));
            let is_victim =
                |it: Record| it.version() == version && policy.allows(it.deadline().is_some());
            if is_served
                && is_meant(Database::of(key))
                && !self.store.groups.locks.is_locked(key)
                && self.live(key).is_some_and(is_victim)
            {
                self.put(Event::Evicted, Record::new(version, key, None));
                evicted += 1;
            }
        }
        self.store.counters.count_evicted(evicted);
        // Later strong writes must stay above the floor.
        let floor = floor.min(self.accounting.version);
        self.purge_evicting(is_meant, self.store.groups.locks.floor_up_to(floor));
        Outcome::Integer(evicted.cast_signed())
    }

    /// Raises the floor of each database that evicts, and forgets its oldest tombstones.
    fn purge_evicting(&mut self, is_meant: impl Fn(Database) -> bool, floor: Version) {
        let policies = &self.store.metadata.policies;
        let evicts = |database: &Database| is_meant(*database) && policies.of(*database).evicts();
        let databases: Vec<Database> = self.accounting.databases().filter(evicts).collect();
        let mut left = PURGED_MAX;
        for database in databases {
            // A database without such tombstones keeps its floor, and so takes all late writes.
            if self.accounting.tombstones.up_to(database, floor).next().is_none() {
                continue;
            }
            self.accounting.raise_floor_of(database, floor);
            self.store.published.set_floors(self.accounting);
            let keeps_history = self.level.rules().has_deletion_history;
            left -= self.store.purger(self.throttle).forget_tombstones(
                self.accounting,
                database,
                floor,
                left,
                keeps_history,
            );
        }
    }
}
