//! Runs in which memory is short. Each node has another bound, and a greedy client at each node
//! keeps proposing short commands that add long values. So the cluster is full much of the time,
//! and all other clients meet OOM before the log and where their writes are applied.

use std::sync::Arc;

use crate::commands::{Command, Del, Exec, Get, Move, Scripted, SetRange};
use crate::replica::Input;
use crate::service::{ReplyTo, Request, SWEEP_PATIENCE};
use crate::store::Store;
use crate::testing::sim::mutant::Mutant;
use crate::testing::sim::node::sweeps::Nobody;
use crate::testing::sim::plan::Plan;
use crate::testing::sim::world::World;
use crate::types::libraries::LibraryEffects;
use crate::types::{Entry, Level, Metadata, Outcome, Payload};

/// The lowest bound of a node, in bytes. Each further node has a tenth more.
const MEMORY_MAX: u64 = 60_000;

/// The length of the greedy client's values.
const VALUE_LEN: u32 = 4_000;

/// The keys of these values.
const KEYS: u64 = 24;

/// The greedy client's transactions write the same number to both keys, first and last.
const MARKS: [&[u8]; 2] = [b"greedy-first", b"greedy-last"];

/// A command that does not amplify adds at most this many bytes for each of its own here.
const PLAIN_GROWTH: u64 = 16;

/// Bounds the memory, if this seed is one for it. Tests and documents name lower seeds, whose runs
/// must stay as they are.
pub fn limit(seed: u64, mutant: Option<Mutant>, plan: &mut Plan) {
    let has_caches = seed >= 1_000_000 && seed % 16 == 10;
    plan.evicts = has_caches || mutant == Some(Mutant::RewrittenKeyEvicted);
    if plan.evicts || seed >= 1_000_000 && seed % 16 == 14 {
        (plan.settings.memory_max, plan.settings.memory_reserve_min) = (MEMORY_MAX, 0);
    }
}

impl World {
    /// The bound of a node. In calm the operators have lifted it.
    pub fn memory_max(&self, node: usize) -> u64 {
        let lowest =
            if self.calm { self.plan.calm_memory_max } else { self.plan.settings.memory_max };
        lowest + lowest / 10 * node as u64
    }

    /// At a heartbeat: measures the node's store, and lets the greedy client make a request.
    pub fn press_memory(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let store = process.writer.store();
        let knows_limits = process.shell.replica().committed_members().level() >= Level::BOUNDS;
        let mut inputs = vec![process.measure_store()];
        inputs.extend(self.plan.evicts.then(|| Input::Evictable(store.evictable())));
        inputs.extend(self.calm.then(|| Input::MemoryBound(self.memory_max(node))));
        self.step(node, inputs);
        self.send_hints(node);
        let request = match self.plan.evicts {
            _ if self.calm || !knows_limits => None,
            true => self.cache_request(node),
            false if self.rng.chance(1, 3) => {
                Some(Request::Write(self.greedy_commands(&store).into()))
            }
            false => None,
        };
        let Some(request) = request else { return };
        self.turn(node, |process, now| {
            let deadline = now + SWEEP_PATIENCE;
            let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline };
            let handle = process.shell.ask(now, request, reply_to);
            process.changes.push((handle, deadline));
        });
    }

    /// Deletions, or long values: by themselves, in a transaction, or as the effects of a script.
    fn greedy_commands(&mut self, store: &Store) -> Vec<u8> {
        let count = 1 + self.rng.below(10);
        let keys: Vec<String> =
            (0..count).map(|_| format!("greedy-{}", self.rng.below(KEYS))).collect();
        let keys: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
        let first = SetRange { key: keys[0], offset: VALUE_LEN, value: b"x", len_max: u32::MAX };
        let copy = |to| Command::Move(Move { from: keys[0], to, replace: true, copy: true });
        let mut values = Command::from(first).to_vec();
        keys[1..].iter().for_each(|to| copy(to).encode(&mut values));
        let number = self.load.moment().to_string();
        let [first, last] = MARKS.map(|key| Command::set(key, number.as_bytes()).to_vec());
        let commands = &[first, values.clone(), last].concat();
        match self.rng.below(5) {
            0 => values,
            1 => Command::Exec(Exec { watched: Vec::new(), commands }).to_vec(),
            2 => {
                let found = store.libraries().digest();
                let effects = LibraryEffects { found, changes: Vec::new(), allows_oom: true };
                let (watched, libraries) = (Vec::new(), Some(effects.into()));
                Command::Scripted(Scripted::Effects { watched, commands, libraries }).to_vec()
            }
            _ => Command::Del(Del { keys }).to_vec(),
        }
    }

    /// Checks a store that had the size `before` this entry.
    pub fn check_memory(&mut self, node: usize, entry: &Entry, before: u64) {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return };
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| stamp.memory.is_set())
        else {
            return;
        };
        let store = process.writer.store();
        let (size, own) = (store.stats().memory(), proposal.commands.len() as u64 * PLAIN_GROWTH);
        let [first, last]: [Outcome; 2] = MARKS.map(|key| store.read(&Command::Get(Get { key })));
        if size > before.max(stamp.memory.hard) + own.min(VALUE_LEN.into()) {
            let how = format!("#{node}: {before}, then {size} at {}: {stamp:?}", entry.index);
            self.fail("data stay within the limit of their entry", how);
        } else if first != last {
            let how = format!("#{node}: {first:?} and {last:?} at {}", entry.index);
            self.fail("a transaction is refused whole", how);
        }
        self.coverage.at_memory_limit += u64::from(size >= stamp.memory.soft);
    }
}
