//! Scenarios in which a node misses the entry of a group into the cluster.

use std::sync::Arc;

use nodesync_base::codec::ByteForm;
use nodesync_groups::{Addressed, Body, Call, GroupInput, Response};

use super::stage::{A, B, HOLDS};
use crate::groups::federation::Federation;
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;

impl Federation {
    /// The request of B's leader is held up, and another leader brings the group in.
    pub(super) fn refuse_admission_late(&mut self) {
        self.run_to("B asks for admission", |it| it.request_for_admission().is_some());
        let Some((asker, number)) = self.request_for_admission() else { return };
        self.links.under_way.clear();
        self.worlds[B].machines()[asker.node].paused = true;
        self.run_to("B enters", |it| it.ownership.layout(B).is_some());
        self.act(B, |world| world.threads(asker.node).resume());
        self.run_to("the former leader learns of that", |cluster| {
            let process = cluster.worlds[B].nodes()[asker.node].process.as_ref();
            process.is_some_and(|it| it.writer.store().layout().is_some())
        });
        self.run_turn();
        // A would answer so if B had left again meanwhile.
        let refusal =
            Response { body: Body::Refused("the group was removed".into()), owners: None };
        self.receive_message(asker, GroupInput::Response(number, refusal.to_bytes()));
    }

    /// The caller and the number of B's request, while it travels.
    fn request_for_admission(&self) -> Option<(Address, u64)> {
        self.links.under_way.values().find_map(|message| {
            let GroupInput::Call { way, number, bytes } = &message.input else { return None };
            let (caller, _) = self.links.all[*way as usize].ends[0];
            let is_admit = matches!(Addressed::from_bytes(bytes).ok()?.call, Call::Admit(_));
            (is_admit && caller.group == B).then_some((caller, *number))
        })
    }

    pub(super) fn read_feed_at_lagging_node(&mut self) {
        // The first node of each group answers the newcomers, so it must not lag.
        const LAGGING: usize = 1;
        // The reader waits while another reference to the inbox of its call exists.
        let _pause = Arc::clone(self.listeners.call.get_or_insert_default());
        self.run_to("A admits B", |cluster| {
            let process = cluster.worlds[A].nodes()[LAGGING].process.as_ref();
            process.is_some_and(|it| it.writer.store().layout().is_some())
        });
        self.act(A, |world| world.threads(LAGGING).stall_apply(true));
        self.run_to("all groups enter", Federation::all_have_entered);
        self.ask_for_changes_at(A, LAGGING);
        self.run_turn();
        self.act(A, |world| world.threads(LAGGING).stall_apply(false));
        self.wait("a reader gets a position", SERVICE_MAX, |it| {
            !it.listeners.position.0.is_empty()
        });
        self.demand(HOLDS, "the position names all groups", self.listeners.position.0.len() == 3);
    }
}
