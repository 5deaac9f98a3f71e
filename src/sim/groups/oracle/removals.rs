//! The invariants of the removal of a group: no other group needs it, it never comes back, and the
//! next metadata group begins with its latest metadata.

use std::sync::Arc;

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::{Layout, Owner, Ownership, Stage};

use super::committed::CommittedStates;
use super::transactions::TransactionChecker;
use crate::features::Feature;
use crate::groups::worlds::Worlds;
use crate::workloads::cluster::Cluster;

const NOT_NEEDED: &str = "a group leaves only when no other one needs it";

/// Follows the metadata from one metadata group to the next.
#[derive(Default)]
pub struct RemovalChecker {
    /// The digest of the metadata with which the latest metadata group has left.
    last_metadata: Option<u64>,
    has_lost_metadata: bool,
}

impl RemovalChecker {
    /// The group with this id is about to be restored.
    pub fn note_restore(&mut self, committed: &CommittedStates, group: GroupId) {
        let keeper = committed.layouts().map(|(_, it)| it.metadata_group()).max();
        self.has_lost_metadata |= Some(group) <= keeper;
    }

    /// True once a group was restored that keeps the metadata, or has kept it.
    pub fn has_lost_metadata(&self) -> bool {
        self.has_lost_metadata
    }

    /// A group has committed an entry that has changed its layout.
    pub fn check_removals(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        transactions: &TransactionChecker,
        place: usize,
        before: &Layout,
        after: &Layout,
    ) {
        if before.has_removals() && after.lacks_removals_of(before) {
            worlds.fail("a removed group never comes back", format!("group {place}: {after:?}"));
        }
        if let Some((slots, _)) = after.owners.runs().find(|(_, it)| after.is_removed(it.group)) {
            worlds.fail("no slot belongs to a removed group", format!("group {place}: {slots}"));
        }
        let metadata = committed.metadata_digest(place);
        if before.ownership == Ownership::Valid && after.ownership == Ownership::Removed {
            worlds.coverage.count("groups removed");
            worlds[place].coverage().exercise(Feature::Removals);
            check_not_needed(worlds, committed, transactions, place, after);
            if before.keeps_metadata() {
                self.last_metadata = Some(metadata);
            }
        }
        if matches!(before.ownership, Ownership::Unconfirmed(_)) && before.lacks_removals_of(after)
        {
            worlds.coverage.count("removals that a restored group had missed");
        }
        // A restore of a group that has had the role takes the metadata back in time.
        if self.has_lost_metadata {
            return;
        }
        if committed.layouts().filter(|(_, it)| it.keeps_metadata()).count() > 1 {
            worlds.fail("at most one group keeps the metadata", format!("group {place}"));
        }
        if after.keeps_metadata() && !before.keeps_metadata() {
            worlds.coverage.count("metadata handed over");
            if self.last_metadata != Some(metadata) {
                worlds.fail("the role moves with the latest metadata", format!("group {place}"));
            }
        }
    }
}

/// No other group waits for a `give` or a commit in the log of the group that has left, and
/// none has given it slots that it has not owned.
fn check_not_needed(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    transactions: &TransactionChecker,
    place: usize,
    left: &Layout,
) {
    // A backup may bring back what was rightly ended.
    let is_current = |(other, it): &(usize, Arc<Layout>)| {
        *other != place
            && it.ownership == Ownership::Valid
            && it.id_of(left.own) == left.id_of(left.own)
    };
    for (other, layout) in committed.layouts().filter(is_current).collect::<Vec<_>>() {
        let lacks_give = layout.arriving.is_some_and(|it| {
            let given = Owner { group: layout.own, epoch: it.epoch };
            it.from == left.own && left.owners.get(it.slots.first) == given
        });
        let has_given = layout.leaving.is_some_and(|it| {
            (it.to.group, it.stage) == (left.own, Stage::Given)
                && left.owners.get(it.slots.first).epoch < it.to.epoch
        });
        let lacks_commit = committed.in_doubt(other).iter().any(|open| {
            let log = layout.id_of(layout.own).unwrap_or_default();
            committed.place_of(open.decider) == Some(place)
                && transactions.is_committed_for(open.id, log)
        });
        if lacks_give || has_given || lacks_commit {
            worlds.fail(NOT_NEEDED, format!("group {other} needs group {place}: {layout:?}"));
        }
    }
}
