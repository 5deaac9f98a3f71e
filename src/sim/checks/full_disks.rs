//! The promises about full disks, checked in calm: deleting data recovers from disks that are all
//! full, and a single full disk stops no writes.

use std::time::Duration;

use nodesync_raft::wal::Disk;
use nodesync_storage::testing::cold::noise;

use super::ending::RECOVERY_MAX;
use crate::clients::memory::logical_memory;
use crate::features::Feature;
use crate::state::node::SimNode;
use crate::world::World;

/// The disks have space for about this many bytes of new data, and for a segment of it.
const DATA_BYTES: u64 = 10_000;

/// The memory that the nodes get beside their data while one disk is full, in bytes.
const FREE_BYTES: u64 = 60_000;

/// After this time each node has measured its disk, and finished a snapshot.
const SETTLING: Duration = Duration::from_millis(1_500);

/// A request is sent this often, because a snapshot or an election may take its result.
const ATTEMPTS: u32 = 5;

impl World {
    /// Fills all disks, deletes the data, and writes again.
    pub fn recover_from_full_disks(&mut self) {
        if self.has_failed() || !self.plan.has(Feature::FullDisks) {
            return;
        }
        // Below this level a leader does not learn the headroom of its followers.
        if !self.oracle.members().level().rules().has_health_in_heartbeats {
            return;
        }
        let capacity = self.shrink_disks();
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let value_len =
            (self.plan.segment_bytes as usize / 20).min(self.plan.limits.request_bytes_max / 2);
        // Value files are compressed, so equal letters would hardly fill a disk.
        let set = |key: usize| format!("SET hoard-{key} {}", noise(key, value_len));
        let client = self.add_reader(node);
        let mut keys = 0;
        while self.insist(client, &set(keys)).is_ok() {
            keys += 1;
            if (keys * value_len) as u64 > 2 * capacity {
                return self
                    .fail("full disks refuse data", format!("{keys} keys in {capacity} bytes"));
            }
        }
        self.coverage.exercise(Feature::FullDisks);
        let deletions = (0..=keys).map(|key| format!("DEL hoard-{key}"));
        for line in deletions.chain((0..=keys / 8).map(set)) {
            if let Err(error) = self.insist(client, &line) {
                let nodes = self.describe();
                let files = self.describe_files();
                let how = format!("{line:.20} of {keys} keys: {error}{nodes}{files}");
                return self.fail("deletions recover from full disks", how);
            }
        }
        self.enlarge_disks();
        self.write_beside_a_full_disk(node, client);
    }

    /// Fills the disk of another node than the client's, and writes more log than fits into memory.
    fn write_beside_a_full_disk(&mut self, node: usize, client: usize) {
        let full = &self.nodes[(node + 1) % self.nodes.len()];
        let has_other_majority = self.oracle.members().voters() >= 3 && !self.has_failed();
        let Some(process) = full.process.as_ref().filter(|_| has_other_majority) else { return };
        let data = logical_memory(&process.writer.store());
        let free = FREE_BYTES + data / 8;
        full.disk.files.set_capacity(Some(full.disk.files.used_bytes()));
        self.plan.calm_memory_max = data + free;
        self.pass(SETTLING);
        let value_len = (self.plan.limits.request_bytes_max / 2).min(400);
        let line = format!("SET churn {}", "x".repeat(value_len));
        for count in 0..2 * free / value_len as u64 {
            if let Err(error) = self.insist(client, &line) {
                let how = format!("after {count} writes: {error}{}", self.describe());
                return self.fail("one full disk stops no writes", how);
            }
        }
        self.plan.calm_memory_max = 0;
        self.enlarge_disks();
    }

    fn describe_files(&self) -> String {
        let of_node = |it: &SimNode| format!("\n    {} {:?}", it.id, it.disk.files.list());
        self.nodes.iter().map(of_node).collect()
    }

    fn enlarge_disks(&mut self) {
        self.nodes.iter().for_each(|machine| machine.disk.files.set_capacity(None));
        self.wait(
            "all nodes follow the highest again",
            RECOVERY_MAX,
            World::all_serve_under_the_highest,
        );
    }

    /// Gives all disks one size, with space for the log's spares and two snapshots. Returns it.
    fn shrink_disks(&mut self) -> u64 {
        let segment = self.plan.segment_bytes;
        let needs = self.nodes.iter().filter_map(|machine| {
            let store = machine.process.as_ref()?.writer.store();
            let memory = store.measure();
            let data = memory.bytes - memory.indexes + store.tombstone_memory().snapshot_bytes;
            Some(machine.disk.files.used_bytes() + 2 * segment + 2 * (data + DATA_BYTES + segment))
        });
        let capacity = needs.max();
        self.nodes.iter().for_each(|machine| machine.disk.files.set_capacity(capacity));
        self.pass(SETTLING);
        capacity.unwrap_or(0)
    }

    /// Repeats a command until it is done. Returns its last error otherwise.
    pub(super) fn insist(&mut self, client: usize, line: &str) -> Result<(), String> {
        for _ in 1..ATTEMPTS {
            if self.call(client, line).is_ok() {
                return Ok(());
            }
            self.pass(SETTLING);
        }
        self.call(client, line).map(drop)
    }
}
