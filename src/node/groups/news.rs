//! The *layout* says which Raft group owns which slots, and changes through the log. The apply
//! thread calls this file after it has applied entries. If the layout has changed, this file wakes
//! the thread `groups` and the blocked clients, and writes the change to the node's log file. It
//! also wakes `groups` for a new term, new metadata, or a change in the key locks of transactions.
//!
//! A layout's `order` is the move of slots that this node's own group is carrying out.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use nodesync_base::types::Term;
use nodesync_base::types::groups::{Layout, Ownership, SlotSet};

use crate::state::shared::Shared;

/// The layout and the revisions that the apply thread has reported last.
#[derive(Default)]
pub struct LayoutWatch {
    /// The revisions of layout and metadata, and the term.
    seen: (u64, u64, Term),
    locks_revision: u64,
    layout: Option<Arc<Layout>>,
    restored_empty: SlotSet,
}

impl LayoutWatch {
    /// Reports any change. Call it after entries were applied; `term` is that of the last entry.
    pub fn look(&mut self, shared: &Shared, term: Term) {
        let revision = shared.store.layout_revision();
        if revision == 0 {
            return;
        }
        // Calls may wait for a lock, and a new lock needs a watch on its coordinator.
        let locks_revision = shared.store.groups.locks.revision();
        if std::mem::replace(&mut self.locks_revision, locks_revision) != locks_revision
            && shared.groups.wants_locks.load(Ordering::SeqCst)
        {
            shared.groups.poke();
        }
        // A new term may mean that this node leads now, and has to finish a move of slots.
        let seen = (revision, shared.store.metadata().gossip_revision(), term);
        if std::mem::replace(&mut self.seen, seen) == seen {
            return;
        }
        shared.groups.poke();
        let Some(layout) = shared.store.layout() else { return };
        let before = self.layout.replace(Arc::clone(&layout));
        // Before its first layout a node has served all slots.
        let held = before.as_ref().map_or(SlotSet::new(true), |before| before.held());
        if held != layout.held() {
            shared.core.pops.all_changed();
        }
        let known =
            std::mem::replace(&mut self.restored_empty, shared.store.groups.restored_empty());
        let empty = self.restored_empty.without(&known);
        if !empty.is_empty() {
            log::error!(
                target: "FAILURE",
                "Slots {empty} came back empty: they moved to group {} after its backup was made",
                layout.own
            );
        }
        // A starting node replays old entries until it has reached the `awaited` index. Their
        // changes are no news.
        if before.is_none() || shared.core.awaited().is_none() {
            report(before.as_deref(), &layout);
        }
    }
}

fn report(before: Option<&Layout>, layout: &Layout) {
    let (own, groups, slots) = (layout.own, layout.groups.len(), layout.held().len());
    if layout.ownership != Ownership::Removed
        && before.is_none_or(|before| before.groups.len() != groups)
    {
        log::info!(
            target: "NodeSync",
            routine = true;
            "This is {}, with {slots} slots", layout.own_in_words()
        );
    }
    if let Some(before) = before {
        report_removals(before, layout);
    }
    for (number, group) in &layout.groups {
        let known = before.and_then(|before| before.groups.get(number));
        if known.is_some_and(|known| known.has_same_members(group) && known != group) {
            log::info!(target: "NodeSync", "Group {number} has moved to new addresses");
        }
    }
    match (before.and_then(|before| before.order), layout.order) {
        (None, Some(order)) => {
            log::info!(target: "NodeSync", "Moving slots {} to group {}", order.slots, order.to);
        }
        (Some(order), None) if layout.failure.is_empty() => {
            log::info!(target: "NodeSync", "Slots {} have gone to group {}", order.slots, order.to);
        }
        (Some(order), None) => {
            let (slots, why) = (order.slots, &layout.failure);
            log::warn!(target: "NodeSync", "The move of slots {slots} has ended early: {why}");
        }
        _ => {}
    }
    match (before.map(|before| &before.ownership), &layout.ownership) {
        (None, Ownership::Unconfirmed(_)) => log::warn!(
            target: "NodeSync",
            "Group {own} is restored: it serves no slot until all other groups have answered"
        ),
        (Some(Ownership::Unconfirmed(_)), Ownership::Valid) => {
            log::info!(
                target: "NodeSync",
                routine = true;
                "All groups agree: this one serves {slots} slots"
            );
        }
        (None | Some(Ownership::Valid | Ownership::Unconfirmed(_)), Ownership::Replaced) => {
            log::error!(
                target: "FAILURE",
                "A restored copy has taken the place of group {own}: stop this node. \
                 `nodesync status` says how to go back to its data"
            )
        }
        (before, Ownership::Removed) if before != Some(&Ownership::Removed) => log::warn!(
            target: "NodeSync",
            "Group {own} is removed: this node only forwards commands, and can be stopped once \
             `nodesync slots remove {own}` has ended"
        ),
        _ => {}
    }
}

fn report_removals(before: &Layout, layout: &Layout) {
    for group in
        before.remaining().filter(|group| *group != layout.own && layout.is_removed(*group))
    {
        log::info!(target: "NodeSync", "Group {group} is removed");
    }
    if layout.keeps_metadata() && !before.keeps_metadata() {
        log::info!(target: "NodeSync", "This group now keeps the cluster's users and functions");
    }
}
