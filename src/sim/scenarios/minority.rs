//! The scenarios in which one member has trouble, and the others have little memory or disk space.

use nodesync_persistence::testing::cold::noise;
use nodesync_raft::replica::Input;

use super::means::{
    ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR, demand_case, expect, expect_of, run_to,
};
use super::requests::bound_memory;
use crate::checks::minority::{Shortage, Trouble, serve_beside};
use crate::nemesis::strikes::calm_down;
use crate::scenario::HOLDS;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::view::View;

pub(super) fn serve_beside_each_trouble(stage: &mut impl Stage, shortages: &[Shortage]) {
    // Only in the calm do the nodes take the bound on memory that a shortage sets.
    calm_down(stage);
    for shortage in shortages {
        for trouble in Trouble::ALL {
            serve_beside(stage, trouble, *shortage, usize::MAX);
        }
    }
}

/// Clients replace all data twice while the leader sends one snapshot. Its disk holds the data
/// twice, but not three times.
pub(super) fn outgrow_a_transfer(stage: &mut impl Stage) {
    const KEYS: usize = 300;
    const VALUE_LEN: usize = 2_000;
    let client = stage.new_client(LEADER);
    let write_all = |stage: &mut _, round: usize| {
        for key in 0..KEYS {
            let line = format!("SET {key} {}", noise(round * KEYS + key, VALUE_LEN));
            expect_of(stage, client, &line, "OK");
        }
    };
    stage.node(FOLLOWER).kill();
    write_all(stage, 0);
    let capacity = (KEYS * VALUE_LEN) as u64 * 3;
    stage.nodes()[LEADER].disk.files.set_capacity(Some(capacity));
    stage.pass(ELECTIONS);
    stage.node(FOLLOWER).start();
    let is_sending = |view: &View<'_>| {
        view.nodes[LEADER].process.as_ref().is_some_and(|it| !it.storage.outgoing.is_empty())
    };
    run_to(stage, ELECTIONS, is_sending);
    demand_case(stage, "the leader sends its snapshot", is_sending(&stage.view()));
    stage.machines()[FOLLOWER].disk_stalled_until = stage.now() + RECOVERY_MAX;
    (1..=3).for_each(|round| write_all(stage, round));
    if !stage.nodes()[LEADER].leads() {
        stage.fail(HOLDS, "the leader's disk is full".into());
    }
    stage.nodes()[LEADER].disk.files.set_capacity(None);
    expect(stage, LEADER, "FLUSHALL", "OK");
    stage.pass(RECOVERY_MAX);
}

/// A follower's client writes several times as much log as the memory holds.
pub(super) fn lead_with_a_backlog(stage: &mut impl Stage) {
    bound_memory(stage, 100_000);
    stage.threads(LEADER).stall_apply(true);
    let client = stage.new_client(FOLLOWER);
    for number in 0..100 {
        expect_of(stage, client, &format!("SET key {}", noise(number, 2_000)), "OK");
        stage.pass(MOMENT / 2);
    }
    stage.threads(LEADER).stall_apply(false);
    bound_memory(stage, 0);
}

/// The limits of a member that returns: the configured one at once, the measured one later.
pub(super) fn return_with_limits(stage: &mut impl Stage) {
    bound_memory(stage, 0);
    stage.machines()[FOLLOWER].paused = true;
    stage.node(FOLLOWER).limit_process(usize::MAX, Some(0));
    expect(stage, LEADER, "SETRANGE missed 2999 x", "3000");
    stage.pass(ELECTIONS);
    stage.threads(FOLLOWER).stall_apply(true);
    stage.threads(FOLLOWER).resume();
    for _ in 0..10 {
        expect(stage, SUCCESSOR, "SET new 1", "OK");
        stage.pass(MOMENT);
    }
    stage.node(FOLLOWER).step(vec![Input::MemoryBound(2_000)]);
    stage.pass(MOMENT / 10);
    expect(stage, LEADER, "SET new 2", "OOM");
    bound_memory(stage, 0);
    expect(stage, LEADER, "SET new 3", "OK");

    stage.threads(FOLLOWER).stall_apply(false);
    stage.pass(5 * MOMENT);
    expect(stage, LEADER, "SET new 4", "OOM");
    stage.node(FOLLOWER).limit_process(usize::MAX, None);
    stage.pass(2 * MOMENT);
}
