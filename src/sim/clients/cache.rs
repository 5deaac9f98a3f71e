//! Runs in which two databases are caches. Memory is short as in `memory.rs`, but the greedy client
//! at each node fills the caches with strong and eventual writes, reads them, and now and then
//! changes a policy. The other clients use databases that never evict.

use nodesync_base::types::{Database, EvictionPolicy, Expiry, UnixTime, Version, Write};
use nodesync_commands::{Command, Get, Set, SetEvictionPolicy, When};
use nodesync_service::Request;

use crate::world::World;

/// The databases that may evict.
pub const CACHES: [Database; 2] = [Database(9), Database(10)];

/// The keys of each cache. Together their values take twice the lowest bound.
const KEYS: u64 = 24;

/// The greatest length of a strong write's value, and of an eventual one's.
const VALUE_LENS: [u64; 2] = [3_500, 600];

impl World {
    /// Tells a node's replica whether its store can evict, as the apply thread does.
    pub fn note_evictable(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let inputs = vec![process.measure_store()];
        self.step(node, inputs);
    }

    /// Brings a node's access hints to the other nodes. Some get lost.
    pub fn send_hints(&mut self, from: usize) {
        let Some(process) = &self.nodes[from].process else { return };
        for batch in process.writer.store().take_hints() {
            for to in self.running().into_iter().filter(|to| *to != from) {
                let clock = UnixTime(self.wall(to) / 1_000);
                if let Some(peer) =
                    self.nodes[to].process.as_ref().filter(|_| self.rng.chance(3, 4))
                {
                    peer.writer.store().receive_hints(&batch, clock);
                }
            }
        }
    }

    /// The next request of the greedy client at a node, after a read.
    pub fn cache_request(&mut self, node: usize) -> Option<Request> {
        let store = self.nodes[node].process.as_ref()?.writer.store();
        let clock = UnixTime(self.wall(node) / 1_000);
        store.note_access(&Command::Get(Get { key: &self.cache_key() }), clock);
        let key = &self.cache_key();
        let command = match self.rng.below(32) {
            _ if !store.policies().any_evicts() => self.policy_change(),
            0 => self.policy_change(),
            1..8 => {
                let value = self.cache_value(VALUE_LENS[1]);
                let write = Write::new(Version::default(), key, Some(&value));
                return Some(Request::Stamp(vec![write]));
            }
            kind => {
                let value = &self.cache_value(VALUE_LENS[0]);
                let expiry = if kind % 2 == 0 { Expiry::After(4_000) } else { Expiry::Never };
                Command::from(Set { key, value, when: When::Always, get: false, expiry }).to_vec()
            }
        };
        Some(Request::Write(command.into()))
    }

    fn cache_key(&mut self) -> Vec<u8> {
        let database = CACHES[self.rng.below(2) as usize];
        let (number, tags) = (self.rng.below(KEYS) as usize, self.greedy_tags());
        database.qualify(format!("cached-{number}{}", tags[number % tags.len()]).as_bytes())
    }

    /// A value that no other write has.
    fn cache_value(&mut self, len_max: u64) -> Vec<u8> {
        let len = (len_max / 4 + self.rng.below(len_max * 3 / 4)) as usize;
        format!("{:-<len$}", self.load.moment()).into_bytes()
    }

    /// The encoded command that gives each cache any policy.
    fn policy_change(&mut self) -> Vec<u8> {
        let policies: Vec<_> = EvictionPolicy::all().collect();
        let mut any = || policies[self.rng.below(policies.len() as u64) as usize].name();
        let text = CACHES.map(|cache| format!("{cache}:{}", any())).join(",");
        let change = text.parse().expect("these are names of policies");
        Command::from(SetEvictionPolicy { change, is_initial: false }).to_vec()
    }
}
