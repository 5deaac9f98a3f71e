//! Scenarios in which a group or the whole cluster goes back in time.

use std::time::Duration;

use nodesync_base::types::{Level, Rejected};
use nodesync_store::Writer;
use nodesync_store::testing::requests;

use super::means::{A, B, C, decide, end_doubt, move_tag, serves_tag};
use crate::bank::Job;
use crate::groups::calm::hold_contest;
use crate::groups::stage::{ClusterStage, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;
use crate::state::clock::SKEW_MICROS;

/// The clocks of B are ahead, so a cut by time takes effects without their causes at B.
pub(super) fn restore_with_skewed_clocks(stage: &mut ClusterStage) {
    for (place, world) in stage.worlds_mut().iter_mut().enumerate() {
        let skew = if place == B { SKEW_MICROS } else { -SKEW_MICROS };
        world.machines().iter_mut().for_each(|node| node.clock.set_skew(skew));
    }
    stage.pass(Duration::from_secs(1));
    hold_contest(stage);
    move_tag(stage, C, C, B);
    stage.expect(A, "SELECT 9; MSET k{a} 1 k{b} 1; FLUSHDB", "OK");
    stage.pass(Duration::from_secs(1));
    stage.restore_past_states(8, 24);
    stage.demand_path("past states restored");
}

pub(super) fn back_up_in_doubt(stage: &mut ClusterStage) {
    let job = Job::Transfer { from: A, to: B, fee: None };
    let invoked = stage.worlds_mut().moment();
    let commands = stage.cluster.groups.oracle.bank.begin(job, invoked, None).commands;
    let lines: Vec<String> = commands.iter().map(|words| words.join(" ")).collect();
    decide(stage, follower(A), &lines.join("; "));
    stage.cut(A, B, Duration::from_secs(3));
    stage.cluster.backups.begin_backup_at(&mut stage.cluster.groups, follower(C));
    stage.wait("a backup completes", SERVICE_MAX, |stage| stage.cluster.backups.completed() > 0);
    end_doubt(stage);
    // This run has no teller for a final audit.
    stage.cluster.groups.oracle.bank.abandon_books();
}

pub(super) fn restore_after_moves(stage: &mut ClusterStage) {
    stage.expect(C, "SET k{b} 1; SET k{c} 1", "OK");
    stage.back_up(C);
    move_tag(stage, C, C, A);
    move_tag(stage, B, B, C);
    stage.expect(A, "SET k{c} 2", "OK");
    stage.cluster.restore(C);
    stage.settle();
    stage.demand_path("slots restored empty");
    stage.expect(C, "MGET k{b} k{c}", r#"[nil, "2"]"#);
}

pub(super) fn restore_own_locks(stage: &mut ClusterStage) {
    let locking_decider = |stage: &ClusterStage| {
        [A, B, C].into_iter().find(|&place| {
            let open = stage.committed()[place].store().groups.locks.open_transactions();
            open.iter().any(|it| stage.committed().place_of(it.decider) == Some(place))
        })
    };
    // A transfer that keeps losing locks its keys first, also at its decider.
    stage.cluster.tellers.set_contest(true);
    stage.cluster.run_turn();
    stage.run_to("a decider holds a lock", |it| locking_decider(it).is_some());
    stage.cluster.tellers.set_contest(false);
    let Some(place) = locking_decider(stage) else { return };
    stage.back_up(place);
    stage.cluster.restore(place);
    stage.settle();
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
}

pub(super) fn transact_while_restored(stage: &mut ClusterStage) {
    stage.back_up(C);
    stage.cluster.restore(C);
    // The level rises only while the leader hears all members.
    stage.run_to("C is founded", |it| it.worlds()[C].nodes().iter().all(|node| node.founded));
    stage.kill(Address { group: C, node: 1 });
    stage.wait("a restored group serves", SERVICE_MAX, |it| serves_tag(it, C, C));
    stage.demand(OCCURS, "C is at the first level", !stage.committed().level(C).rules().has_groups);
    let transaction = "MULTI; SET k{b} 1; SET k{c} 1; EXEC";
    stage.expect(C, transaction, "CLUSTERDOWN");
    // A node with a stale layout puts such a request into the log.
    let mut state = Writer::new();
    drop(state.restore(stage.committed()[C].snapshot()));
    let outcome = requests::run(&mut state, "RENAME k{b} k{c}");
    stage.demand(HOLDS, "the log refuses it only for now", outcome == Rejected::NoOwner.into());
    stage.revive(C);
    stage.wait("all groups raise their levels", SERVICE_MAX, |it| {
        it.committed().level(C) == Level::NEWEST
    });
    stage.pass(Duration::from_secs(1));
    stage.expect(C, transaction, "[OK, OK]");
}
