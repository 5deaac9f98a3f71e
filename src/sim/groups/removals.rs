//! An operator drains groups and removes them, and the invariants of a removal. The nodes of a
//! removed group keep running, with their clients and their faults.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::{GroupStep, Layout, Order, Owner, Ownership, Stage};

use super::federation::Federation;
use super::state::inspectors::Purpose;
use super::state::links::Cut;
use crate::features::Feature;
use crate::stage::RECOVERY_MAX;
use crate::workloads::cluster::Cluster;

const NOT_NEEDED: &str = "a group leaves only when no other one needs it";

impl Federation {
    /// The places of the groups that no committed layout has removed.
    pub fn remaining(&self) -> Vec<usize> {
        let is_removed = |own: GroupId| self.ownership.layouts().any(|(_, it)| it.is_removed(own));
        let remains =
            |place: &usize| self.ownership.layout(*place).is_none_or(|it| !is_removed(it.own));
        (0..self.worlds.len()).filter(remains).collect()
    }

    /// The operator has a turn: it chooses a group, drains it, or asks it to leave.
    pub fn work_on_removal(&mut self) {
        if !self.removals.are_wanted || !self.all_have_entered() || !self.rng.chance(1, 3) {
            return;
        }
        let mut others = self.remaining();
        // A restore may have hidden for a moment that the only other group has left.
        self.removals.leaver.take_if(|leaver| others.len() < 2 || !others.contains(leaver));
        if self.removals.leaver.is_none() && others.len() > 1 && !self.calm {
            // Mostly the group with the metadata.
            let nth = self.rng.below(2) * self.rng.below(others.len() as u64);
            self.removals.leaver = Some(others[nth as usize]);
            self.removals.is_drained = false;
        }
        let Some(place) = self.removals.leaver else { return };
        let Some(layout) = self.ownership.layout(place) else { return };
        others.retain(|other| *other != place);
        let other = others[self.rng.below(others.len() as u64) as usize];
        let at = self.any_node();
        let destination = self.ownership.layout(other);
        match layout.held().ranges().next().zip(destination) {
            // A request that comes too early must be refused.
            Some(_) if self.rng.chance(1, 10) => self.give_order(at, GroupStep::Leave(layout.own)),
            Some(_) if layout.order.is_some() => {}
            Some((slots, to)) => {
                self.give_order(at, GroupStep::Order(Order { slots, to: to.own, rate: 0 }));
            }
            None if !self.removals.is_drained && layout.leaving.is_none() => {
                self.removals.is_drained = true;
                self.hide_last_change(place, other);
            }
            None => self.give_order(at, GroupStep::Leave(layout.own)),
        }
    }

    /// A user is added at the group that is about to leave, while another group cannot hear it.
    fn hide_last_change(&mut self, place: usize, other: usize) {
        if !self.calm && self.rng.chance(2, 3) {
            let until = self.now + Duration::from_millis(self.rng.below(1_500));
            self.links.cuts.push(Cut { from: place, nodes: u64::MAX, to: other, until });
            self.begin_task(place, Purpose::AddUser(format!("u{}", self.inspectors.tasks)));
        }
    }

    /// A removal that has begun completes, and all groups learn of all removals.
    pub fn remove_in_calm(&mut self) {
        let limit = self.now + RECOVERY_MAX;
        while self.removals.leaver.is_some() && !self.has_failed() && !self.has_log_ahead() {
            if self.now >= limit {
                return self.wait("a removal completes", Duration::ZERO, |_| false);
            }
            self.work_on_removal();
            self.run_turn();
        }
        self.wait("all groups learn of a removal", RECOVERY_MAX, |cluster| {
            let count = cluster.remaining().len();
            cluster.ownership.layouts().all(|(_, layout)| layout.remaining().count() == count)
        });
        if self.removals.are_wanted {
            self.settle();
        }
    }

    /// A group has committed an entry that has changed its layout.
    pub fn check_removals(&mut self, place: usize, before: &Layout, after: &Layout) {
        if before.has_removals() && after.lacks_removals_of(before) {
            self.fail("a removed group never comes back", format!("group {place}: {after:?}"));
        }
        if let Some((slots, _)) = after.owners.runs().find(|(_, it)| after.is_removed(it.group)) {
            self.fail("no slot belongs to a removed group", format!("group {place}: {slots}"));
        }
        let metadata = self.metadata_digest(place);
        if before.ownership == Ownership::Valid && after.ownership == Ownership::Removed {
            self.coverage.count("groups removed");
            self.worlds[place].coverage().exercise(Feature::Removals);
            self.check_not_needed(place, after);
            if before.keeps_metadata() {
                self.removals.last_metadata = Some(metadata);
            }
        }
        if matches!(before.ownership, Ownership::Unconfirmed(_)) && before.lacks_removals_of(after)
        {
            self.coverage.count("removals that a restored group had missed");
        }
        // A restore of a group that has had the role takes the metadata back in time.
        if self.restores.has_lost_users {
            return;
        }
        if self.ownership.layouts().filter(|(_, it)| it.keeps_metadata()).count() > 1 {
            self.fail("at most one group keeps the metadata", format!("group {place}"));
        }
        if after.keeps_metadata() && !before.keeps_metadata() {
            self.coverage.count("metadata handed over");
            if self.removals.last_metadata != Some(metadata) {
                self.fail("the role moves with the latest metadata", format!("group {place}"));
            }
        }
    }

    /// No other group waits for a `give` or a commit in the log of the group that has left, and
    /// none has given it slots that it has not owned.
    fn check_not_needed(&mut self, place: usize, left: &Layout) {
        // A backup may bring back what was rightly ended.
        let is_current = |(other, it): &(usize, Arc<Layout>)| {
            *other != place
                && it.ownership == Ownership::Valid
                && it.id_of(left.own) == left.id_of(left.own)
        };
        for (other, layout) in self.ownership.layouts().filter(is_current).collect::<Vec<_>>() {
            let lacks_give = layout.arriving.is_some_and(|it| {
                let given = Owner { group: layout.own, epoch: it.epoch };
                it.from == left.own && left.owners.get(it.slots.first) == given
            });
            let has_given = layout.leaving.is_some_and(|it| {
                (it.to.group, it.stage) == (left.own, Stage::Given)
                    && left.owners.get(it.slots.first).epoch < it.to.epoch
            });
            let lacks_commit = self.in_doubt(other).iter().any(|open| {
                let log = layout.id_of(layout.own).unwrap_or_default();
                let progress = self.transactions.get(&open.id);
                self.place_of(open.decider) == Some(place)
                    && progress.is_some_and(|it| it.is_committed && it.prepared_in.contains(&log))
            });
            if lacks_give || has_given || lacks_commit {
                self.fail(NOT_NEEDED, format!("group {other} needs group {place}: {layout:?}"));
            }
        }
    }
}
