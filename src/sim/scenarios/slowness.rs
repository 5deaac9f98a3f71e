//! Scenarios in which the default timeouts meet slow disks, long links and sick nodes.

use std::time::Duration;

use super::means::{ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR, demand_case, expect};
use crate::checks::slowness::{GrayFault, endure};
use crate::faults::Slowness;
use crate::nemesis::strikes::calm_down;
use crate::scenario::HOLDS;
use crate::stage::Stage;

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn fail_over_slowly(stage: &mut impl Stage) {
    let slow_disks = Slowness { sync: Duration::from_millis(400), ..Slowness::NONE };
    endure_without_errors(stage, slow_disks, GrayFault::Death);
    endure_without_errors(stage, slow_disks, GrayFault::Stall);
    let long_links = Slowness { sync: Duration::ZERO, ..Slowness::MAX };
    endure_without_errors(stage, long_links, GrayFault::Death);
    replace_frozen_leader(stage, long_links);
    // This failover takes longer than a request waits.
    endure(stage, Slowness::MAX, GrayFault::Death);
    stage.nemesis().set_slowness(Slowness::MAX);
    for node in FOLLOWER..=LEADER {
        expect(stage, node, "SET key 1", "OK");
        expect(stage, node, "GET key", r#""1""#);
    }
}

pub(super) fn pause_again_and_again(stage: &mut impl Stage) {
    endure_without_errors(stage, Slowness::NONE, GrayFault::NeededFollowerPauses);
    endure_without_errors(stage, Slowness::NONE, GrayFault::AllPause);
    // The timeouts shrink again.
    stage.pass(90 * SECOND);
    stage.machines()[LEADER].paused = true;
    stage.wait(HOLDS, 4 * MOMENT, |view| view.leader() == Some(SUCCESSOR));
    // Requests do not wait for a majority that stays silent, or whose ports are closed.
    stage.node(FOLLOWER).kill();
    stage.pass(ELECTIONS + SECOND);
    expect_refusal_at_once(stage, SUCCESSOR);
    calm_down(stage);
    stage.wait_for_idle_logs();
    stage.node(FOLLOWER).kill();
    stage.node(SUCCESSOR).kill();
    stage.pass(MOMENT);
    expect_refusal_at_once(stage, LEADER);
}

pub(super) fn lose_the_lead_repeatedly(stage: &mut impl Stage) {
    restart_leader(stage, SECOND);
    let fault = if stage.chance(1, 2) { GrayFault::CrashLoop } else { GrayFault::Freezes };
    endure_without_errors(stage, Slowness::NONE, fault);
    stage.node(LEADER).kill();
    stage.pass(MOMENT);
    stage.node(LEADER).start();
    stage.pass(ELECTIONS);
    demand_case(stage, "the takeover waits", stage.view().leader() == Some(SUCCESSOR));
    // The penalty delays no candidacy.
    stage.node(SUCCESSOR).kill();
    stage.wait(HOLDS, 2 * MOMENT, |view| view.leader() == Some(LEADER));
}

/// A frozen leader closes no port, so only the election timeout can notice it.
fn replace_frozen_leader(stage: &mut impl Stage, slowness: Slowness) {
    stage.wait(HOLDS, 90 * SECOND, |view| view.leader() == Some(LEADER));
    stage.nemesis().set_slowness(slowness);
    stage.pass(ELECTIONS);
    stage.machines()[LEADER].paused = true;
    let is_replaced = |leader: Option<usize>| leader.is_some_and(|node| node != LEADER);
    stage.wait(HOLDS, 20 * slowness.round_trip, |view| is_replaced(view.leader()));
    calm_down(stage);
}

/// Restarts the highest node, which must lead again within this time.
fn restart_leader(stage: &mut impl Stage, timeout: Duration) {
    stage.node(LEADER).kill();
    stage.wait(HOLDS, MOMENT, |view| view.leader() == Some(SUCCESSOR));
    stage.node(LEADER).start();
    stage.wait(HOLDS, timeout, |view| view.leader() == Some(LEADER));
}

fn endure_without_errors(stage: &mut impl Stage, slowness: Slowness, fault: GrayFault) {
    let (errors, terms) = endure(stage, slowness, fault);
    if !errors.is_empty() || terms > 4 {
        stage.fail(HOLDS, format!("{slowness:?}, {fault:?}: {terms} new terms, {errors:?}"));
    }
}

fn expect_refusal_at_once(stage: &mut impl Stage, node: usize) {
    let began = stage.now();
    expect(stage, node, "SET key 1", "CLUSTERDOWN");
    if stage.now().since(began) > MOMENT {
        stage.fail(HOLDS, format!("the refusal takes {:?}", stage.now().since(began)));
    }
}
