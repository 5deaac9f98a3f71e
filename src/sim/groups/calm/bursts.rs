//! In calm, pipelines and transactions add more data to the groups than these have memory for.

use std::time::Duration;

use crate::features::Feature;
use crate::groups::stage::ClusterStage;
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

/// Bounds the memory of all groups, and sends a burst to each tag, and then the transactions.
pub fn burst_in_calm(stage: &mut ClusterStage) {
    if !stage.worlds()[0].plan().has(Feature::Bursts) {
        return;
    }
    let groups = &mut stage.cluster.groups;
    for (world, state) in groups.worlds.iter_mut().zip(groups.oracle.committed.iter()) {
        world.plan_mut().calm_memory_max = state.store().memory() + FREE_BYTES;
    }
    stage.pass(SETTLING);
    for tag in TAGS {
        let at = stage.any_node();
        stage.act(at.group, |world| world.send_burst(at.node, tag, FREE_BYTES / 6));
        stage.wait("fresh requests end", RECOVERY_MAX, |stage| {
            stage.worlds()[at.group].view().workloads.bursts.are_answered()
        });
    }
    prepare_together(stage);
    stage.worlds_mut().iter_mut().for_each(|world| world.plan_mut().calm_memory_max = 0);
    stage.pass(SETTLING);
}

/// No limit can refuse a prepared write. So only its reservation keeps the data within the
/// limit, which is checked after each entry.
fn prepare_together(stage: &mut ClusterStage) {
    let at = stage.any_node();
    let mut clients = Vec::new();
    // The asked group decides. With long values of its own it would refuse first.
    let own = stage.committed()[at.group].store();
    let len = |tag: &str| if own.groups.serves_key(tag.as_bytes()) { 0 } else { VALUE_LEN };
    for number in 0..TRANSACTIONS {
        let writes = TAGS.map(|tag| format!("SETRANGE {number}{tag} {} x", len(tag))).join("; ");
        clients.push(stage.send_lines(at, &format!("{SELECT}; MULTI; {writes}; EXEC")));
    }
    stage.wait("fresh requests end", RECOVERY_MAX, |stage| {
        clients.iter().all(|it| stage.replies_so_far(it).is_some())
            && stage.committed().are_unlocked()
    });
}
