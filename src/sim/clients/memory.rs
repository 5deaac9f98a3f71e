//! Runs in which memory is short. Each node has another bound, and a greedy client at each node
//! keeps proposing short commands that add long values. So the cluster is full much of the time,
//! and all other clients meet OOM before the log and where their writes are applied.

use std::sync::Arc;

use nodesync_base::types::libraries::LibraryEffects;
use nodesync_base::types::{Entry, Metadata, Payload};
use nodesync_commands::{Command, Del, Exec, Get, Move, Scripted, SetRange};
use nodesync_raft::replica::Input;
use nodesync_service::{ReplyTo, Request, SWEEP_PATIENCE};
use nodesync_store::Store;

use crate::features::Feature;
use crate::state::TAGS;
use crate::state::node::Duty;
use crate::world::World;

/// The length of the greedy client's values.
const VALUE_LEN: u32 = 4_000;

/// The keys of these values.
const KEYS: u64 = 24;

/// With several groups, the greedy clients of one group have at most this many open requests.
const UNANSWERED_MAX: usize = 8;

/// A command that does not amplify adds at most this many bytes for each of its own here.
const PLAIN_GROWTH: u64 = 16;

/// The greedy client's transactions write the same number to both keys, first and last.
fn marks(tag: &str) -> [Vec<u8>; 2] {
    ["greedy-first", "greedy-last"].map(|name| [name, tag].concat().into_bytes())
}

/// The size that the limit of an entry bounds: the data, and the growth of prepared transactions.
pub fn bounded_size(store: &Store) -> u64 {
    store.stats().memory() + store.reserved_bytes()
}

/// The memory that a store would take if all its values were resident.
pub fn logical_memory(store: &Store) -> u64 {
    store.memory() - store.data_memory() + store.stats().memory()
}

impl World {
    /// The bound of a node: each has a tenth more than the one before. Operators lift it in calm.
    pub fn memory_max(&self, node: usize) -> u64 {
        if self.nodes[node].duty == Duty::FullStandby {
            return 1;
        }
        // A source has little data, so the bound falls below it in every third second.
        let is_squeezed =
            self.source.is_some() && (self.scheduler.age_micros() / 1_000_000) % 3 == 2;
        if is_squeezed && self.plan.has(Feature::Maxmemory) && !self.nemesis.is_calm() {
            return 1;
        }
        let lowest = if self.nemesis.is_calm() {
            self.plan.calm_memory_max
        } else {
            self.plan.settings.memory_max
        };
        lowest + lowest / 10 * node as u64
    }

    /// At a heartbeat: measures the node's store, and lets the greedy client make a request.
    pub fn press_memory(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let store = process.writer.store();
        let knows_limits =
            process.shell.replica().committed_members().level().rules().has_memory_limit;
        let mut inputs = vec![process.measure_store()];
        let is_following = self.plan.has(Feature::Replicaof);
        inputs.extend(
            (self.nemesis.is_calm() || is_following)
                .then(|| Input::MemoryBound(self.memory_max(node))),
        );
        self.step(node, inputs);
        self.send_hints(node);
        if self.plan.has(Feature::Bursts) {
            self.tend_bursts(node);
        }
        // Only a group without keys can extend a cluster.
        let is_entering = self.membership.is_some() && store.layout_revision() == 0;
        // A forwarded request is repeated after each broken link. Clients that never wait would
        // fill all the room for pending requests, and the check of the disks expects less.
        let must_wait =
            self.membership.is_some() && Arc::strong_count(&self.greedy_inbox) > UNANSWERED_MAX;
        if self.nemesis.is_calm() || !knows_limits || is_entering || must_wait || is_following {
            return;
        }
        let Some(request) = self.greedy_request(node, &store) else { return };
        let inbox = Arc::clone(&self.greedy_inbox) as _;
        self.turn(node, |process, now| {
            let deadline = now + SWEEP_PATIENCE;
            let reply_to = ReplyTo { inbox, ticket: 0, deadline };
            let handle = process.shell.ask(now, request, reply_to);
            process.changes.push((handle, deadline));
        });
    }

    /// The greedy client's next request: to a cache, or to the database that never evicts.
    fn greedy_request(&mut self, node: usize, store: &Store) -> Option<Request> {
        if let Some(commands) = self.heavy_transaction().or_else(|| self.edit_large_values()) {
            Some(Request::Write(commands.into()))
        } else if self.plan.has(Feature::Maxmemory) && self.rng.chance(1, 3) {
            Some(Request::Write(self.greedy_commands(store).into()))
        } else if self.plan.has(Feature::Eviction) {
            self.cache_request(node)
        } else {
            None
        }
    }

    /// The hash tags of the greedy client's keys. With several groups they make the keys move.
    pub fn greedy_tags(&self) -> &'static [&'static str] {
        if self.membership.is_some() { &TAGS } else { &[""] }
    }

    /// Deletions, or long values: by themselves, in a transaction, or as the effects of a script.
    fn greedy_commands(&mut self, store: &Store) -> Vec<u8> {
        let count = 1 + self.rng.below(10);
        // All keys of a request share a slot.
        let tags = self.greedy_tags();
        let (tag, names) = (tags[count as usize % tags.len()], KEYS / tags.len() as u64);
        let keys: Vec<String> =
            (0..count).map(|_| format!("greedy-{}{tag}", self.rng.below(names))).collect();
        let keys: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
        let first = SetRange { key: keys[0], offset: VALUE_LEN, value: b"x", len_max: u32::MAX };
        let copy = |to| Command::Move(Move { from: keys[0], to, replace: true, copy: true });
        let mut values = Command::from(first).to_vec();
        keys[1..].iter().for_each(|to| copy(to).encode(&mut values));
        let number = self.load.moment().to_string();
        let [first, last] = marks(tag).map(|key| Command::set(&key, number.as_bytes()).to_vec());
        let commands = &[first, values.clone(), last].concat();
        match self.rng.below(5) {
            0 => values,
            // A group knows the slots of effects only by their watched keys, and these have none.
            2 if self.membership.is_none() => {
                let found = store.libraries().digest();
                let effects = LibraryEffects { found, changes: Vec::new(), allows_oom: true };
                let (watched, libraries) = (Vec::new(), Some(effects.into()));
                Command::Scripted(Scripted::Effects { watched, commands, libraries }).to_vec()
            }
            1 | 2 => Command::Exec(Exec { watched: Vec::new(), commands }).to_vec(),
            _ => Command::Del(Del { keys, by: None }).to_vec(),
        }
    }

    /// Checks a store after an entry, by the former sizes of its data and of its arriving slots.
    pub fn check_memory(&mut self, node: usize, entry: &Entry, before: u64, arrived: u64) {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return };
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| stamp.memory.is_set())
        else {
            return;
        };
        let store = process.writer.store();
        let (size, own) = (bounded_size(&store), proposal.commands.len() as u64 * PLAIN_GROWTH);
        let read = |key: Vec<u8>| store.read(&Command::Get(Get { key: &key }));
        let mut pairs = self.greedy_tags().iter().map(|tag| marks(tag).map(read));
        let torn = pairs.find(|[first, last]| first != last);
        // Slots that become data have taken their memory before, and have lowered the limit by it.
        let owned = arrived.saturating_sub(store.arrived_bytes());
        if size > before.max(stamp.memory.hard) + owned + own.min(VALUE_LEN.into()) {
            let how = format!("#{node}: {before}, then {size} at {}: {stamp:?}", entry.index);
            self.fail("data stay within the limit of their entry", how);
        } else if let Some([first, last]) = torn {
            let how = format!("#{node}: {first:?} and {last:?} at {}", entry.index);
            self.fail("a transaction is refused whole", how);
        }
        if size >= stamp.memory.soft && self.plan.has(Feature::Maxmemory) {
            self.coverage.exercise(Feature::Maxmemory);
        }
    }
}
