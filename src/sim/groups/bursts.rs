//! In calm, pipelines and transactions add more data to the groups than these have memory for.

use std::time::Duration;

use super::federation::Federation;
use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::TAGS;
use crate::state::bursts::SELECT;
use crate::workloads::cluster::Cluster;

/// The memory that each group gets beside its data, in bytes.
const FREE_BYTES: u64 = 60_000;

/// The transactions that run at once. Each fits by itself.
const TRANSACTIONS: usize = 12;

/// The length of their long values.
const VALUE_LEN: u64 = 6_000;

/// After this time each leader knows the bounds of its members.
const SETTLING: Duration = Duration::from_millis(500);

impl Federation {
    /// Bounds the memory of all groups, and sends a burst to each tag, and then the transactions.
    pub fn burst_in_calm(&mut self) {
        if !self.worlds[0].plan().has(Feature::Bursts) {
            return;
        }
        for (world, state) in self.worlds.iter_mut().zip(&self.ownership.states) {
            world.plan_mut().calm_memory_max = state.store().memory() + FREE_BYTES;
        }
        self.pass(SETTLING);
        for tag in TAGS {
            let at = self.any_node();
            self.act(at.group, |world| world.send_burst(at.node, tag, FREE_BYTES / 6));
            self.wait("fresh requests end", RECOVERY_MAX, |cluster| {
                cluster.worlds[at.group].view().workloads.bursts.are_answered()
            });
        }
        self.prepare_together();
        self.worlds.iter_mut().for_each(|world| world.plan_mut().calm_memory_max = 0);
        self.pass(SETTLING);
    }

    /// No limit can refuse a prepared write. So only its reservation keeps the data within the
    /// limit, which is checked after each entry.
    fn prepare_together(&mut self) {
        let at = self.any_node();
        let mut clients = Vec::new();
        // The asked group decides. With long values of its own it would refuse first.
        let own = self.ownership.states[at.group].store();
        let len = |tag: &str| if own.groups.serves_key(tag.as_bytes()) { 0 } else { VALUE_LEN };
        for number in 0..TRANSACTIONS {
            let writes =
                TAGS.map(|tag| format!("SETRANGE {number}{tag} {} x", len(tag))).join("; ");
            clients.push(self.send_lines(at, &format!("{SELECT}; MULTI; {writes}; EXEC")));
        }
        self.wait("fresh requests end", RECOVERY_MAX, |cluster| {
            clients.iter().all(|it| cluster.replies_so_far(it).is_some()) && cluster.are_unlocked()
        });
    }
}
