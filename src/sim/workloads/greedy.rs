//! The greedy client keeps proposing short commands that add long values. So the cluster is full
//! much of the time, and the other clients meet OOM before the log and where writes are applied.
//!
//! With eviction it fills two caches with strong and eventual writes, and changes their policies.
//! With quotas it also changes those, and writes to both caches at once.
//! With value files it edits, copies and renames collections of several pages, so that snapshots
//! share blocks and collect their garbage. Around an upgrade it keeps values that the next feature
//! level counts lower.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::libraries::LibraryEffects;
use nodesync_base::types::{
    Database, Entry, EvictionPolicy, Expiry, Level, Metadata, Payload, UnixTime, Version, Write,
};
use nodesync_commands::{
    Command, Del, Exec, Get, Move, Scripted, Set, SetEvictionPolicy, SetQuotas, SetRange, When,
};
use nodesync_service::{ReplyTo, Request};
use nodesync_store::Store;
use nodesync_store::testing::large_values::{
    PLAIN_TYPES, edit, edit_long_members, edit_suggestions,
};
use nodesync_store::testing::replay::with_parsed;

use super::cluster::Cluster;
use super::heavy_transactions::heavy_transaction;
use crate::features::Feature;
use crate::journal::Checked;
use crate::oracle::evictions::CACHES;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::node::SimNode;
use crate::state::{LoopInbox, TAGS};

/// The length of the greedy client's values.
const VALUE_LEN: u32 = 4_000;

/// The keys of these values.
const KEYS: u64 = 24;

/// With several groups, the greedy clients of one group have at most this many open requests.
const UNANSWERED_MAX: usize = 8;

/// A command that does not amplify adds at most this many bytes for each of its own here.
const PLAIN_GROWTH: u64 = 16;

/// The keys of each cache. Together their values take twice the lowest bound.
const CACHE_KEYS: u64 = 24;

/// The greatest length of a strong write's value, and of an eventual one's.
const VALUE_LENS: [u64; 2] = [3_500, 600];

/// The least and the greatest quota of a cache.
const QUOTAS: [u64; 2] = [5_000, 25_000];

/// The edits of one request.
const EDITS: usize = 4;

/// The greedy client of one group. It asks the nodes directly, and ignores their answers.
///
/// Invariant: all keys of one request share a slot, so one log decides it whole.
#[derive(Debug)]
pub struct GreedyClient {
    /// Each unanswered request holds this inbox.
    inbox: Arc<LoopInbox>,
    /// The hash tags of its keys. With several groups they make the keys move.
    tags: &'static [&'static str],
}

impl Default for GreedyClient {
    fn default() -> GreedyClient {
        GreedyClient::new(false)
    }
}

impl GreedyClient {
    /// The client of a single group, or of one among several.
    pub fn new(has_groups: bool) -> GreedyClient {
        GreedyClient { inbox: Arc::default(), tags: if has_groups { &TAGS } else { &[""] } }
    }

    /// The address for the answer to one request.
    pub fn reply_to(&self, deadline: Now) -> ReplyTo {
        ReplyTo { inbox: Arc::clone(&self.inbox) as _, ticket: 0, deadline }
    }

    /// The greedy client's next request: to a cache, or to the database that never evicts.
    pub fn request(
        &self,
        cluster: &mut impl Cluster,
        store: &Store,
        level: Level,
        clock: UnixTime,
    ) -> Option<Request> {
        // A forwarded request is repeated after each broken link. A client that never waits would
        // fill the queue of pending requests, and the check of the disks expects less.
        if cluster.group().is_some() && Arc::strong_count(&self.inbox) > UNANSWERED_MAX {
            return None;
        }
        let has_quotas = cluster.plan().has(Feature::Quotas) && level.rules().has_quotas;
        let heavy = heavy_transaction(cluster, level, self.tags);
        let edits = heavy.or_else(|| self.edit_large_values(cluster, level));
        if let Some(commands) = edits.or_else(|| self.edit_discounted_values(cluster)) {
            Some(Request::Write(commands.into()))
        } else if cluster.plan().has(Feature::Maxmemory) && cluster.rng().chance(1, 3) {
            Some(Request::Write(self.commands(cluster, store).into()))
        } else if has_quotas && let Some(commands) = self.quota_commands(cluster, store) {
            Some(Request::Write(commands.into()))
        } else if has_quotas || cluster.plan().has(Feature::Eviction) {
            Some(self.cache_request(cluster, store, clock))
        } else {
            None
        }
    }

    /// Deletions, or long values: by themselves, in a transaction, or as the effects of a script.
    fn commands(&self, cluster: &mut impl Cluster, store: &Store) -> Vec<u8> {
        let count = 1 + cluster.rng().below(10);
        // All keys of a request share a slot.
        let tags = self.tags;
        let tag = tags[count as usize % tags.len()];
        let names = KEYS / tags.len() as u64;
        let keys: Vec<String> =
            (0..count).map(|_| format!("greedy-{}{tag}", cluster.rng().below(names))).collect();
        let keys: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
        let first = SetRange { key: keys[0], offset: VALUE_LEN, value: b"x", len_max: u32::MAX };
        let copy = |to| Command::Move(Move { from: keys[0], to, replace: true, copy: true });
        let mut values = Command::from(first).to_vec();
        keys[1..].iter().for_each(|to| copy(to).encode(&mut values));
        let number = cluster.moment().to_string();
        let [first, last] = marks(tag).map(|key| Command::set(&key, number.as_bytes()).to_vec());
        let commands = &[first, values.clone(), last].concat();
        match cluster.rng().below(5) {
            0 => values,
            // A group knows the slots of effects only by their watched keys, and these have none.
            2 if cluster.group().is_none() => {
                let found = store.libraries().digest();
                let effects = LibraryEffects { found, changes: Vec::new(), allows_oom: true };
                let watched = Vec::new();
                let libraries = Some(effects.into());
                Command::Scripted(Scripted::Effects { watched, commands, libraries }).to_vec()
            }
            1 | 2 => Command::Exec(Exec { watched: Vec::new(), commands }).to_vec(),
            _ => Command::Del(Del { keys, by: None }).to_vec(),
        }
    }

    /// Now and then, the commands of a few edits.
    fn edit_large_values(&self, cluster: &mut impl Cluster, level: Level) -> Option<Vec<u8>> {
        let has_files = level.rules().has_key_files;
        let [collections, suggestions] =
            [Feature::ValueFiles, Feature::Suggestions].map(|it| cluster.plan().has(it));
        if !(collections || suggestions) || !has_files || !cluster.rng().chance(1, 3) {
            return None;
        }
        // Where memory or disks are short, the other clients need most of them.
        let is_short =
            cluster.plan().settings.memory_max > 0 || cluster.plan().has(Feature::FullDisks);
        let (types, count) = if is_short { (2, 4) } else { (PLAIN_TYPES, 10) };
        let prefix = ["greedy-large", self.tags[0]].concat();
        let mut commands = Vec::new();
        for _ in 0..EDITS {
            let request = if suggestions && (!collections || cluster.rng().chance(1, 2)) {
                cluster.coverage().exercise(Feature::Suggestions);
                edit_suggestions(cluster.rng(), &prefix, count)
            } else {
                edit(cluster.rng(), &prefix, types, count)
            };
            encode(&request, &mut commands);
        }
        Some(commands)
    }

    /// Now and then, an edit of a value whose count changes with level 11.
    fn edit_discounted_values(&self, cluster: &mut impl Cluster) -> Option<Vec<u8>> {
        if !cluster.plan().has(Feature::UpgradeFrom10) || !cluster.rng().chance(1, 3) {
            return None;
        }
        let (prefix, mut commands) = (["greedy-long", self.tags[0]].concat(), Vec::new());
        encode(&edit_long_members(cluster.rng(), &prefix), &mut commands);
        Some(commands)
    }

    /// Now and then, new quotas, or writes that reach from one cache into the other: by themselves,
    /// in a transaction, or as the effects of a script.
    fn quota_commands(&self, cluster: &mut impl Cluster, store: &Store) -> Option<Vec<u8>> {
        let kind = cluster.rng().below(32);
        if kind == 0 || !store.quotas().has_any() {
            return Some(quota_change(cluster));
        }
        let from = &self.cache_key(cluster);
        let (cache, name) = Database::split(from);
        let to = &CACHES[usize::from(cache == CACHES[0])].qualify(name);
        let offset = cluster.rng().below(QUOTAS[0] * 2) as u32;
        let long = SetRange { key: from, offset, value: b"x", len_max: u32::MAX };
        let moved = Move { from, to, replace: true, copy: cluster.rng().chance(1, 2) };
        let commands = &[Command::from(long).to_vec(), Command::Move(moved).to_vec()].concat();
        Some(match kind {
            1..5 => commands.clone(),
            5..7 if cluster.group().is_none() => {
                let effects = Scripted::Effects { watched: Vec::new(), commands, libraries: None };
                Command::Scripted(effects).to_vec()
            }
            5..9 => Command::Exec(Exec { watched: Vec::new(), commands }).to_vec(),
            9..11 => Command::Del(Del { keys: vec![from], by: None }).to_vec(),
            _ => return None,
        })
    }

    /// The next request of the greedy client at a node, after a read.
    fn cache_request(&self, cluster: &mut impl Cluster, store: &Store, clock: UnixTime) -> Request {
        store.access_tracker().note(&Command::Get(Get { key: &self.cache_key(cluster) }), clock);
        let key = &self.cache_key(cluster);
        let command = match cluster.rng().below(32) {
            _ if !store.policies().any_evicts() => policy_change(cluster),
            0 => policy_change(cluster),
            1..8 => {
                let value = cache_value(cluster, VALUE_LENS[1]);
                let write = Write::new(Version::default(), key, Some(&value));
                return Request::Stamp(vec![write]);
            }
            kind => {
                let value = &cache_value(cluster, VALUE_LENS[0]);
                let expiry = if kind % 2 == 0 { Expiry::After(4_000) } else { Expiry::Never };
                Command::from(Set { key, value, when: When::Always, get: false, expiry }).to_vec()
            }
        };
        Request::Write(command.into())
    }

    fn cache_key(&self, cluster: &mut impl Cluster) -> Vec<u8> {
        let database = CACHES[cluster.rng().below(2) as usize];
        let number = cluster.rng().below(CACHE_KEYS) as usize;
        let tags = self.tags;
        database.qualify(format!("cached-{number}{}", tags[number % tags.len()]).as_bytes())
    }

    /// Checks a store after an entry, by the former sizes of its data and of its arriving slots.
    pub fn check_memory(
        &self,
        node: &SimNode,
        entry: &Entry,
        before: u64,
        arrived: u64,
        plan: &Plan,
        coverage: &mut Coverage,
    ) -> Checked {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return Ok(()) };
        let Some(process) = node.process.as_ref().filter(|_| stamp.memory.is_set()) else {
            return Ok(());
        };
        let store = process.writer.store();
        let size = store.bounded_bytes();
        let own = proposal.commands.len() as u64 * PLAIN_GROWTH;
        let read = |key: Vec<u8>| store.read(&Command::Get(Get { key: &key }));
        let mut pairs = self.tags.iter().map(|tag| marks(tag).map(read));
        let torn = pairs.find(|[first, last]| first != last);
        // Slots that become data have taken their memory before, and have lowered the limit by it.
        let owned = arrived.saturating_sub(store.groups.arrived_bytes());
        if size > before.max(stamp.memory.size_max()) + owned + own.min(VALUE_LEN.into()) {
            let how = format!("{node}: {before}, then {size} at {}: {stamp:?}", entry.index);
            return Err(("data stay within the limit of their entry", how));
        } else if let Some([first, last]) = torn {
            let how = format!("{node}: {first:?} and {last:?} at {}", entry.index);
            return Err(("a transaction is refused whole", how));
        }
        if size >= stamp.memory.soft && plan.has(Feature::Maxmemory) {
            coverage.exercise(Feature::Maxmemory);
        }
        Ok(())
    }
}

/// Appends the command of a request with blanks between its words.
fn encode(request: &str, commands: &mut Vec<u8>) {
    let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
    with_parsed(&words, |command| command.encode(commands)).expect("it is valid");
}

/// The greedy client's transactions write the same number to both keys, first and last.
fn marks(tag: &str) -> [Vec<u8>; 2] {
    ["greedy-first", "greedy-last"].map(|name| [name, tag].concat().into_bytes())
}

/// A value that no other write has.
fn cache_value(cluster: &mut impl Cluster, len_max: u64) -> Vec<u8> {
    let len = (len_max / 4 + cluster.rng().below(len_max * 3 / 4)) as usize;
    format!("{:-<len$}", cluster.moment()).into_bytes()
}

/// A quota for the first cache, and perhaps for the second one. All other databases may get a quota
/// that they never reach, so that the log judges all clients' writes.
pub fn draw_quotas(rng: &mut Rng) -> String {
    let [first, second] = [(); 2].map(|()| QUOTAS[0] + rng.below(QUOTAS[1] - QUOTAS[0]));
    let (second, others) = (second * rng.below(2), (64 << 20) * rng.below(2));
    format!("{others},{}:{first},{}:{second}", CACHES[0], CACHES[1])
}

/// Any policy for each cache.
pub fn draw_policies(rng: &mut Rng) -> String {
    let policies: Vec<_> = EvictionPolicy::all().collect();
    let mut any = || policies[rng.below(policies.len() as u64) as usize].name();
    CACHES.map(|cache| format!("{cache}:{}", any())).join(",")
}

/// The encoded command that changes the quotas. With several groups the inspectors change them.
fn quota_change(cluster: &mut impl Cluster) -> Vec<u8> {
    let change = draw_quotas(cluster.rng()).parse().expect("these are sizes");
    Command::from(SetQuotas { change }).to_vec()
}

/// The encoded command that changes the policies.
fn policy_change(cluster: &mut impl Cluster) -> Vec<u8> {
    let change = draw_policies(cluster.rng()).parse().expect("these are names of policies");
    Command::from(SetEvictionPolicy { change, is_initial: false }).to_vec()
}
