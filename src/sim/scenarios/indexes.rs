//! Scenarios in which an index of search needs more memory than the nodes have.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use nodesync_raft::replica::Input;
use nodesync_search::IndexFailure;

use super::means::{FOLLOWER, LEADER, MOMENT, demand_case, expect, run_to};
use crate::checks::bulk_load::bound_all;
use crate::nemesis::strikes::calm_down;
use crate::scenario::HOLDS;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::search::{KEYS, key};
use crate::view::View;

pub(super) fn outrun_an_index(stage: &mut impl Stage) {
    const MEMORY_MAX: u64 = 2 << 20;
    const VECTOR_LEN: usize = 32_000;
    const TURN_TIME: Duration = Duration::from_millis(300);
    // Only the follower is short of memory, and it does not decide which writes wait.
    for node in FOLLOWER..=LEADER {
        let memory_max = if node == FOLLOWER { MEMORY_MAX } else { 8 * MEMORY_MAX };
        limit_indexes(stage, node, memory_max, MEMORY_MAX / 4, TURN_TIME);
    }
    stage.pass(5 * MOMENT);
    // Each field has a copy of the vector. All documents fit, but their index does not.
    let options = format!("VECTOR FLAT 6 TYPE UINT8 DIM {VECTOR_LEN} DISTANCE_METRIC L2");
    let fields = String::from_iter((0..4).map(|field| format!(" v AS v{field} {options}")));
    expect(stage, FOLLOWER, &format!("FT.CREATE all PREFIX 1 d: SCHEMA{fields}"), "OK");
    await_indexes(stage);

    let client = stage.new_client(FOLLOWER);
    let mut acknowledged = 0;
    while acknowledged < KEYS {
        let write = format!("HSET {} v {acknowledged:0VECTOR_LEN$}", key(acknowledged));
        match stage.call(client, &write) {
            Ok(_) => acknowledged += 1,
            Err(error) if error.starts_with("OOM") => break,
            Err(error) => return stage.fail(HOLDS, format!("a write gets {error}")),
        }
    }
    // The oracle checks each index when its thread has nothing left to do.
    await_indexes(stage);
    demand_case(stage, "the memory is full after some writes", (5..KEYS).contains(&acknowledged));
    for node in FOLLOWER..=LEADER {
        expect(stage, node, "FT.SEARCH all * LIMIT 0 0", &format!("[{acknowledged}]"));
        limit_indexes(stage, node, 0, MEMORY_MAX / 4, Duration::ZERO);
    }
    expect(stage, LEADER, "FT.DROPINDEX all DD", "OK");
}

/// Gives a node a `maxmemory`, a least reserve above that, and this time for each document.
fn limit_indexes(
    stage: &mut impl Stage,
    node: usize,
    memory_max: u64,
    reserve_min: u64,
    turn_time: Duration,
) {
    let Some(process) = &stage.nodes()[node].process else { return };
    process.writer.store().memory.set_max(memory_max);
    process.writer.store().indexes().lower_reserve(reserve_min);
    process.search.borrow_mut().turn_delay = turn_time;
    stage.node(node).step(vec![Input::MemoryBound(memory_max)]);
}

/// Runs until the thread `index` of each node is idle.
fn await_indexes(stage: &mut impl Stage) {
    stage.wait("all nodes agree", RECOVERY_MAX, |view| view.all_agree());
    run_to(stage, RECOVERY_MAX, are_indexers_idle);
}

fn are_indexers_idle(view: &View<'_>) -> bool {
    let mut processes = view.nodes.iter().filter_map(|node| node.process.as_ref());
    processes.all(|process| !process.search.borrow().is_indexing)
}

const TIERED_MEMORY_MAX: u64 = 400_000;

fn write_document(number: usize) -> String {
    const DOCUMENT_LEN: usize = 9_500;
    format!("HSET {} t a pad {number:0DOCUMENT_LEN$}", key(number))
}

pub(super) fn index_cold_documents(stage: &mut impl Stage) {
    const SERVED: &str = "each member serves an index that has fitted";
    const KEPT: usize = 18;
    // Before the calm, operators would change the settings of tiering at random.
    calm_down(stage);
    limit_tiers(stage, TIERED_MEMORY_MAX);
    let client = stage.new_client(FOLLOWER);
    for number in 0..KEYS {
        if let Err(error) = stage.insist(client, &write_document(number)) {
            return stage.fail(HOLDS, format!("a write gets {error}"));
        }
    }
    // A third of the documents fits. All of them fill the node, but an index with an unknown past
    // would take them.
    let sizes = stage.nodes().iter().filter_map(|node| node.process.as_ref());
    let size = sizes.map(|process| process.writer.store().stats().memory()).max();
    demand_case(stage, "the size is just above maxmemory", matches!(size, Some(400_000..450_000)));
    expect(stage, FOLLOWER, "FT.CREATE some PREFIX 1 d:1 SCHEMA t TAG", "OK");
    await_indexes(stage);
    expect(stage, FOLLOWER, "FT.CREATE all PREFIX 1 d: SCHEMA t TAG", "OK");
    check_lone_failure(stage);

    // Snapshots replace the entries that have created the indexes.
    let overwrite = format!("SET other {}", "x".repeat(10_000));
    (0..20).for_each(|_| _ = stage.insist(client, &overwrite));
    restart_without_caches(stage);
    check_lone_failure(stage);
    replace_the_follower(stage);
    check_lone_failure(stage);

    let last_keys = Vec::from_iter((KEPT..KEYS).map(key)).join(" ");
    expect(stage, LEADER, &format!("DEL {last_keys}"), &(KEYS - KEPT).to_string());
    check_all_serve(stage, "an index comes back once its documents fit", KEPT);

    // The last writes of a load may end far above the mark at which a new index fails. A lower
    // limit makes that certain.
    limit_tiers(stage, TIERED_MEMORY_MAX / 2);
    restart_without_caches(stage);
    check_all_serve(stage, SERVED, KEPT);
    replace_the_follower(stage);
    check_all_serve(stage, SERVED, KEPT);

    bound_all(stage, 0, 0);
    expect(stage, LEADER, "FT.DROPINDEX all", "OK");
    expect(stage, LEADER, "FT.DROPINDEX some", "OK");
    stage.wait("all nodes agree", SERVICE_MAX, |view| view.all_agree());
}

fn restart_without_caches(stage: &mut impl Stage) {
    for node in FOLLOWER..=LEADER {
        stage.node(node).kill();
        stage.machines()[node].index_files = Arc::default();
    }
    start_with_limits(stage, FOLLOWER..=LEADER);
}

fn replace_the_follower(stage: &mut impl Stage) {
    stage.node(FOLLOWER).kill();
    stage.node(FOLLOWER).wipe();
    stage.machines()[FOLLOWER].index_files = Arc::default();
    start_with_limits(stage, FOLLOWER..=FOLLOWER);
}

fn start_with_limits(stage: &mut impl Stage, nodes: RangeInclusive<usize>) {
    stage.plan_mut().keeps_tier_settings = true;
    nodes.for_each(|node| stage.node(node).start());
    stage.plan_mut().keeps_tier_settings = false;
    limit_tiers(stage, stage.plan().calm_memory_max);
    stage.wait("all nodes serve", RECOVERY_MAX, |view| view.all_serve_under_the_highest());
}

/// Checks that the index `all` has this many documents at each node.
fn check_all_serve(stage: &mut impl Stage, promise: &'static str, count: usize) {
    await_indexes(stage);
    // A failed index is tried again at a heartbeat, and the leader records a fit by itself.
    stage.pass(20 * MOMENT);
    await_indexes(stage);
    for node in FOLLOWER..=LEADER {
        let client = stage.new_client(node);
        let found = stage.call(client, "FT.SEARCH all * LIMIT 0 0").map(|it| it.to_string());
        if found != Ok(format!("[{count}]")) {
            return stage.fail(promise, format!("#{node} finds {found:?}"));
        }
    }
}

fn limit_tiers(stage: &mut impl Stage, memory_max: u64) {
    for process in stage.nodes().iter().filter_map(|node| node.process.as_ref()) {
        process.writer.store().indexes().lower_reserve(1 << 20);
    }
    bound_all(stage, memory_max, u64::MAX);
}

/// Checks that the index `all` fails at each node, and nothing else does.
fn check_lone_failure(stage: &mut impl Stage) {
    const PROMISE: &str = "an index that does not fit fails alone";
    await_indexes(stage);
    for node in FOLLOWER..=LEADER {
        let Some(process) = &stage.nodes()[node].process else { return };
        let indexes = process.writer.store().indexes().all();
        let failures = Vec::from_iter(indexes.iter().map(|index| index.failure()));
        if failures != [Some(IndexFailure::DocumentsDoNotFit), None] {
            return stage.fail(PROMISE, format!("#{node} has the failures {failures:?}"));
        }
    }
    // By then each node has measured its memory, and has told the others.
    stage.pass(5 * MOMENT);
    for node in FOLLOWER..=LEADER {
        let client = stage.new_client(node);
        if let Err(error) = stage.call(client, "SET other 1") {
            return stage.fail(PROMISE, format!("a write at #{node} gets {error}"));
        }
        expect(stage, node, "FT.SEARCH all *", "OOM");
        expect(stage, node, "FT.SEARCH some * LIMIT 0 0", "[11]");
    }
}
