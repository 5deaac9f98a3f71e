//! In calm, a strong read at any node misses a key that has just expired, although no sweeper runs.

use crate::checks::expiry::stall_sweeps;
use crate::groups::stage::ClusterStage;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::bursts::SELECT;
use crate::workloads::cluster::Cluster;

/// A plain read, one that is usually a transaction, and one in all groups.
const READS: [&str; 3] = ["GET overdue", "MGET overdue none{a} none{b} none{c}", "KEYS overdue"];

/// No reply has the key's name, which is also its value.
pub fn read_expired_keys_in_calm(stage: &mut ClusterStage) {
    stage.worlds_mut().iter_mut().for_each(|world| stall_sweeps(world, true));
    for read in READS {
        let expiry =
            stage.worlds().iter().map(|world| world.view().near_expiry()).max().unwrap_or(0);
        if !stage.is_done(&format!("SET overdue overdue PXAT {expiry}")) {
            break;
        }
        stage.wait("all clocks pass an expiry", SERVICE_MAX, |stage| {
            stage.worlds().iter().all(|world| world.view().has_passed(expiry))
        });
        let at = stage.any_node();
        let begun = stage.now();
        let client = stage.send_lines(at, &format!("{SELECT}; {read}"));
        stage.wait("fresh requests end", RECOVERY_MAX, |it| it.replies_so_far(&client).is_some());
        // A read does not wait for a log that has stalled.
        let took = stage.now().since(begun);
        if stage.worlds().iter().all(|world| took < world.plan().settings.disk_timeout)
            && let Some(Ok(seen)) = stage.replies_so_far(&client).and_then(|mut all| all.pop())
        {
            stage.worlds_mut().coverage.count("reads after an expiry");
            if seen.to_string().contains("overdue") {
                stage.fail("a read after an expiry misses the key", format!("{read}: {seen}"));
            }
        }
    }
    stage.worlds_mut().iter_mut().for_each(|world| stall_sweeps(world, false));
    stage.is_done("DEL overdue");
}
