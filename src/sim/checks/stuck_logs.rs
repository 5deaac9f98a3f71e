//! The promises while no log has space for another entry: the leader stays, all nodes answer reads,
//! and no read is stale. The requests are part of the history whose linearizability is checked.

use std::time::Duration;

use super::fresh::{set, try_fresh};
use crate::features::Feature;
use crate::linearizability::Action;
use crate::stage::{SERVICE_MAX, Stage};

const KEY: &[u8] = b"stuck";

/// The time between two looks for a state that does not last.
pub(super) const GLANCE: Duration = Duration::from_micros(200);

/// Stops all logs twice: before an election, and under a leader that has just taken over.
pub(super) fn read_while_logs_are_stuck(stage: &mut impl Stage) {
    if stage.plan().has(Feature::StuckLogs) {
        read_under_a_new_leader(stage);
        read_under_the_leader_that_stays(stage);
    }
}

/// The leader dies right after a commit. Its successor cannot learn of that by a commit of its
/// own, so reads may fail.
fn read_under_a_new_leader(stage: &mut impl Stage) {
    stage.wait_for_idle_logs();
    let leader = stage.nodes().len() - 1;
    let limit = stage.now() + SERVICE_MAX;
    send_for_key(stage, leader, set("committed".into()));
    while !stage.has_failed() && !stage.view().load.all_ended() && stage.now() < limit {
        stage.pass(GLANCE);
    }
    stick_logs(stage, true);
    stage.node(leader).kill();
    stage.pass(stage.plan().settings.election_timeout * 4);
    (0..leader).for_each(|node| send_for_key(stage, node, Action::Get));
    stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
    stick_logs(stage, false);
    stage.threads(leader).start_again(100);
}

/// The write that finds no space is usually the first one of its term.
fn read_under_the_leader_that_stays(stage: &mut impl Stage) {
    stage.wait_for_idle_logs();
    stick_logs(stage, true);
    let nodes = 0..stage.nodes().len();
    send_for_key(stage, nodes.end - 1, set("uncommitted".into()));
    nodes.clone().for_each(|node| send_for_key(stage, node, Action::Get));
    let settings = &stage.plan().settings;
    let stall = settings.disk_timeout + settings.election_timeout * 4;
    stage.pass(stall);
    stage.coverage().exercise(Feature::StuckLogs);
    let read = |node| (stage.clients().add_client(node), vec![(KEY.to_vec(), Action::Get)], false);
    let reads = nodes.map(read).collect();
    let left = try_fresh(stage, reads, |_, _| false);
    if !left.is_empty() {
        stage.fail("full disks stop no reads", format!("{left:?}{}", stage.view().describe()));
    }
    stick_logs(stage, false);
    stage.wait_for_idle_logs();
}

pub(super) fn stick_logs(stage: &mut impl Stage, is_stuck: bool) {
    stage.machines().iter_mut().for_each(|machine| machine.disk.is_stuck = is_stuck);
}

fn send_for_key(stage: &mut impl Stage, node: usize, action: Action) {
    let client = stage.clients().add_client(node);
    stage.clients().send_requests(client, vec![(KEY.to_vec(), action)], false);
}
