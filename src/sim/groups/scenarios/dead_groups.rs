//! Scenarios in which an operator asks for the removal of the silent group C.

use std::time::Duration;

use super::means::{A, B, C, commits, move_tag, order_tag, serves_tag};
use super::removals::wait_for_removal;
use crate::groups::stage::{ATTEMPTS, ClusterStage, Pending, follower};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;

const SECOND: Duration = Duration::from_secs(1);

/// After this silence all groups have agreed that a group is dead.
const SILENCE: Duration = Duration::from_secs(11);

/// Begins a transaction on a key of A that C decides, although C has no slots. A node that sends
/// keyspace notifications takes the messages of a pipeline into its own group's log.
fn publish_between_writes(stage: &mut ClusterStage) -> Pending {
    stage.worlds_mut()[C].plan_mut().notifying_node = Some(follower(C).node);
    stage.send_together(C, &["INCR n{a}; PUBLISH c m"; 5].join("; "))
}

fn kill_group(stage: &mut ClusterStage) {
    (0..stage.worlds()[C].nodes().len()).for_each(|node| stage.kill(Address { group: C, node }));
}

/// Asks a node to remove C, and repeats that as the tool does. True once the node confirms it.
fn ask_for_removal(stage: &mut ClusterStage, at: Address) -> bool {
    let number = stage.committed().layout(C).map(|layout| layout.own).unwrap_or_default();
    (0..ATTEMPTS).any(|_| {
        let pending = stage.send_lines(at, &format!("SLOTS REMOVE {number}"));
        let reply = stage.reply(&pending);
        stage.pass(SECOND / 5);
        reply == "OK"
    })
}

fn expect_refusal(stage: &mut ClusterStage, at: Address, fact: &str) {
    let is_confirmed = ask_for_removal(stage, at);
    stage.demand(HOLDS, fact, !is_confirmed && stage.committed().remaining() == [A, B, C]);
}

pub(super) fn remove_dead_group(stage: &mut ClusterStage) {
    stage.expect(C, "SET k{c} 1; ACL SETUSER early on", "OK");
    move_tag(stage, C, C, A);
    kill_group(stage);
    stage.pass(SILENCE);
    // B logs the removal with its own copy of the metadata, which must not replace a newer one.
    stage.cut(A, B, SECOND);
    stage.expect(A, "ACL SETUSER late on", "OK");
    let is_confirmed = ask_for_removal(stage, follower(B));
    stage.demand(HOLDS, "C is removed", is_confirmed);
    wait_for_removal(stage, &[A, B]);
    stage.expect(B, "ACL DELUSER early late", "2");

    stage.revive(C);
    wait_for_removal(stage, &[C]);
    stage.pass(2 * SECOND);
    stage.demand(HOLDS, "C stays removed", stage.committed().remaining() == [A, B]);
    stage.expect(C, "MSET k{a} 2 k{b} 2; MGET k{a} k{b} k{c}", r#"["2", "2", "1"]"#);
}

pub(super) fn keep_needed_group(stage: &mut ClusterStage) {
    stage.expect(C, "MSET k{b} 1 k{c} 1", "OK");
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
    kill_group(stage);
    stage.pass(SILENCE);
    expect_refusal(stage, follower(A), "a group with slots stays");
    stage.revive(C);
    move_tag(stage, C, C, A);

    keep_decider(stage);

    // Only the log of B has the order, and the operator asks A.
    kill_group(stage);
    order_tag(stage, B, B, C);
    stage.pass(SILENCE);
    expect_refusal(stage, follower(A), "the destination of a move stays");
    stage.revive(C);
    stage.settle();
    stage.demand(HOLDS, "the move completes", serves_tag(stage, C, B));
    stage.expect(A, "MGET n{a} k{b} k{c}", r#"["5", "1", "1"]"#);
}

/// C acknowledges a commit and dies. A is in doubt, but one of its nodes has not applied that.
fn keep_decider(stage: &mut ClusterStage) {
    let lagging = follower(A);
    stage.pass(SECOND);
    stage.act(A, |world| world.threads(lagging.node).stall_apply(true));
    let before = commits(stage);
    let pending = publish_between_writes(stage);
    stage.run_to("C commits", |stage| commits(stage) > before);
    stage.cut(A, C, SILENCE);
    stage.expect_reply(&pending, "0");
    kill_group(stage);
    stage.lose_messages(A, C);
    stage.pass(SILENCE);
    stage.demand(OCCURS, "A is in doubt", !stage.committed().in_doubt(A).is_empty());
    expect_refusal(stage, lagging, "a lagging node removes no decider");
    stage.act(A, |world| world.threads(lagging.node).stall_apply(false));
    expect_refusal(stage, follower(B), "a decider stays");
    stage.revive(C);
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
}

/// B logs the removal, and a partition hides that from A, which hears C again.
pub(super) fn return_amid_removal(stage: &mut ClusterStage) {
    const PARTITION: Duration = Duration::from_secs(15);
    stage.expect(A, "SET k{a} 1", "OK");
    move_tag(stage, C, C, A);
    stage.cut(A, C, SILENCE);
    stage.cut(B, C, SILENCE + PARTITION);
    stage.pass(SILENCE);
    stage.cut(A, B, PARTITION);
    let is_confirmed = ask_for_removal(stage, follower(B));
    stage.demand(OCCURS, "B removes C", is_confirmed);

    stage.pass(SECOND);
    order_tag(stage, A, A, C);
    let pending = publish_between_writes(stage);
    let depends_on_c = stage.run_until(PARTITION - 4 * SECOND, |stage| {
        !stage.committed().in_doubt(A).is_empty()
            || stage.committed().layout(A).is_some_and(|layout| layout.leaving.is_some())
    });
    stage.demand(HOLDS, "A begins nothing that depends on C", !depends_on_c);
    let waits = stage.committed().layout(A).is_some_and(|layout| layout.order.is_some());
    stage.demand(OCCURS, "A still has the order", waits);
    wait_for_removal(stage, &[A, C]);
    stage.reply(&pending);
    stage.settle();
    stage.expect(C, "GET k{a}", r#""1""#);
}
