//! Whether a request is admitted, and which route it takes, depends on the state of the node: its
//! feature level, its free memory, its groups. The connection copies that state once before it
//! parses requests, so that the commands need no access to the node.

use std::mem;

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Consistency, Index};

use crate::connection::Connection;
use crate::node_view::{NodeView, is_level_awaited};

impl Connection {
    /// Copies the node's state into the connection, then calls `take_requests`.
    #[inline]
    pub(crate) fn parse<T>(
        &mut self,
        view: &impl NodeView,
        take_requests: impl FnOnce(&mut Connection) -> T,
    ) -> T {
        // As in Redis, a pushed message that is already waiting precedes the replies to further
        // requests.
        if view.pushed_bytes() > 0 && self.is_before_requests() {
            self.take_pushes(view, Index::MAX);
        }
        // Without pipelines, every other call has no request to admit or to launch.
        if !self.reader.is_empty() || !self.run().is_empty() || self.runs.has_others() {
            self.copy_node_state(view);
        }
        let before = self.state.refused_for_memory();
        let taken = take_requests(self);
        let refused = self.state.refused_for_memory() - before;
        if refused > 0 {
            view.count_refused_for_memory(refused);
        }
        taken
    }

    #[inline]
    fn copy_node_state(&mut self, view: &impl NodeView) {
        let node = &mut self.state.node;
        node.growth_refusal = view.growth_refusal();
        // Read the flag before the level. Otherwise a wait that has just ended could be paired with
        // the old level.
        node.is_level_pending = is_level_awaited(view);
        node.level = view.level();
        if !node.level.rules().has_databases {
            node.has_restored_databases = view.store().published.has_other_databases();
        }
        // The time of the turn would not do: the node may have been frozen since, and have read
        // these requests afterwards.
        if !self.reader.is_empty() {
            node.has_lease = view.now() < view.store().users().lease_end();
        }
        node.has_groups = view.store().has_groups();
        node.refuses_writes = view.store().following.refuses_writes();
        node.is_at_standby = view.is_standby();
        node.clock = view.clock();
        node.is_monitored = view.is_monitored();
        self.state.set_counts_keys(view.counts_keys());
        let profile = self.profile();
        if self.state.node.has_groups
            && (profile.is_slot_aware() || profile.consistency == Consistency::Eventual)
        {
            self.note_foreign_slots(view);
        }
    }

    /// Notes which slots other groups own.
    #[cold]
    fn note_foreign_slots(&mut self, view: &impl NodeView) {
        let store = view.store();
        let revision = store.layout_revision();
        if mem::replace(&mut self.redirects_revision, revision) != revision
            && let Some(layout) = store.layout()
        {
            // The old owner of arriving slots may already redirect clients here. Do not send them
            // back.
            let arriving =
                layout.arriving.map(|arrival| SlotSet::of(arrival.slots)).unwrap_or_default();
            let foreign = SlotSet::new(true).without(&layout.held().or(&arriving));
            self.state.node.foreign_slots = Some(foreign);
        }
    }
}
