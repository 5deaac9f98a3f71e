//! In calm, a full cache must take writes.

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::node::memory::logical_memory;
use crate::oracle::evictions::CACHES;
use crate::stage::{RECOVERY_MAX, Stage};

/// The memory that the cache gets beside all other data in the end, in bytes.
const CACHE_BYTES: u64 = 60_000;

/// The length of the values that fill it.
const VALUE_LEN: u64 = 3_000;

/// In calm, a client writes more into a cache than its cluster has memory for, without OOM.
pub(super) fn fill_cache(stage: &mut impl Stage) {
    let Some(process) =
        stage.nodes()[0].process.as_ref().filter(|_| stage.plan().has(Feature::Eviction))
    else {
        return;
    };
    let bound = logical_memory(&process.writer.store()) + CACHE_BYTES;
    let node = stage.any_node();
    let client = stage.new_client(node);
    let cache = CACHES[0];
    let policy = format!("CONFIG SET maxmemory-policy {cache}:allkeys-lru");
    // The cluster may be below the feature level, or the result may be lost.
    if stage.call(client, &policy).is_err() {
        return;
    }
    stage.call(client, &format!("SELECT {cache}")).ok();
    stage.plan_mut().calm_memory_max = bound;
    for number in 0..bound * 3 / 2 / VALUE_LEN {
        match stage.call(client, &format!("SETRANGE filling-{number} {VALUE_LEN} x")) {
            Err(text) if text.starts_with("OOM") => {
                stage.fail("a full cache takes writes", format!("#{node}: write {number}"));
            }
            reply => stage.coverage().cache_fills += u64::from(reply.is_ok()),
        }
    }
    outrun_eviction(stage, client, node, bound / VALUE_LEN);
    // Among faults the caches are seldom so large that the rest of a burst fits later.
    if stage.plan().has(Feature::Bursts) && stage.view().workloads.bursts.are_answered() {
        stage.send_burst(node, "", CACHE_BYTES / 12);
        stage.wait("fresh requests end", RECOVERY_MAX, |view| view.workloads.bursts.are_answered());
    }
    stage.plan_mut().calm_memory_max = 0;
}

/// One pipeline adds `count` values to the full cache, far beyond the hard limit of its entry.
fn outrun_eviction(stage: &mut impl Stage, client: usize, node: usize, count: u64) {
    let members = stage.nodes()[node].process.as_ref().and_then(|it| it.writer.members());
    if members.is_none_or(|members| !members.level().rules().retries_after_eviction) {
        return;
    }
    // If the SET overtook the command before it, that command would report this length.
    let longer = "x".repeat(VALUE_LEN as usize + 2);
    let write = |number| format!("SETRANGE burst-{number} {VALUE_LEN} x");
    let mut lines: Vec<_> = (1..=count).map(write).collect();
    lines.push(format!("SET burst-{count} {longer}"));
    for reply in stage.pipeline(client, &lines) {
        match reply {
            Err(text) if text.starts_with("OOM") => {
                stage.fail("a full cache takes writes", format!("#{node}: a pipeline"));
            }
            Ok(Seen::Integer(len)) if len != VALUE_LEN as i64 + 1 => {
                stage.fail("a pipeline keeps its order", format!("#{node}: {len} bytes"));
            }
            _ => {}
        }
    }
}
