//! In calm, a quota that was set at any node holds in each group, and spares the other databases.

use super::have_same_metadata;
use crate::checks::quotas::{IS_REFUSED, IS_SPARED, QUOTA, VALUE_LEN, WRITES};
use crate::features::Feature;
use crate::groups::stage::{ATTEMPTS, ClusterStage};
use crate::oracle::evictions::CACHES;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX};
use crate::state::TAGS;
use crate::workloads::cluster::Cluster;

/// Fills one cache at the groups of two tags. No quota is left for the later checks.
pub fn fill_quota_in_calm(stage: &mut ClusterStage) {
    if !stage.worlds()[0].plan().has(Feature::Quotas) {
        return;
    }
    // After its survey, no inspector has a change of the quotas under way.
    stage
        .wait("multi-key reads are served", RECOVERY_MAX, |it| it.cluster.inspectors.are_content());
    let [full, other] = CACHES;
    let settings = format!("maxmemory-quota 0,{full}:{} maxmemory-policy noeviction", QUOTA.0);
    configure(stage, &settings);
    for tag in [TAGS[0], TAGS[TAGS.len() - 1]] {
        let name = format!("of database {full}.");
        let fills = (0..WRITES).any(|number| {
            let write = format!("SELECT {full}; SETRANGE kept-{number}{tag} {VALUE_LEN} x");
            call(stage, &write).ends_with(&name)
        });
        if !fills {
            stage.fail(IS_REFUSED, format!("not at the group of {tag}"));
        }
        if call(stage, &format!("SELECT {other}; SET other{tag} 1")).starts_with("OOM") {
            stage.fail(IS_SPARED, format!("OOM at the group of {tag}"));
        }
    }
    configure(stage, "maxmemory-quota 0");
}

/// Changes settings of the cluster, and waits until all groups have them.
fn configure(stage: &mut ClusterStage, settings: &str) {
    if !(0..ATTEMPTS).any(|_| stage.is_done(&format!("CONFIG SET {settings}"))) {
        stage.fail("fresh requests are served", format!("CONFIG SET {settings}"));
    }
    stage.wait("all groups have the same metadata", SERVICE_MAX, have_same_metadata);
}

/// The last reply to these commands at any node.
fn call(stage: &mut ClusterStage, lines: &str) -> String {
    let at = stage.any_node();
    let client = stage.send_lines(at, lines);
    let reply = stage.reply(&client);
    stage.hang_up(&client);
    reply
}
