//! Reads of value files fail, in runs with tiering and repair.

use nodesync_raft::testing::ReadFault;

use crate::faults::Fault;
use crate::features::Feature;
use crate::world::World;

/// A fault strikes at one of this many heartbeats, …
const DAMAGE_EVERY: u64 = 60;

/// … or of this many, in a run whose other files rot too.
const DAMAGE_AMID_ROT_EVERY: u64 = 15;

impl World {
    /// Has the next read of a value file fail, by chance. A majority keeps sound disks.
    pub fn damage_now_and_then(&mut self, node: usize) {
        let has_repair =
            self.plan.has(Feature::Repair) && self.oracle.members().level().rules().has_tiering;
        let rots = self.plan.faults.contains(&Fault::Rot);
        let every = if rots { DAMAGE_AMID_ROT_EVERY } else { DAMAGE_EVERY };
        if self.nemesis.is_calm()
            || !has_repair
            || !self.rng.chance(1, every)
            || !self.may_lose_directory(node)
        {
            return;
        }
        let fault = ReadFault {
            is_reported: self.rng.chance(1, 3),
            len_max: [1, 512, 512, u64::MAX][self.rng.below(4) as usize],
            // A reader tries each block twice.
            reads: [Some(1), Some(2), Some(6), None, None][self.rng.below(5) as usize],
        };
        self.note(node, [51, fault.len_max, 0], || format!("DAMAGE at the next read: {fault:?}"));
        self.nodes[node].disk.files.fail_next_read(fault);
        self.nodes[node].disk.has_failed_reads = true;
    }
}
