//! The promises about full disks, checked in calm: deleting data recovers from disks that are all
//! full, and a single full disk stops no writes.

use std::time::Duration;

use nodesync_persistence::testing::cold::noise;
use nodesync_raft::wal::Disk;

use crate::features::Feature;
use crate::node::memory::logical_memory;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::node::SimNode;

/// The disks have space for about this many bytes of new data, and for a segment of it.
const DATA_BYTES: u64 = 10_000;

/// The memory that the nodes get beside their data while one disk is full, in bytes.
const FREE_BYTES: u64 = 60_000;

/// After this time each node has measured its disk, and finished a snapshot.
const SETTLING: Duration = Duration::from_millis(1_500);

/// Fills all disks, deletes the data, and writes again.
pub(super) fn recover_from_full_disks(stage: &mut impl Stage) {
    if stage.has_failed() || !stage.plan().has(Feature::FullDisks) {
        return;
    }
    // Below this level a leader does not learn the headroom of its followers.
    if !stage.oracle().members().level().rules().has_health_in_heartbeats {
        return;
    }
    let capacity = shrink_disks(stage);
    let node = stage.any_node();
    let value_len =
        (stage.plan().segment_bytes as usize / 20).min(stage.plan().limits.request_bytes_max / 2);
    // Value files are compressed, so equal letters would hardly fill a disk.
    let set = |key: usize| format!("SET hoard-{key} {}", noise(key, value_len));
    let client = stage.new_client(node);
    let mut keys = 0;
    while stage.insist(client, &set(keys)).is_ok() {
        keys += 1;
        if (keys * value_len) as u64 > 2 * capacity {
            return stage
                .fail("full disks refuse data", format!("{keys} keys in {capacity} bytes"));
        }
    }
    stage.coverage().exercise(Feature::FullDisks);
    let deletions = (0..=keys).map(|key| format!("DEL hoard-{key}"));
    for line in deletions.chain((0..=keys / 8).map(set)) {
        if let Err(error) = stage.insist(client, &line) {
            let nodes = stage.view().describe();
            let files = describe_files(stage);
            let how = format!("{line:.20} of {keys} keys: {error}{nodes}{files}");
            return stage.fail("deletions recover from full disks", how);
        }
    }
    enlarge_disks(stage);
    write_beside_a_full_disk(stage, node, client);
}

/// Fills the disk of another node than the client's, and writes more log than fits into memory.
fn write_beside_a_full_disk(stage: &mut impl Stage, node: usize, client: usize) {
    let full = &stage.nodes()[(node + 1) % stage.nodes().len()];
    let has_other_majority = stage.oracle().members().voters() >= 3 && !stage.has_failed();
    let Some(process) = full.process.as_ref().filter(|_| has_other_majority) else { return };
    let data = logical_memory(&process.writer.store());
    let free = FREE_BYTES + data / 8;
    full.disk.files.set_capacity(Some(full.disk.files.used_bytes()));
    stage.plan_mut().calm_memory_max = data + free;
    stage.pass(SETTLING);
    let value_len = (stage.plan().limits.request_bytes_max / 2).min(400);
    let line = format!("SET churn {}", "x".repeat(value_len));
    for count in 0..2 * free / value_len as u64 {
        if let Err(error) = stage.insist(client, &line) {
            let how = format!("after {count} writes: {error}{}", stage.view().describe());
            return stage.fail("one full disk stops no writes", how);
        }
    }
    stage.plan_mut().calm_memory_max = 0;
    enlarge_disks(stage);
}

fn describe_files(stage: &impl Stage) -> String {
    let of_node = |it: &SimNode| format!("\n    {} {:?}", it.id, it.disk.files.list());
    stage.nodes().iter().map(of_node).collect()
}

fn enlarge_disks(stage: &mut impl Stage) {
    stage.nodes().iter().for_each(|machine| machine.disk.files.set_capacity(None));
    stage.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest()
    });
}

/// Gives all disks one size, with space for the log's spares and two snapshots. Returns it.
fn shrink_disks(stage: &mut impl Stage) -> u64 {
    let segment = stage.plan().segment_bytes;
    let needs = stage.nodes().iter().filter_map(|machine| {
        let store = machine.process.as_ref()?.writer.store();
        let memory = store.measure();
        let data = memory.bytes - memory.indexes + store.tombstone_memory().snapshot_bytes;
        Some(machine.disk.files.used_bytes() + 2 * segment + 2 * (data + DATA_BYTES + segment))
    });
    let capacity = needs.max();
    stage.nodes().iter().for_each(|machine| machine.disk.files.set_capacity(capacity));
    stage.pass(SETTLING);
    capacity.unwrap_or(0)
}
