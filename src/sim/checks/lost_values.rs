//! The promises about a value without a good copy, checked in calm. All nodes lose it at the worst
//! moment: its edit is committed, and none has applied it.

use std::time::Duration;

use nodesync_persistence::testing::cold::noise;

use super::bulk_load::bound_all;
use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};

const EDIT: &str = "APPEND doomed !";
const GOES_ON: &str = "a lost value stops no group";

/// Plays one of three scenes, in half of the runs with tiering and repair.
pub(super) fn lose_every_copy(stage: &mut impl Stage) {
    let is_on = stage.plan().has(Feature::Tiering)
        && stage.plan().has(Feature::Repair)
        && !stage.plan().has(Feature::Replicaof)
        && stage.oracle().members().level().rules().has_tiering;
    if stage.has_failed() || !is_on || stage.chance(1, 2) {
        return;
    }
    stage.wait_for_idle_logs();
    bound_all(stage, 0, 0);
    let node = stage.any_node();
    let client = stage.new_client(node);
    if stage.insist(client, &format!("SET doomed {}", noise(0, 600))).is_err() {
        return;
    }
    stage.wait("all nodes agree", SERVICE_MAX, |view| view.all_agree());
    match stage.below(3) {
        0 => give_an_edit_up(stage, client),
        1 => crash_during_the_ballot(stage, client),
        _ => lose_before_a_replay(stage, client),
    }
    (0..stage.nodes().len()).for_each(|node| end_doom(stage, node));
    stage.wait(GOES_ON, RECOVERY_MAX, |view| view.all_agree());
    stage.wait_for_idle_logs();
}

fn give_an_edit_up(stage: &mut impl Stage, client: usize) {
    stage.machines().iter_mut().for_each(|node| node.disk.is_doomed = true);
    // The request may time out during the ballot.
    let _ = stage.call(client, EDIT);
    stage.wait(GOES_ON, RECOVERY_MAX, |view| view.all_agree());
    stage.wait_for_idle_logs();
    if let Err(error) = stage.insist(client, "DEL doomed") {
        stage.fail(GOES_ON, error);
    }
}

/// A node restarts after its promise or after the decision, and can read the value again.
fn crash_during_the_ballot(stage: &mut impl Stage, client: usize) {
    stage.machines().iter_mut().for_each(|node| node.disk.is_doomed = true);
    stage.send_line(client, EDIT);
    let node = stage.any_node();
    let awaits_decision = stage.chance(1, 2);
    let limit = stage.now() + SERVICE_MAX;
    while let Some(process) = stage.nodes()[node].process.as_ref().filter(|_| stage.now() < limit) {
        let promises = process.writer.store().damage.promises();
        let promises = if awaits_decision { promises.decided() } else { promises };
        if promises.last_index() > 0 || stage.has_failed() {
            break;
        }
        stage.pass(Duration::from_micros(300));
    }
    end_doom(stage, node);
    stage.node(node).cut_power();
    stage.node(node).start();
    stage.pass(Duration::from_secs(1));
}

/// The edit is acknowledged, so the nodes must wait until the fault passes.
fn lose_before_a_replay(stage: &mut impl Stage, client: usize) {
    let _ = stage.call(client, EDIT);
    stage.wait_for_idle_logs();
    (0..stage.nodes().len()).for_each(|node| stage.node(node).kill());
    stage.machines().iter_mut().for_each(|node| node.disk.is_doomed = true);
    (0..stage.nodes().len()).for_each(|node| stage.node(node).start());
    stage.pass(Duration::from_secs(3));
}

fn end_doom(stage: &mut impl Stage, node: usize) {
    stage.machines()[node].disk.is_doomed = false;
    stage.nodes()[node].disk.files.end_read_faults();
}
