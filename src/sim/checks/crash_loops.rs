//! The promises about a node that crashes at each start: it names the entry, or starts without its
//! indexes.

use std::sync::Arc;

use nodesync_raft::wal::Crashes;

use super::stuck_logs::GLANCE;
use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::traced_start::{Hazard, TracedStart};

const PROMISE: &str = "a node finds the cause of its crash loop";

/// In calm, one node crashes again and again: in an index, and then at an entry.
pub(super) fn leave_crash_loops(stage: &mut impl Stage) {
    if stage.has_failed() || !stage.plan().has(Feature::CrashLoops) {
        return;
    }
    stage.wait_for_idle_logs();
    let leader = stage.nodes().len() - 1;
    let node = stage.below(stage.nodes().len() as u64);
    let client = stage.new_client(leader);
    let node = node as usize;
    // The feature level may not know indexes.
    if stage.insist(client, "FT.CREATE fatal PREFIX 1 fatal: SCHEMA t TAG").is_ok() {
        crash_in_indexes(stage, node);
    }
    crash_at_the_last_entry(stage, node);
    end_crash_loop(stage, node);
}

/// The node must start without indexes after exactly two crashes.
fn crash_in_indexes(stage: &mut impl Stage, node: usize) {
    stage.wait_for_idle_logs();
    let hazard = Hazard::Index;
    let mut crashes = Crashes::default();
    for count in 0..=2 {
        let next = start_traced(stage, node, crashes.clone(), hazard);
        let is_last = count == 2;
        if next.is_none() != is_last || crashes.is_loop() != is_last {
            let how = format!("#{node}, {hazard:?}, start {count}: {crashes:?}, then {next:?}");
            return stage.fail(PROMISE, how);
        }
        crashes = next.unwrap_or_default();
    }
    stage.coverage().exercise(Feature::CrashLoops);
}

/// The node must name the entry after its second crash, and not sooner.
fn crash_at_the_last_entry(stage: &mut impl Stage, node: usize) {
    stage.wait_for_idle_logs();
    let entry = stage.oracle().commits();
    let mut crashes = Crashes::default();
    for expected in [None, Some(entry)] {
        crashes = start_traced(stage, node, crashes, Hazard::Entry(entry)).unwrap_or_default();
        // A snapshot spares the node that entry.
        if stage.nodes()[node].process.as_ref().is_some_and(|it| it.snapshot >= entry) {
            return;
        }
        if crashes.count() == 0 || crashes.fatal_entry() != expected {
            return stage.fail(PROMISE, format!("#{node}, entry {entry}: {crashes:?}"));
        }
    }
}

/// Restarts a node. Returns the crashes that it leaves; `None` if the start gets complete.
fn start_traced(
    stage: &mut impl Stage,
    node: usize,
    crashes: Crashes,
    hazard: Hazard,
) -> Option<Crashes> {
    let start = Arc::new(TracedStart::new(crashes, hazard));
    let limit = stage.now() + RECOVERY_MAX;
    stage.node(node).kill();
    stage.machines()[node].traced_start = Some(Arc::clone(&start));
    stage.node(node).start();
    stage.threads(node).wake_search();
    while !stage.has_failed() && start.wreck.get().is_none() {
        let process = stage.nodes()[node].process.as_ref()?;
        let status = process.shell.replica().status();
        let store = process.writer.store();
        let behind = |goal| store.indexes().count_behind(goal);
        if start.trace.has_caught_up(&status, process.found.1, store.applied(), behind) {
            return None;
        }
        if stage.now() > limit {
            stage.fail("a start gets complete", format!("#{node}{}", stage.view().describe()));
        }
        stage.pass(GLANCE);
    }
    start.wreck.get().cloned()
}

/// An operator removes the cause, and restarts the node.
fn end_crash_loop(stage: &mut impl Stage, node: usize) {
    stage.node(node).kill();
    stage.machines()[node].traced_start = None;
    stage.node(node).start();
    stage.wait_for_idle_logs();
}
