//! Eviction at `maxmemory`. All replicas must evict the same keys, so only the leader chooses
//! victims, and proposes "delete, if still this version". Applying the proposal checks each key and
//! its policy again (`store/removal/eviction.rs`), so a late, lost or repeated proposal does no
//! harm. One proposal is under way at a time.
//!
//! The evictor keeps the data some way below the limit of the fullest live member, so that writers
//! need not wait (`replica/admission/eviction.rs`).
//!
//! In the same way it keeps each database below its quota, with victims of that database alone. The
//! limits take turns, so a flooded database delays no eviction for another limit.
//!
//! The evictor has a second job: if the cluster has no eviction policy yet, it proposes the node's
//! `--maxmemory-policy`.
//!
//! **Victims.** Like Redis, the evictor takes the worst keys of a sample. Each sample is the next
//! few hash slots, in all databases that evict. Databases with the same order (LRU, LFU and so on)
//! are ranked together, and each order gives up the same share of its keys.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::groups::SLOTS;
use nodesync_base::types::{
    Database, Evictable, EvictionOrder, Index, Key, Level, Metadata, PolicyChange, Record,
    UnixTime, Version,
};
use nodesync_commands::{Command, Evict, EvictAtQuota, SetEvictionPolicy};
use nodesync_raft::replica::MemoryPressure;
use nodesync_store::{EvictingDatabase, Store};

use crate::background::sweeper::BackgroundStep;

/// The pause while writes come and memory is nearly full.
const INTERVAL: Duration = Duration::from_millis(5);

/// The pause while no writes come, or memory is far from full.
const IDLE: Duration = Duration::from_millis(50);

/// Eviction keeps a headroom below the limit: the limit divided by this number.
const HEADROOM_PART: u64 = 16;

/// The largest headroom.
const HEADROOM_MAX: u64 = 64 << 20;

/// A proposal frees at most this much more than it must, so that the next proposal can wait.
const SURPLUS_MAX: u64 = 1 << 20;

/// At most one in this many sampled keys is evicted.
const SAMPLES_PER_VICTIM: usize = 8;

/// The least number of keys in a sample, if there are as many.
const SAMPLES_MIN: usize = 256;

/// The most victims of a proposal.
const VICTIMS_MAX: usize = 4 << 10;

/// The most bytes of the victims' names in a proposal.
const NAME_BYTES_MAX: usize = 256 << 10;

/// The most records that a sample visits. Most keys may lack the expiry that the policy asks for.
const VISITED_MAX: usize = 128 << 10;

/// The limit for which keys are evicted: the quota of a database, or with `None` `maxmemory`.
type Limit = Option<Database>;

/// The state of a node's evictor.
#[derive(Debug)]
pub struct Evictor {
    /// The node's `--maxmemory-policy`.
    configured: Option<PolicyChange>,
    rng: Rng,
    /// For each limit, the slot at which its next sample begins.
    cursors: BTreeMap<Limit, u16>,
    /// The limit of the latest eviction.
    served: Limit,
    /// The applied index at the latest step.
    applied: Index,
    /// True if the latest step was a proposal.
    has_proposed: bool,
}

/// A key that may be evicted.
struct Candidate {
    /// The key with the lowest score is evicted first.
    score: (u64, u64),
    key: Key,
    version: Version,
    bytes: u64,
}

/// The candidates of some slots, by the order of their policies.
#[derive(Default)]
struct Sample {
    by_order: BTreeMap<EvictionOrder, Vec<Candidate>>,
    keys: usize,
    bytes: u64,
    /// True if the sample covers all slots.
    is_complete: bool,
}

impl Evictor {
    /// The evictor of a node. It proposes the `configured` policies if the cluster has none.
    pub fn new(configured: Option<PolicyChange>, rng: Rng) -> Evictor {
        let cursors = BTreeMap::new();
        Evictor { configured, rng, cursors, served: None, applied: 0, has_proposed: false }
    }

    /// The next step. `level` is the feature level, the newest format that all members understand.
    /// `pressure` has the limit of the data, and is `None` if this node does not lead.
    pub fn next(
        &mut self,
        level: Level,
        pressure: Option<MemoryPressure>,
        store: &Store,
    ) -> BackgroundStep {
        let is_idle = mem::replace(&mut self.applied, store.applied()) == self.applied;
        // Nothing was applied, so the proposal was refused. An immediate retry would be refused
        // too.
        if mem::take(&mut self.has_proposed) && is_idle {
            return BackgroundStep::Sleep(IDLE);
        }
        let step = match pressure {
            _ if let Some(initial) = self.initial_policy(level, store) => initial,
            Some(pressure) if store.eviction().evictable() != Evictable::Off => {
                self.evict(pressure, store, is_idle)
            }
            _ => {
                // Each replica notes the writes that wait. They have ended before it leads.
                if store.has_quotas() {
                    Database::all().for_each(|database| _ = store.quotas().take_wanted(database));
                }
                BackgroundStep::Sleep(Duration::MAX)
            }
        };
        self.has_proposed = matches!(step, BackgroundStep::Ask(_));
        step
    }

    /// The proposal of the node's flag, if the cluster has no policies yet.
    fn initial_policy(&mut self, level: Level, store: &Store) -> Option<BackgroundStep> {
        // Of several Raft groups, only the metadata group sets policies. The others copy them.
        let is_too_late = |_: &mut PolicyChange| {
            !store.policies().get().is_default()
                || store.layout().is_some_and(|layout| !layout.keeps_metadata())
        };
        self.configured.take_if(is_too_late);
        let change = self.configured.clone().filter(|_| level.rules().has_eviction)?;
        let command = Command::from(SetEvictionPolicy { change, is_initial: true });
        Some(BackgroundStep::Ask(command.to_vec().into()))
    }

    fn evict(&mut self, pressure: MemoryPressure, store: &Store, is_idle: bool) -> BackgroundStep {
        // A restored store begins at the first feature level, which counts its data differently.
        // The data may seem twice as large until the store has applied the entry that raises the
        // level.
        if !store.published.rules().has_eviction {
            return BackgroundStep::Sleep(INTERVAL);
        }
        let databases: Vec<EvictingDatabase> = store.eviction().databases().collect();
        let with_quota = databases.iter().filter(|_| store.has_quotas()).map(Some);
        let mut turns: Vec<Option<&EvictingDatabase>> = with_quota.chain([None]).collect();
        let limit_of = |turn: Option<&EvictingDatabase>| turn.map(|it| it.database);
        turns.sort_by_key(|turn| (limit_of(*turn) <= self.served, limit_of(*turn)));
        turns.into_iter().fold(BackgroundStep::Sleep(IDLE), |step, turn| {
            step.or_else(|| {
                let step = match turn {
                    Some(evicting) => self.evict_at_quota(*evicting, pressure, store, is_idle),
                    None => self.evict_at_maxmemory(&databases, pressure, store, is_idle),
                };
                if matches!(step, BackgroundStep::Ask(_)) {
                    self.served = limit_of(turn);
                }
                step
            })
        })
    }

    fn evict_at_maxmemory(
        &mut self,
        databases: &[EvictingDatabase],
        pressure: MemoryPressure,
        store: &Store,
        is_idle: bool,
    ) -> BackgroundStep {
        let headroom = headroom_below(pressure.limit);
        let mark = (pressure.limit - headroom).saturating_sub(store.groups.locks.reserved_bytes());
        let fill = Fill { data: store.data_bytes(), mark, headroom };
        let Some(wanted) = fill.wanted().filter(|_| !databases.is_empty()) else {
            return fill.sleep(is_idle);
        };
        let victims = self.sample(None, store, databases, wanted).victims(wanted);
        propose(&victims, |victims| Evict { victims, floor: pressure.drained }.into())
    }

    fn evict_at_quota(
        &mut self,
        evicting: EvictingDatabase,
        pressure: MemoryPressure,
        store: &Store,
        is_idle: bool,
    ) -> BackgroundStep {
        let (database, quotas) = (evicting.database, store.quotas());
        let Some(quota) = quotas.of(database) else { return BackgroundStep::Sleep(IDLE) };
        let headroom = headroom_below(quota.0);
        // A write that waits may be longer than the headroom.
        let fitting = quota.size_max().saturating_sub(quotas.take_wanted(database));
        let reserved = store.groups.locks.reserved_in(database);
        let mark = fitting.min(quota.0 - headroom).saturating_sub(reserved);
        let fill = Fill { data: quotas.bytes_of(database), mark, headroom };
        let Some(wanted) = fill.wanted() else { return fill.sleep(is_idle) };
        let victims = self.sample(Some(database), store, &[evicting], wanted).victims(wanted);
        let (quota, floor) = (quota.0, pressure.drained);
        propose(&victims, |victims| EvictAtQuota { database, quota, victims, floor }.into())
    }

    /// Samples enough keys to choose victims of `wanted` bytes among them.
    fn sample(
        &mut self,
        limit: Limit,
        store: &Store,
        databases: &[EvictingDatabase],
        wanted: u64,
    ) -> Sample {
        let (mut sample, mut visited) = (Sample::default(), 0);
        let (now, layout, seed) = (store.time(), store.layout(), self.rng.bits());
        let cursor = self.cursors.entry(limit).or_default();
        for _ in 0..SLOTS {
            let has_bytes = sample.bytes / SAMPLES_PER_VICTIM as u64 >= wanted;
            if has_bytes && sample.keys >= SAMPLES_MIN
                || sample.keys >= VICTIMS_MAX * SAMPLES_PER_VICTIM
                || visited >= VISITED_MAX
            {
                return sample;
            }
            let slot = *cursor;
            *cursor = (slot + 1) % SLOTS;
            if layout.as_ref().is_some_and(|layout| !layout.serves(slot)) {
                continue;
            }
            for &EvictingDatabase { database, policy, .. } in databases {
                let Some(order) = policy.order() else { continue };
                store.slots.sample(database, slot, seed, |record| {
                    visited += 1;
                    // The sweeper removes the keys that have expired.
                    if record.is_live(now) && policy.allows(record.deadline().is_some()) {
                        sample.add(order, record, score(order, record, now, seed));
                    }
                });
            }
        }
        Sample { is_complete: true, ..sample }
    }
}

/// The size of some data, and the mark below its limit to which eviction brings it.
struct Fill {
    data: u64,
    mark: u64,
    headroom: u64,
}

impl Fill {
    /// The bytes to evict, if the data is above the mark.
    fn wanted(&self) -> Option<u64> {
        (self.data > self.mark)
            .then(|| self.data - self.mark + (self.headroom / 4).min(SURPLUS_MAX))
    }

    /// The pause if nothing is to be evicted.
    fn sleep(&self, is_idle: bool) -> BackgroundStep {
        BackgroundStep::Sleep(if is_idle || self.data < self.mark / 2 { IDLE } else { INTERVAL })
    }
}

fn headroom_below(limit: u64) -> u64 {
    (limit / HEADROOM_PART).min(HEADROOM_MAX)
}

/// The proposal of the command that evicts these victims, or a short pause if there are none.
fn propose<'a>(
    victims: &'a [Candidate],
    command: impl FnOnce(Vec<(&'a [u8], Version)>) -> Command<'a>,
) -> BackgroundStep {
    if victims.is_empty() {
        return BackgroundStep::Sleep(INTERVAL);
    }
    let victims = victims.iter().map(|victim| (&victim.key[..], victim.version)).collect();
    BackgroundStep::Ask(command(victims).to_vec().into())
}

/// The rank of a record in an eviction order. The lowest goes first.
fn score(order: EvictionOrder, record: &Record, now: UnixTime, seed: u64) -> (u64, u64) {
    match order {
        EvictionOrder::Lru => (record.last_access().0, record.version().0),
        EvictionOrder::Lfu => (record.frequency(now).into(), record.last_access().0),
        EvictionOrder::Lrm => (record.version().0, 0),
        EvictionOrder::Ttl => (record.deadline().map_or(u64::MAX, |expiry| expiry.0), 0),
        // Hash the key instead of drawing a number: a slot yields its records in an order that no
        // seed decides, and runs must be repeatable.
        EvictionOrder::Random => {
            let mix = |hash: u64, byte: &u8| Rng::new(hash ^ u64::from(*byte)).bits();
            (record.key().iter().fold(seed, mix), 0)
        }
    }
}

impl Sample {
    fn add(&mut self, order: EvictionOrder, record: &Record, score: (u64, u64)) {
        let bytes = (record.key().len() + record.value_weight()) as u64 + Record::OVERHEAD_BYTES;
        let (key, version) = (record.share_key(), record.version());
        self.by_order.entry(order).or_default().push(Candidate { score, key, version, bytes });
        self.keys += 1;
        self.bytes += bytes;
    }

    /// The worst candidates, until they take `wanted` bytes or a proposal is full.
    fn victims(self, wanted: u64) -> Vec<Candidate> {
        // Take only the worst share of a partial sample. Beyond it, other slots have better
        // victims.
        let share = if self.is_complete { 1 } else { SAMPLES_PER_VICTIM };
        let mut ranked = Vec::new();
        for mut candidates in self.by_order.into_values() {
            candidates.sort_unstable_by(|a, b| {
                a.score.cmp(&b.score).then_with(|| a.key[..].cmp(&b.key[..]))
            });
            // Scores of different orders cannot be compared, but percentiles can.
            let count = candidates.len() as u64;
            let percentile = |rank: u64| ((2 * rank + 1) << 32) / count;
            ranked.extend((0..).map(percentile).zip(candidates));
        }
        ranked.sort_by_key(|(percentile, _)| *percentile);
        let (mut freed, mut name_bytes) = (0, 0);
        let is_needed = |victim: &Candidate| {
            let is_needed = freed < wanted && name_bytes < NAME_BYTES_MAX;
            freed += victim.bytes;
            name_bytes += victim.key.len();
            is_needed
        };
        let worst = ranked.into_iter().take(self.keys.div_ceil(share).min(VICTIMS_MAX));
        worst.map(|(_, victim)| victim).take_while(is_needed).collect()
    }
}

#[cfg(test)]
mod tests;
