//! A whole run: trouble, then calm, in which every promise of progress must hold, then judgement.

use std::collections::BTreeMap;

use nodesync_store::Writer;

use super::bulk_load::load_more_than_memory;
use super::crash_loops::leave_crash_loops;
use super::endless_scripts::overtake_an_endless_script;
use super::eviction::fill_cache;
use super::expiry::read_expired_keys;
use super::fairness::share_jobs;
use super::fatal_scripts::survive_a_fatal_script;
use super::fresh::{
    look_at_queues, serve_fresh_requests, serve_waiting_clients, serve_with_one_full_disk,
};
use super::full_disks::recover_from_full_disks;
use super::kept_flushes::undo_a_flush;
use super::long_requests::take_turns_for_long_requests;
use super::lost_values::lose_every_copy;
use super::minority::serve_beside_drawn_trouble;
use super::quotas::fill_quota;
use super::roles::serve_in_other_roles;
use super::slowness::endure_drawn_slowness;
use super::stuck_logs::read_while_logs_are_stuck;
use super::tombstones::work_beside_a_dead_member;
use crate::features::Feature;
use crate::linearizability::{self, Operation, Verdict};
use crate::nemesis::strikes::calm_down;
use crate::options::Options;
use crate::oracle::Oracle;
use crate::oracle::cold_values::{IS_HEALED, are_healed, check_residency};
use crate::oracle::states::{check_equal, check_founding_state};
use crate::report::Report;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Death;

/// States that the search for an order may visit, for one key.
const SEARCH_BUDGET: usize = 200_000;

/// The whole run. A broken promise is in the journal afterwards.
pub fn live(stage: &mut impl Stage, options: &Options) -> Report {
    let end = stage.now() + stage.plan().quiet + stage.plan().trouble;
    stage.run_for(end, options.steps.unwrap_or(u64::MAX));
    let steps = stage.view().scheduler.steps();
    calm_down(stage);
    stage.wait(IS_HEALED, RECOVERY_MAX, |view| are_healed(view.nodes));
    stage.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest() && view.load.all_ended()
    });
    stage.wait("each pipelined request ends", RECOVERY_MAX, |view| view.are_pipelines_answered());
    stage.wait("queries are answered", SERVICE_MAX, |view| view.are_queries_answered());
    stage.wait("time series are read", RECOVERY_MAX, |view| view.workloads.samplers.are_content());
    if !stage.has_failed() {
        serve_fresh_requests(stage);
        serve_waiting_clients(stage);
        share_jobs(stage);
        look_at_queues(stage);
        overtake_an_endless_script(stage);
        fill_quota(stage);
        fill_cache(stage);
        work_beside_a_dead_member(stage);
        serve_in_other_roles(stage);
    }
    serve_with_one_full_disk(stage);
    // A snapshot that found no space is sent again when the leader doubts it.
    stage.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest()
    });
    read_expired_keys(stage);
    undo_a_flush(stage);
    recover_from_full_disks(stage);
    read_while_logs_are_stuck(stage);
    leave_crash_loops(stage);
    take_turns_for_long_requests(stage);
    survive_a_fatal_script(stage);
    serve_beside_drawn_trouble(stage);
    endure_drawn_slowness(stage);
    load_more_than_memory(stage);
    lose_every_copy(stage);
    await_archive(stage);
    stage.wait("expired keys are deleted", SERVICE_MAX, |view| {
        let stores = view.nodes.iter().filter_map(|node| node.process.as_ref());
        stores.map(|process| process.writer.store().stats()).all(|stats| stats.expires == 0)
    });
    stage.wait("expired fields are deleted", SERVICE_MAX, |view| view.all_fields_are_swept());
    stage.wait("all nodes agree", SERVICE_MAX, |view| view.all_drained() && view.all_agree());
    stage.wait("clients learn of all changes", SERVICE_MAX, |view| {
        // The states are compared at a moment at which all nodes have applied the same.
        view.all_changes_are_told() && view.all_agree()
    });
    compare_states(stage);
    stage.check(stage.oracle().changes.check_sum(&stage.nodes()[0]));
    stage.check(check_founding_state(&stage.nodes()[0], stage.oracle().log.founding_index()));
    stage.check(stage.oracle().eventual.check_newest(&stage.nodes()[0]));
    let Oracle { eventual, log, .. } = stage.oracle();
    stage.check(eventual.check_order(stage.nodes(), stage.view().load, log));
    stage.check_pipelines();
    // The end of all processes is no excuse for what they have lost before.
    let histories = stage.view().load.histories();
    recover_from_disk(stage);
    let undecided = judge(stage, histories);
    Report { steps, undecided, ..stage.view().report() }
}

/// The archive catches up, and is judged.
pub(super) fn await_archive(stage: &mut impl Stage) {
    let index = stage.oracle().commits();
    let wall_ms = stage.view().wall(0) / 1000;
    stage.wait("the archive catches up", RECOVERY_MAX, |it| it.has_archived(index, wall_ms));
    stage.check_archive();
}

/// All nodes lose power at once. Each finds the state that it had applied on its own disk.
pub fn recover_from_disk(stage: &mut impl Stage) {
    if stage.has_failed() {
        return;
    }
    let Some(process) = &stage.nodes()[0].process else { return };
    let index = process.writer.applied().index;
    let digest = process.writer.digest();
    for node in 0..stage.nodes().len() {
        stage.node(node).die(Death::PowerCut);
    }
    for node in 0..stage.nodes().len() {
        let log_id = stage.nodes()[node].incarnation;
        let segment_bytes = stage.plan().segment_bytes;
        // Without tiering a start reads every block.
        let limits = stage.plan().snapshot_limits;
        stage.machines()[node].disk.reset_snapshots(limits);
        stage.machines()[node].disk.may_salvage = false;
        let (recovered, snapshot) = match stage.machines()[node].disk.open(log_id, segment_bytes) {
            Ok(found) => found,
            // Bits have flipped in its files: it may refuse them.
            Err(_) if !stage.nodes()[node].rotten.is_empty() => continue,
            Err(why) => {
                let how = format!("#{node}: {why}");
                return stage.fail("every node recovers from its disk", how);
            }
        };
        let mut writer = Writer::new();
        snapshot.map(|snapshot| writer.restore(snapshot));
        stage.threads(node).resume_promises(&writer, index);
        // Entries behind `index` were never applied: they may be on the disk or not.
        let entries = recovered.entries.iter().take_while(|entry| entry.index <= index);
        let mut applied = entries.map(|entry| writer.apply(entry, false));
        let failed = applied.find_map(Result::err);
        let same = writer.applied().index == index && writer.digest() == digest;
        if failed.is_some() || !same {
            let how = format!("#{node}: {:?} of {index}, {failed:?}", writer.applied());
            stage.fail("a node's disk holds all that it has applied", how);
        }
    }
}

/// Compares the states of nodes that have applied the same entries.
pub fn compare_states(stage: &mut impl Stage) {
    if stage.plan().has(Feature::Tiering) {
        stage.check(check_residency(stage.nodes()));
    }
    stage.check(check_equal(stage.nodes()));
}

/// Judges the history of each key. Returns the number of those that the budget was too small
/// for.
pub fn judge(stage: &mut impl Stage, histories: BTreeMap<Vec<u8>, Vec<Operation>>) -> u64 {
    let mut undecided = 0;
    if stage.has_failed() {
        return undecided;
    }
    for (key, history) in histories {
        match linearizability::check(history.clone(), SEARCH_BUDGET) {
            Verdict::Linearizable => {}
            Verdict::Undecided => undecided += 1,
            Verdict::Impossible => {
                let key = String::from_utf8_lossy(&key);
                let lines: String = history.iter().map(|op| format!("\n    {op:?}")).collect();
                stage.fail("the history is linearizable", format!("key {key}:{lines}"));
            }
        }
    }
    undecided
}
