//! An operator drains groups and removes them. The nodes of a removed group keep running, with
//! their clients and their faults.

use std::time::Duration;

use nodesync_base::types::groups::{GroupStep, Order};

use super::moves::give_order;
use crate::groups::network::Cut;
use crate::groups::running::RunningGroups;
use crate::groups::workloads::inspectors::Inspectors;

/// The operator who takes groups out of the cluster.
pub struct RemovalOperator {
    is_on: bool,
    leaver: Option<usize>,
    /// True once the leaver has been found without slots.
    is_drained: bool,
}

impl RemovalOperator {
    /// An operator who has chosen no group yet, and never does unless `is_on`.
    pub fn new(is_on: bool) -> RemovalOperator {
        RemovalOperator { is_on, leaver: None, is_drained: false }
    }

    /// True if the run removes groups.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// The place of the group that is to leave.
    pub fn leaver(&self) -> Option<usize> {
        self.leaver
    }

    /// The operator has a turn: it chooses a group, drains it, or asks it to leave.
    pub fn take_turn(&mut self, groups: &mut RunningGroups, inspectors: &mut Inspectors) {
        if !self.is_on
            || !groups.oracle.committed.all_have_entered()
            || !groups.worlds.rng.chance(1, 3)
        {
            return;
        }
        let mut others = groups.oracle.committed.remaining();
        // A restore may have hidden for a moment that the only other group has left.
        self.leaver.take_if(|leaver| others.len() < 2 || !others.contains(leaver));
        if self.leaver.is_none() && others.len() > 1 && !groups.worlds.is_calm() {
            // Mostly the group with the metadata.
            let nth = groups.worlds.rng.below(2) * groups.worlds.rng.below(others.len() as u64);
            self.leaver = Some(others[nth as usize]);
            self.is_drained = false;
        }
        let Some(place) = self.leaver else { return };
        let Some(layout) = groups.oracle.committed.layout(place) else { return };
        others.retain(|other| *other != place);
        let other = others[groups.worlds.rng.below(others.len() as u64) as usize];
        let at = groups.worlds.any_node();
        let destination = groups.oracle.committed.layout(other);
        match layout.held().ranges().next().zip(destination) {
            // A request that comes too early must be refused.
            Some(_) if groups.worlds.rng.chance(1, 10) => {
                give_order(groups, at, GroupStep::Leave(layout.own))
            }
            Some(_) if layout.order.is_some() => {}
            Some((slots, to)) => {
                give_order(groups, at, GroupStep::Order(Order { slots, to: to.own, rate: 0 }));
            }
            None if !self.is_drained && layout.leaving.is_none() => {
                self.is_drained = true;
                hide_last_change(groups, inspectors, place, other);
            }
            None => give_order(groups, at, GroupStep::Leave(layout.own)),
        }
    }
}

/// A user is added at the group that is about to leave, while another group cannot hear it.
fn hide_last_change(
    groups: &mut RunningGroups,
    inspectors: &mut Inspectors,
    place: usize,
    other: usize,
) {
    if !groups.worlds.is_calm() && groups.worlds.rng.chance(2, 3) {
        let until = groups.worlds.now() + Duration::from_millis(groups.worlds.rng.below(1_500));
        groups.network.cut(Cut { from: place, nodes: u64::MAX, to: other, until });
        inspectors.add_user(groups, place);
    }
}
