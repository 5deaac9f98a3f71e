//! Slots move while each group's standby is dead, and its highest member is in maintenance.

use nodesync_base::types::groups::{GroupStep, SlotSet};

use super::ending::ATTEMPTS;
use super::federation::Federation;
use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::node::Duty;
use crate::state::{Address, SimEvent};
use crate::workloads::cluster::Cluster;

impl Federation {
    /// Plays the scene in calm, if the run changes roles.
    pub(super) fn move_beside_dead_standbys(&mut self) {
        let mut places = self.remaining();
        places.retain(|place| self.worlds[*place].nodes().len() >= 3);
        let plan = self.worlds[0].plan();
        if !plan.changes_roles() || places.is_empty() {
            return;
        }
        let duty_with = |feature, duty| if plan.has(feature) { duty } else { Duty::Voter };
        let lowest = duty_with(Feature::Standbys, Duty::Standby);
        let highest = duty_with(Feature::Maintenance, Duty::Maintenance);
        self.assign(&places, lowest, highest);
        if lowest == Duty::Standby {
            for &place in &places {
                self.act(place, |world| {
                    world.node(0).kill();
                });
            }
            self.move_without_standbys();
            for &place in &places {
                self.act(place, |world| world.schedule(world.now(), SimEvent::Start(0)));
            }
        }
        self.assign(&places, Duty::Voter, Duty::Voter);
        self.settle();
    }

    /// Gives these duties to the lowest and the highest node of some groups.
    fn assign(&mut self, places: &[usize], lowest: Duty, highest: Duty) {
        for &place in places {
            if let [first, .., last] = &mut self.worlds[place].machines()[..] {
                first.duty = lowest;
                last.duty = highest;
            }
        }
        self.wait("the highest voter on duty leads", RECOVERY_MAX, |cluster| {
            places.iter().all(|place| cluster.worlds[*place].view().all_do_their_duty())
        });
    }

    fn move_without_standbys(&mut self) {
        let order = self.draw_order();
        let destination = self.ownership.layouts().find(|(_, it)| it.own == order.to);
        let destination = destination.filter(|(place, _)| self.remaining().contains(place));
        let Some((group, _)) = destination else { return };
        let has_all = |cluster: &Federation| {
            let served = cluster.ownership.layout(group).map(|it| it.served()).unwrap_or_default();
            SlotSet::of(order.slots).without(&served).is_empty()
        };
        for _ in 0..ATTEMPTS {
            if has_all(self) || self.has_failed() || self.has_log_ahead() {
                return;
            }
            let node = self.worlds[group].nodes().len() - 1;
            self.give_order(Address { group, node }, GroupStep::Order(order));
            self.run_until(SERVICE_MAX, has_all);
        }
        self.wait("slots move while a standby is dead", RECOVERY_MAX, has_all);
    }
}
