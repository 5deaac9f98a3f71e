//! The means of all scenarios: three groups with one hash tag each, and a transaction between them.

use std::time::Duration;

use nodesync_base::types::groups::{GroupStep, Order, SlotRange};
use nodesync_store::slot::slot_number;

use crate::groups::operators::moves::give_order;
use crate::groups::stage::{ClusterStage, Pending, follower};
use crate::scenario::OCCURS;
use crate::stage::SERVICE_MAX;
use crate::state::{Address, TAGS};
use crate::workloads::cluster::Cluster;

/// The places of the groups. They own the keys with the tags `{a}`, `{b}` and `{c}`.
pub const A: usize = 0;

pub const B: usize = 1;

pub const C: usize = 2;

/// A transaction of A, which decides it, and B.
pub const MSET: &str = "MSET k{a} 1 k{b} 1";

/// Founds the groups, and gives each its tag.
pub(super) fn set_stage(stage: &mut ClusterStage) {
    stage.settle();
    stage.wait("all groups raise their levels", SERVICE_MAX, |stage| {
        let known = |place: usize| stage.worlds()[place].plan().initial_level();
        [A, B, C].into_iter().all(|place| stage.committed().level(place) == known(place))
    });
    for place in [B, C] {
        move_tag(stage, place, A, place);
    }
    // One round of gossip tells every node of the levels and the owners.
    stage.pass(Duration::from_millis(600));
}

/// Orders the move of a tag's slot.
pub(super) fn order_tag(stage: &mut ClusterStage, tag: usize, from: usize, to: usize) {
    let slot = slot_number(TAGS[tag].as_bytes());
    let Some(layout) = stage.committed().layout(to) else { return };
    let order = Order { slots: SlotRange { first: slot, last: slot }, to: layout.own, rate: 0 };
    give_order(&mut stage.cluster.groups, follower(from), GroupStep::Order(order));
}

/// Moves a tag's slot, and waits for the end.
pub(super) fn move_tag(stage: &mut ClusterStage, tag: usize, from: usize, to: usize) {
    order_tag(stage, tag, from, to);
    stage.wait("a slot migration completes", SERVICE_MAX, |it| serves_tag(it, to, tag));
    stage.settle();
}

pub(super) fn serves_tag(stage: &ClusterStage, place: usize, tag: usize) -> bool {
    stage.committed().layout(place).is_some_and(|it| it.serves(slot_number(TAGS[tag].as_bytes())))
}

/// The number of transactions that their deciders have committed.
pub(super) fn commits(stage: &ClusterStage) -> usize {
    stage.oracle().committed_transactions()
}

/// Sends a transaction to a node, and goes on until B has prepared it for the decider A.
pub(super) fn prepare(stage: &mut ClusterStage, at: Address, lines: &str) -> Pending {
    let pending = stage.send_lines(at, lines);
    stage.run_to("B prepares", |stage| !stage.committed().in_doubt(B).is_empty());
    let deciders: Vec<_> = stage
        .committed()
        .in_doubt(B)
        .iter()
        .map(|it| stage.committed().place_of(it.decider))
        .collect();
    stage.demand(OCCURS, "A is the decider", deciders == [Some(A)]);
    pending
}

/// Sends a transaction to a node, and goes on until A has committed it.
pub(super) fn decide(stage: &mut ClusterStage, at: Address, lines: &str) -> Pending {
    let before = commits(stage);
    let pending = prepare(stage, at, lines);
    stage.run_to("A commits", |stage| commits(stage) > before);
    pending
}

/// Commits a transaction at A, with this reply. B does not hear of that for a time.
pub(super) fn leave_in_doubt(stage: &mut ClusterStage, lines: &str, reply: &str, time: Duration) {
    let pending = decide(stage, follower(A), lines);
    stage.cut(A, B, time);
    stage.expect_reply(&pending, reply);
}

/// B must still be in doubt. Waits until it is so no more.
pub(super) fn end_doubt(stage: &mut ClusterStage) {
    stage.demand(OCCURS, "B is still in doubt", !stage.committed().in_doubt(B).is_empty());
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
}
