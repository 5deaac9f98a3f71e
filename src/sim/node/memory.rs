//! The memory of a node. Each node has another bound, and shares its access hints with its peers.

use nodesync_base::types::UnixTime;
use nodesync_raft::replica::Input;
use nodesync_store::Store;

use super::handle::Node;
use crate::features::Feature;
use crate::state::node::Duty;

/// The memory that a store would take if all its values were resident.
pub fn logical_memory(store: &Store) -> u64 {
    store.memory() + store.data_bytes().saturating_sub(store.value_cache().data_memory())
}

impl Node<'_> {
    /// Tells a node's replica whether its store can evict, as the apply thread does.
    pub(super) fn note_evictable(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let inputs = vec![process.measure_store()];
        self.step(inputs);
    }

    /// Brings a node's access hints to the other nodes. Some get lost.
    pub(super) fn send_hints(&mut self) {
        let Some(process) = &self.machine.process else { return };
        for batch in process.writer.store().hints.take() {
            let nodes = self.peers.with(self.machine);
            for peer in nodes.into_iter().filter(|it| it.id != self.machine.id) {
                if let Some(process) = peer.process.as_ref().filter(|_| self.rng.chance(3, 4)) {
                    let clock = UnixTime(peer.clock.wall(self.scheduler.now()) / 1_000);
                    process.writer.store().access_tracker().receive_hints(&batch, clock);
                }
            }
        }
    }

    /// The bound of a node: each has a tenth more than the one before. Operators lift it in calm.
    pub(super) fn memory_max(&self) -> u64 {
        if self.machine.duty == Duty::FullStandby {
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
        lowest + lowest / 10 * self.position as u64
    }

    /// Gives the replica the bound on its memory.
    pub fn announce_memory_max(&mut self) {
        self.step(vec![Input::MemoryBound(self.memory_max())]);
    }

    /// Gives the process this budget of working memory, and leaves it `free` bytes; `None` for any
    /// number.
    pub fn limit_process(&mut self, working_bytes: usize, free: Option<u64>) {
        let Some(process) = &self.machine.process else { return };
        process.writer.store().working_memory().set_max(working_bytes);
        process.gauge.set_free(free);
    }

    /// Gives the replica the size of its store, and the peers its hints.
    pub fn measure_memory(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let mut inputs = vec![process.measure_store()];
        // Otherwise the bound is the one of its start.
        if self.nemesis.is_calm() || self.plan.has(Feature::Replicaof) {
            inputs.push(Input::MemoryBound(self.memory_max()));
        }
        self.step(inputs);
        self.send_hints();
    }
}
