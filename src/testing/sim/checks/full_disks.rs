//! In calm, a client fills all disks with data. Deleting that data must be enough to recover.

use std::time::Duration;

use super::ending::RECOVERY_MAX;
use crate::testing::sim::features::Feature;
use crate::testing::sim::world::World;
use crate::types::Level;

/// The disks have space for about this many bytes of new data, and for a segment of it.
const DATA_BYTES: u64 = 10_000;

/// After this time each node has measured its disk, and finished a snapshot.
const SETTLING: Duration = Duration::from_millis(1_500);

/// A request is sent this often, because a snapshot or an election may take its result.
const ATTEMPTS: u32 = 5;

impl World {
    /// Fills all disks, deletes the data, and writes again.
    pub fn recover_from_full_disks(&mut self) {
        if self.failure.is_some() || !self.plan.has(Feature::FullDisks) {
            return;
        }
        // Below this level a leader does not learn the headroom of its followers.
        if self.oracle.members.level() < Level::HEALTH {
            return;
        }
        self.shrink_disks();
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let value_len =
            (self.plan.segment_bytes as usize / 20).min(self.plan.limits.request_bytes_max / 2);
        let set = |key: usize| format!("SET hoard-{key} {}", "x".repeat(value_len));
        let (client, mut keys) = (self.add_reader(node), 0);
        while self.insist(client, &set(keys)).is_ok() {
            keys += 1;
        }
        self.coverage.exercise(Feature::FullDisks);
        let deletions = (0..=keys).map(|key| format!("DEL hoard-{key}"));
        for line in deletions.chain((0..=keys / 8).map(set)) {
            if let Err(error) = self.insist(client, &line) {
                let how = format!("{line:.20} of {keys} keys: {error}{}", self.describe());
                return self.fail("deletions recover from full disks", how);
            }
        }
        self.nodes.iter().for_each(|machine| machine.disk.files.set_capacity(None));
        self.wait(
            "all nodes follow the highest again",
            RECOVERY_MAX,
            World::all_serve_under_the_highest,
        );
    }

    /// Gives all disks one size, with space for the log's spares and two snapshots.
    fn shrink_disks(&mut self) {
        let segment = self.plan.segment_bytes;
        let needs = self.nodes.iter().filter_map(|machine| {
            let store = machine.process.as_ref()?.writer.store();
            let data = store.stats().memory() + store.tombstone_memory().snapshot_bytes;
            Some(machine.disk.files.used_bytes() + 2 * segment + 2 * (data + DATA_BYTES + segment))
        });
        let capacity = needs.max();
        self.nodes.iter().for_each(|machine| machine.disk.files.set_capacity(capacity));
        self.run_until(self.now + SETTLING);
    }

    /// Repeats a command until it is done. Returns its last error otherwise.
    fn insist(&mut self, client: usize, line: &str) -> Result<(), String> {
        for _ in 1..ATTEMPTS {
            if self.call(client, line).is_ok() {
                return Ok(());
            }
            self.run_until(self.now + SETTLING);
        }
        self.call(client, line).map(drop)
    }
}
