//! Scenarios in which nodes, messages or whole groups are lost during a transaction.

use std::time::Duration;

use super::means::{A, B, C, MSET, commits, decide, end_doubt, leave_in_doubt, prepare};
use crate::groups::operators::strikes::take_quorum;
use crate::groups::stage::{ClusterStage, follower};
use crate::groups::workloads::inspectors::publish;
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;

const SECOND: Duration = Duration::from_secs(1);

/// No lock outlives its coordinator or a leader by more than this.
const UNLOCKED_WITHIN: Duration = Duration::from_millis(1_200);

/// The place of the leader in each group, once all its nodes run.
const LEADER: usize = 2;

/// A transaction of all groups.
const MSET_OF_ALL: &str = "MSET k{a} 1 k{b} 1 k{c} 1";

pub(super) fn await_syncs(stage: &mut ClusterStage) {
    stage.expect(B, "WITH eventual SET j{b} 1; WAITAOF 1 1 2000", "[1, 1]");
    (0..=LEADER).for_each(|node| stage.kill(Address { group: B, node }));
    stage.revive(B);
    stage.expect(B, "GET j{b}", r#""1""#);
    (1..=LEADER).for_each(|node| stage.kill(Address { group: B, node }));
    stage.pass(2 * SECOND);
    stage.expect(B, "WITH eventual SET k{b} 2; WAITAOF 1 0 3000", "[1, 0]");
    stage.kill(follower(B));
    stage.revive(B);
    stage.expect(B, "WITH eventual GET k{b}", r#""2""#);
}

pub(super) fn await_readable_writes(stage: &mut ClusterStage) {
    let (leader, lagging) = (Address { group: B, node: LEADER }, follower(B).node);
    for (value, mode) in [(1, "strong"), (2, "eventual")] {
        // The follower syncs the write, and does not apply it.
        stage.act(B, |world| world.threads(lagging).stall_apply(true));
        let lines = format!("WITH {mode} SET k{{b}} {value}; WAIT 2 400");
        let writer = stage.send_lines(leader, &lines);
        stage.expect_reply(&writer, "1");
        stage.act(B, |world| world.threads(lagging).stall_apply(false));
        let writer = stage.send_more(&writer, "WAIT 2 2000");
        stage.expect_reply(&writer, "2");
        stage.expect(B, "READONLY; GET k{b}", &format!(r#""{value}""#));
    }
    // If each WAIT had to wait for a heartbeat, the series would take as many intervals.
    let (rounds, begun) = (20, stage.now());
    let writer = stage.send_lines(leader, &["INCR n{b}; WAIT 2 2000"; 20].join("; "));
    stage.expect_reply(&writer, "2");
    let (took, heartbeat) =
        (stage.now().since(begun), stage.worlds()[B].view().plan.settings.heartbeat_interval);
    stage.demand(HOLDS, &format!("{took:?} is prompt"), took < heartbeat * rounds / 2);
    stage.expect(B, "READONLY; GET n{b}", &format!(r#""{rounds}""#));
    // A follower confirms a majority, whatever the others have applied.
    stage.act(B, |world| world.threads(1).stall_apply(true));
    stage.expect(B, "SET k{b} 3; WAIT 1 2000", "1");
    let writer = stage.send_lines(leader, "SET k{b} 4; WAITAOF 1 2 2000");
    stage.expect_reply(&writer, "[1, 2]");
    stage.act(B, |world| world.threads(1).stall_apply(false));
}

pub(super) fn kill_at_each_step(stage: &mut ClusterStage) {
    let [leader_of_a, leader_of_b] = [A, B].map(|group| Address { group, node: LEADER });
    let cases = [
        (follower(A), follower(A)),
        (leader_of_a, leader_of_a),
        (follower(A), leader_of_a),
        (follower(A), leader_of_b),
    ];
    for (coordinator, victim) in cases {
        for run_to_step in [prepare, decide] {
            let pending = run_to_step(stage, coordinator, "MULTI; INCR k{a}; INCR k{b}; EXEC");
            stage.kill(victim);
            stage.wait("locks end soon after a death", UNLOCKED_WITHIN, |it| {
                it.committed().are_unlocked()
            });
            if victim != coordinator {
                let reply = stage.reply(&pending);
                stage.demand(HOLDS, &format!("{reply} is a result"), reply.starts_with('['));
            }
            stage.revive(victim.group);
            let counters = match commits(stage) {
                0 => "[nil, nil]".to_owned(),
                count => format!(r#"["{count}", "{count}"]"#),
            };
            stage.expect(C, "MGET k{a} k{b}", &counters);
        }
    }
}

pub(super) fn publish_past_dead_leader(stage: &mut ClusterStage) {
    // A has a link to each member of B then, and does not see at once that one of them ends.
    publish(&mut stage.cluster.groups, follower(A), b"first");
    stage.pass(SECOND);
    stage.kill(Address { group: B, node: LEADER });
    publish(&mut stage.cluster.groups, follower(A), b"second");
    stage.pass(SECOND);
    for node in 0..LEADER {
        let has_heard = stage.oracle().has_heard(Address { group: B, node }, b"second");
        stage.demand(HOLDS, "a living member hears", has_heard);
    }
    stage.revive(B);
}

pub(super) fn take_quorum_of_decider(stage: &mut ClusterStage) {
    prepare(stage, follower(A), MSET);
    take_quorum(&mut stage.cluster.groups, A);
    // A living coordinator would find that its `commit` was never sent, and abort.
    stage.kill(follower(A));
    let locked = stage.send_lines(follower(B), "GET k{b}");
    let forwarded = stage.send_lines(follower(C), "GET k{b}");
    stage.pass(SECOND);
    stage.expect(B, "SET other{b} 1", "OK");
    stage.expect(C, "RENAME other{b} other{c}; MGET other{b} other{c}", r#"[nil, "1"]"#);
    stage.expect(B, "MSET other{b} 2 other{c} 2", "OK");
    stage.expect(B, "WITH eventual GET k{b}", "nil");
    stage.demand(HOLDS, "a strong read waits", stage.replies_so_far(&locked).is_none());
    stage.demand(HOLDS, "a forwarded read waits", stage.replies_so_far(&forwarded).is_none());
    stage.demand(OCCURS, "B is still in doubt", !stage.committed().in_doubt(B).is_empty());
    stage.revive(A);
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
    let reply = stage.reply(&locked);
    stage.demand(HOLDS, &format!("{reply} is a value"), ["nil", r#""1""#].contains(&&*reply));
    stage.expect(C, "MGET k{a} k{b}", &format!("[{reply}, {reply}]"));
    outlive_quorum_of_decider(stage, &reply);
    meet_silent_decider(stage);
}

/// C has not heard A for long, and so lets B prepare nothing that A would have to decide.
fn meet_silent_decider(stage: &mut ClusterStage) {
    stage.cut(A, C, 4 * SECOND);
    stage.pass(2 * SECOND);
    let pending = stage.send_lines(follower(C), "MSET k{a} 3 k{b} 3");
    stage.run_until(SECOND, |it| !it.committed().are_unlocked());
    stage.demand(HOLDS, "no key is locked", stage.committed().are_unlocked());
    stage.expect_reply(&pending, "OK");
}

/// The coordinator survives, and its reply says what has become of the former values.
fn outlive_quorum_of_decider(stage: &mut ClusterStage, former: &str) {
    let pending = prepare(stage, follower(A), "MSET k{a} 2 k{b} 2");
    take_quorum(&mut stage.cluster.groups, A);
    stage.pass(SECOND);
    stage.revive(A);
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
    let reply = stage.reply(&pending);
    let is_known = reply == "OK" || reply.starts_with("CLUSTERDOWN");
    stage.demand(HOLDS, &format!("{reply} is a certain result"), is_known);
    let value = if reply == "OK" { r#""2""# } else { former };
    stage.expect(C, "MGET k{a} k{b}", &format!("[{value}, {value}]"));
}

pub(super) fn lose_reply_of_commit(stage: &mut ClusterStage) {
    let pending = decide(stage, follower(C), "MULTI; INCR k{a}; INCR k{b}; EXEC");
    stage.cluster.groups.break_links_to(A);
    stage.kill(Address { group: A, node: LEADER });
    stage.expect_reply(&pending, "[1, 1]");
    stage.demand_path("commits that came again");
    stage.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
}

pub(super) fn stay_in_doubt_for_an_hour(stage: &mut ClusterStage) {
    const HOUR: Duration = Duration::from_secs(3_600);
    // The cut must outlast any elections after the leap.
    leave_in_doubt(stage, MSET, "OK", HOUR + 6 * SECOND);
    stage.pass(SECOND);
    stage.cluster.groups.leap(HOUR);
    // `leap` has put off the messages of the cut for a further hour.
    stage.lose_messages(A, B);
    stage.pass(SECOND);
    // Later decisions of the same coordinator come and go.
    (0..3).for_each(|_| stage.expect(A, "MSET other{a} 1 other{c} 1", "OK"));
    end_doubt(stage);
    stage.expect(B, "GET k{b}", r#""1""#);
    stage.wait("all decisions are forgotten", 2 * SECOND, |it| {
        it.committed().have_forgotten_decisions()
    });
}

pub(super) fn take_snapshots_in_doubt(stage: &mut ClusterStage) {
    leave_in_doubt(stage, MSET, "OK", 6 * SECOND);
    let taken = stage.worlds()[B].oracle().states.snapshots();
    let installed = stage.worlds()[B].oracle().states.restored();
    stage.kill(Address { group: B, node: 1 });
    while stage.worlds()[B].oracle().states.snapshots() < taken + 3 && !stage.has_failed() {
        stage.expect(B, &format!("SET filling{{b}} {}", "x".repeat(2_000)), "OK");
    }
    stage.revive(B);
    stage.demand(
        OCCURS,
        "a snapshot is installed",
        stage.worlds()[B].oracle().states.restored() > installed,
    );
    stage.demand_path("snapshots with a transaction in doubt");
    (0..=LEADER).for_each(|node| stage.kill(Address { group: B, node }));
    stage.revive(B);
    let processes = stage.worlds()[B].nodes().iter().filter_map(|node| node.process.as_ref());
    let locked =
        processes.filter(|process| process.writer.store().groups.locks.is_locked(b"k{b}")).count();
    stage.demand(HOLDS, "all members have the lock", locked == LEADER + 1);
    end_doubt(stage);
    stage.expect(B, "GET k{b}", r#""1""#);
}

pub(super) fn restore_participant(stage: &mut ClusterStage) {
    leave_in_doubt(stage, MSET, "OK", SECOND);
    stage.back_up(B);
    stage.cluster.restore(B);
    stage.lose_messages(A, B);
    end_doubt(stage);
    stage.settle();
    stage.demand_path("transactions in doubt that a backup brought");
    stage.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
}

/// A commits a transaction of all groups, and is restored from an earlier backup. Before, these
/// groups have been cut from it, and the others have finished.
fn restore_decider(stage: &mut ClusterStage, cuts: &[(usize, Duration)]) {
    stage.back_up(A);
    let pending = decide(stage, follower(A), MSET_OF_ALL);
    cuts.iter().for_each(|(place, time)| stage.cut(A, *place, *time));
    stage.expect_reply(&pending, "OK");
    stage.run_to("the other groups finish", |stage| {
        let is_cut = |place| cuts.iter().any(|cut| cut.0 == place);
        [B, C]
            .into_iter()
            .all(|place| stage.committed().in_doubt(place).is_empty() != is_cut(place))
    });
    stage.cluster.restore(A);
}

pub(super) fn restore_decider_after_one_finish(stage: &mut ClusterStage) {
    restore_decider(stage, &[(B, SECOND)]);
    stage.lose_messages(A, B);
    end_doubt(stage);
    stage.demand_path("transactions committed after a restore of their decider");
    stage.expect(C, "MGET k{b} k{c}", r#"["1", "1"]"#);
}

pub(super) fn restore_decider_before_any_finish(stage: &mut ClusterStage) {
    restore_decider(stage, &[(B, SECOND), (C, SECOND)]);
    [B, C].into_iter().for_each(|place| stage.lose_messages(A, place));
    end_doubt(stage);
    stage.demand_path("transactions aborted after a restore of their decider");
    stage.demand_path("aborts reported in a node's log");
    stage.expect(C, "MGET k{b} k{c}", "[nil, nil]");
}

/// The `finish` for B is on its way for seconds, while C asks B and the restored decider.
pub(super) fn restore_decider_before_late_finish(stage: &mut ClusterStage) {
    restore_decider(stage, &[(B, 6 * SECOND), (C, SECOND / 2)]);
    stage.lose_messages(A, C);
    // C believes the restored copy only after three seconds of silence.
    stage.pass(5 * SECOND);
    stage.demand_path("decisions asked for");
    end_doubt(stage);
    let [one, other] = ["k{b}", "k{c}"].map(|key| stage.committed().value(key));
    stage.demand(HOLDS, "B and C agree", one == other);
}
