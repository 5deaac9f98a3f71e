//! The promises of `maxdisk`, checked in calm: a client writes more data than the nodes have memory
//! for, reads it, and deletes it.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::TieringMode;
use nodesync_persistence::testing::cold::noise;
use nodesync_raft::wal::{Disk, VALUE_FILE};

use crate::linearizability::Seen;
use crate::oracle::cold_values::{BULK_PIPELINE_LEN, BULK_VALUE_LEN};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::node::SimNode;
use crate::state::residency::TierSettings;

/// The memory of a node beside twice its data, in bytes.
const FREE_BYTES: u64 = 160_000;

fn key(number: u64) -> String {
    format!("bulk-{number}")
}

fn value(number: u64) -> String {
    noise(number as usize, BULK_VALUE_LEN as usize)
}

fn set(number: u64) -> String {
    format!("SET {} {}", key(number), value(number))
}

fn value_file_bytes(node: &SimNode) -> u64 {
    let files = node.disk.files.list().unwrap_or_default();
    files.iter().filter(|(name, _)| name.ends_with(VALUE_FILE)).map(|(_, len)| len).sum()
}

/// Plays the whole scene, if the plan has it.
pub(super) fn load_more_than_memory(stage: &mut impl Stage) {
    let is_on = stage.plan().has_bulk_load && stage.oracle().members().level().rules().has_tiering;
    if stage.has_failed() || !is_on {
        return;
    }
    // A disk may have been full a moment ago, and its node measures it only once a second.
    stage.wait("a failed snapshot is repeated once it has space", SERVICE_MAX, |view| {
        let mut processes = view.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.all(|process| !process.shell.replica().status().snapshot_failed)
    });
    stage.wait_for_idle_logs();
    let Some(process) = &stage.nodes()[0].process else { return };
    let data = process.writer.store().measure().bytes;
    let files_before = Vec::from_iter(stage.nodes().iter().map(value_file_bytes));
    let count = (2 * data + FREE_BYTES) * 5 / 4 / BULK_VALUE_LEN;
    stage.plan_mut().limits.request_bytes_max = 1 << 20;
    let node = stage.any_node();
    let client = stage.new_client(node);

    bound_all(stage, 2 * data + FREE_BYTES, u64::MAX);
    write_bulk(stage, client, count);
    read_bulk(stage, client, node, count);
    bound_all(stage, 2 * data + FREE_BYTES, count * BULK_VALUE_LEN);
    delete_at_maxdisk(stage, client, count);
    // A kept state pins the files of its snapshot.
    if !stage.plan().keeps_flushes() {
        stage.wait("deleted values leave the disk", RECOVERY_MAX, |view| {
            let mut nodes = view.nodes.iter().zip(&files_before);
            let left_max = 2 * data + count * BULK_VALUE_LEN / 4;
            nodes.all(|(node, before)| value_file_bytes(node) <= before + left_max)
        });
    }
    bound_all(stage, 0, 0);
    stage.coverage().bulk_loads += 1;
}

/// Gives all nodes tiering with these limits, in calm; 0 for none.
pub fn bound_all(stage: &mut impl Stage, memory_max: u64, disk_max: u64) {
    stage.plan_mut().calm_memory_max = memory_max;
    for node in 0..stage.nodes().len() {
        let settings = TierSettings { mode: TieringMode::On, memory_max, disk_max, spill_share: 0 };
        stage.node(node).set_tier_settings(settings);
        stage.node(node).announce_memory_max();
    }
    stage.pass(3 * stage.plan().settings.heartbeat_interval);
}

fn write_bulk(stage: &mut impl Stage, client: usize, count: u64) {
    for lines in Vec::from_iter((0..count).map(set)).chunks(BULK_PIPELINE_LEN) {
        for (line, reply) in lines.iter().zip(stage.pipeline(client, lines)) {
            // A request may time out while it waits.
            let result = match reply {
                Err(error) if !error.starts_with("OOM") => stage.insist(client, line),
                reply => reply.map(drop),
            };
            if let Err(error) = result {
                let how = format!("{line:.14} of {count}: {error}{}", stage.view().describe());
                return stage.fail("a bulk load slows down, and is not refused", how);
            }
        }
    }
}

/// Reads each value once, and then a cold one again.
fn read_bulk(stage: &mut impl Stage, client: usize, node: usize, count: u64) {
    let Some(store) = stage.nodes()[node].process.as_ref().map(|it| it.writer.store()) else {
        return;
    };
    let get = |number| format!("GET {}", key(number));
    let before = store.tiering.promotions.load(Relaxed);
    let replies = stage.pipeline(client, &Vec::from_iter((0..count).map(get)));
    for (number, reply) in (0..count).zip(replies) {
        if reply.is_ok_and(|seen| seen != Seen::Value(value(number).into())) {
            return stage.fail("replies make sense", format!("#{node}: {}", get(number)));
        }
    }
    stage.pass(2 * stage.plan().settings.heartbeat_interval);
    let promoted = store.tiering.promotions.load(Relaxed) - before;
    let is_cold = |it: &u64| store.stored(key(*it).as_bytes()).is_some_and(|it| it.is_stub());
    // One key may share its short hash with another.
    if promoted > 1 {
        return stage.fail("a scan displaces nothing", format!("#{node}: {promoted} promoted"));
    }
    let Some(hot) = (0..count).find(is_cold) else { return };
    let limit = stage.now() + SERVICE_MAX;
    while !stage.has_failed() && is_cold(&hot) {
        stage.call(client, &get(hot)).ok();
        if stage.now() > limit {
            stage.fail("a hot value returns to memory", format!("#{node}: {}", key(hot)));
        }
    }
}

fn delete_at_maxdisk(stage: &mut impl Stage, client: usize, count: u64) {
    const PROMISE: &str = "at maxdisk writes name it, and deletions work";
    // The write may first wait for evictions, or for a snapshot.
    let mut replies = (0..20).map(|_| stage.call(client, &set(count)));
    let reply = replies.find(|it| it.as_ref().err().is_none_or(|it| it.starts_with("OOM")));
    if !matches!(&reply, Some(Err(error)) if error.contains("maxdisk")) {
        return stage.fail(PROMISE, format!("{reply:?}{}", stage.view().describe()));
    }
    let keys = Vec::from_iter((0..count).map(key)).join(" ");
    if let Err(error) = stage.insist(client, &format!("DEL {keys}")) {
        stage.fail(PROMISE, format!("DEL: {error}"));
    }
}
