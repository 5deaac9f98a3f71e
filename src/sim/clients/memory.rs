//! Runs in which memory is short. Each node has another bound, and at each heartbeat the
//! [greedy client](crate::workloads::greedy) makes a request there.

use nodesync_base::types::UnixTime;
use nodesync_raft::replica::Input;
use nodesync_service::SWEEP_TIMEOUT;
use nodesync_store::Store;

use crate::features::Feature;
use crate::state::node::Duty;
use crate::world::World;

/// The memory that a store would take if all its values were resident.
pub fn logical_memory(store: &Store) -> u64 {
    store.memory() - store.value_cache().data_memory() + store.stats().memory()
}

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
        for batch in process.writer.store().hints.take() {
            for to in self.running().into_iter().filter(|to| *to != from) {
                let clock = UnixTime(self.wall(to) / 1_000);
                if let Some(peer) =
                    self.nodes[to].process.as_ref().filter(|_| self.rng.chance(3, 4))
                {
                    peer.writer.store().access_tracker().receive_hints(&batch, clock);
                }
            }
        }
    }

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
        let level = self.oracle.members().level();
        if self.plan.has(Feature::Bursts) {
            self.take_turn(|it| &mut it.bursts, |bursts, world| bursts.turn(world, node, level));
        }
        // Only a group without keys can extend a cluster.
        let is_entering = self.membership.is_some() && store.layout_revision() == 0;
        if self.nemesis.is_calm() || !knows_limits || is_entering || is_following {
            return;
        }
        let clock = UnixTime(self.wall(node) / 1_000);
        let request =
            self.lend(|it| &mut it.greedy, |it, world| it.request(world, &store, level, clock));
        let Some(request) = request else { return };
        let deadline = self.local(node) + SWEEP_TIMEOUT;
        let reply_to = self.greedy.reply_to(deadline);
        self.turn(node, |process, now| {
            let handle = process.shell.ask(now, request, reply_to);
            process.changes.push((handle, deadline));
        });
    }
}
