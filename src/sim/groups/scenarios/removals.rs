//! Scenarios in which the first group leaves the cluster.

use std::time::Duration;

use super::means::{A, B, C, MSET, end_doubt, leave_in_doubt, serves_tag};
use crate::groups::stage::ClusterStage;
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::SERVICE_MAX;

const SECOND: Duration = Duration::from_secs(1);

/// Moves all slots of A to C.
fn drain_first_group(stage: &mut ClusterStage) {
    let holds_none = |it: &ClusterStage| {
        it.committed().layout(A).is_some_and(|it| it.held().is_empty() && it.leaving.is_none())
    };
    let destination = stage.committed().layout(C).map(|layout| layout.own).unwrap_or_default();
    let held = stage.committed().layout(A).map(|layout| layout.held()).unwrap_or_default();
    for slots in held.ranges() {
        stage.expect(A, &format!("SLOTS MOVE {slots} {destination}"), "OK");
        stage.wait("a slot migration completes", SERVICE_MAX, |stage| {
            stage.committed().layout(A).is_some_and(|layout| layout.order.is_none())
        });
    }
    stage.wait("a slot migration completes", SERVICE_MAX, holds_none);
}

fn wait_for_removal(stage: &mut ClusterStage, places: &[usize]) {
    stage.wait("all groups learn of a removal", SERVICE_MAX, |stage| {
        places.iter().all(|it| stage.committed().layout(*it).is_some_and(|it| it.has_removals()))
    });
}

pub(super) fn remove_decider(stage: &mut ClusterStage) {
    stage.expect(A, "SLOTS REMOVE 1", "ERR");
    leave_in_doubt(stage, MSET, "OK", 4 * SECOND);
    drain_first_group(stage);
    stage.demand(OCCURS, "B is still in doubt", !stage.committed().in_doubt(B).is_empty());
    stage.expect(A, "SLOTS REMOVE 1", "TRYAGAIN");
    end_doubt(stage);
    stage.wait("all decisions are forgotten", SERVICE_MAX, |it| {
        it.committed().have_forgotten_decisions()
    });
    // B takes over the role, and has only C to tell it of the last user.
    stage.cut(A, B, 3 * SECOND);
    stage.expect(A, "ACL SETUSER last on; SLOTS REMOVE 1", "OK");
    wait_for_removal(stage, &[B, C]);
    stage.cut(A, C, 2 * SECOND);
    stage.expect(B, "ACL DELUSER last", "1");
    stage.expect(C, "MSET k{b} 2 k{c} 2; MGET k{a} k{b}", r#"["1", "2"]"#);
    stage.demand_path("metadata handed over");
    stage.pass(3 * SECOND);
    stage.expect(A, "MSET k{a} 3 k{b} 3; MGET k{a} k{b}", r#"["3", "3"]"#);
}

pub(super) fn restore_from_before_removal(stage: &mut ClusterStage) {
    stage.expect(A, MSET, "OK");
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
    [A, B].into_iter().for_each(|place| stage.back_up(place));
    drain_first_group(stage);
    stage.expect(C, "SLOTS REMOVE 1", "OK");
    wait_for_removal(stage, &[B, C]);

    // B needs no word of the removed group.
    stage.cluster.restore(B);
    stage.cut(A, B, 8 * SECOND);
    let serves = stage.run_until(7 * SECOND, |stage| serves_tag(stage, B, B));
    stage.demand(HOLDS, "B serves its slots again", serves);
    stage.lose_messages(A, B);

    stage.cluster.restore(A);
    wait_for_removal(stage, &[A]);
    stage.demand_path("removals that a restored group had missed");
    stage.demand(HOLDS, "A stays removed", stage.committed().remaining() == [B, C]);
    stage.settle();
    stage.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
}
