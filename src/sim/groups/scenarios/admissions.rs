//! Scenarios in which a node misses the entry of a group into the cluster.

use nodesync_base::codec::ByteForm;
use nodesync_groups::{Addressed, Body, Call, GroupInput, Response};

use super::means::{A, B};
use crate::groups::stage::ClusterStage;
use crate::scenario::HOLDS;
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;

/// The request of B's leader is held up, and another leader brings the group in.
pub(super) fn refuse_admission_late(stage: &mut ClusterStage) {
    stage.run_to("B asks for admission", |it| request_for_admission(it).is_some());
    let Some((asker, number)) = request_for_admission(stage) else { return };
    stage.cluster.groups.network.drop_messages();
    stage.worlds_mut()[B].machines()[asker.node].paused = true;
    stage.run_to("B enters", |it| it.committed().layout(B).is_some());
    stage.act(B, |world| world.threads(asker.node).resume());
    stage.run_to("the former leader learns of that", |stage| {
        let process = stage.worlds()[B].nodes()[asker.node].process.as_ref();
        process.is_some_and(|it| it.writer.store().layout().is_some())
    });
    stage.cluster.run_turn();
    // A would answer so if B had left again meanwhile.
    let refusal = Response { body: Body::Refused("the group was removed".into()), owners: None };
    stage.cluster.groups.receive_message(asker, GroupInput::Response(number, refusal.to_bytes()));
}

/// The caller and the number of B's request, while it travels.
fn request_for_admission(stage: &ClusterStage) -> Option<(Address, u64)> {
    stage.cluster.groups.network.under_way().find_map(|input| {
        let GroupInput::Call { link_id, number, bytes } = input else { return None };
        let caller = stage.cluster.groups.network.caller(*link_id as usize);
        let is_admit = matches!(Addressed::from_bytes(bytes).ok()?.call, Call::Admit(_));
        (is_admit && caller.group == B).then_some((caller, *number))
    })
}

pub(super) fn read_feed_at_lagging_node(stage: &mut ClusterStage) {
    // The first node of each group answers the newcomers, so it must not lag.
    const LAGGING: usize = 1;
    let _pause = stage.cluster.listeners.pause();
    stage.run_to("A admits B", |stage| {
        let process = stage.worlds()[A].nodes()[LAGGING].process.as_ref();
        process.is_some_and(|it| it.writer.store().layout().is_some())
    });
    stage.act(A, |world| world.threads(LAGGING).stall_apply(true));
    stage.run_to("all groups enter", |it| it.committed().all_have_entered());
    stage.cluster.listeners.ask_for_changes_at(&mut stage.cluster.groups, A, LAGGING);
    stage.cluster.run_turn();
    stage.act(A, |world| world.threads(LAGGING).stall_apply(false));
    stage.wait("a reader gets a position", SERVICE_MAX, |it| {
        !it.oracle().feed.position().0.is_empty()
    });
    stage.demand(
        HOLDS,
        "the position names all groups",
        stage.oracle().feed.position().0.len() == 3,
    );
}
