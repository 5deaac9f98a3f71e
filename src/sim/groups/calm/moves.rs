//! In calm an ordered move completes. It does so although its destination loses its quorum for an
//! hour, and while each group's standby is dead and its highest member is in maintenance.

use std::time::Duration;

use nodesync_base::types::groups::{GroupStep, Order, SlotSet, Stage};

use crate::features::Feature;
use crate::groups::operators::moves::{draw_order, give_order};
use crate::groups::operators::strikes::take_quorum;
use crate::groups::stage::{ATTEMPTS, ClusterStage};
use crate::nemesis::strikes::calm_down;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage as _};
use crate::state::node::Duty;
use crate::state::{Address, SimEvent};
use crate::workloads::cluster::Cluster;

/// The time for which a destination has no quorum.
const OUTAGE: Duration = Duration::from_secs(3_600);

/// An order completes, also if its destination loses its quorum on the way.
pub fn move_in_calm(stage: &mut ClusterStage) {
    let order = draw_order(&mut stage.cluster.groups);
    let destination = stage.committed().layouts().find(|(_, it)| it.own == order.to);
    let destination =
        destination.filter(|(place, _)| stage.committed().remaining().contains(place));
    let Some((place, _)) = destination else { return };
    let has_all = |stage: &ClusterStage| {
        let served = stage.committed().layout(place).map(|it| it.served()).unwrap_or_default();
        SlotSet::of(order.slots).without(&served).is_empty()
    };
    for attempt in 0..ATTEMPTS {
        if has_all(stage) || stage.has_failed() || stage.cluster.groups.has_log_ahead() {
            return;
        }
        let at = stage.any_node();
        give_order(&mut stage.cluster.groups, at, GroupStep::Order(order));
        if attempt == 0 && stage.worlds().plan.has_outage {
            suffer_outage(stage, place, order);
        }
        stage.run_until(Duration::from_secs(1), has_all);
        stage.settle();
    }
    stage.wait("a slot migration completes", SERVICE_MAX, has_all);
}

/// The destination of an order loses its quorum for an hour, if possible during the move.
fn suffer_outage(stage: &mut ClusterStage, place: usize, order: Order) {
    let is_frozen =
        |it: &ClusterStage| it.committed().layouts().any(|(_, it)| it.frozen().is_some());
    let has_begun = |stage: &ClusterStage| {
        stage
            .committed()
            .layouts()
            .any(|(_, it)| it.leaving.is_some_and(|it| it.to.group == order.to))
    };
    stage.run_until(Duration::from_secs(1), has_begun);
    take_quorum(&mut stage.cluster.groups, place);
    stage.worlds_mut().coverage.count("hours without a quorum");
    // Before `give`, the source ends the attempt by itself. After it, the slots wait.
    let is_free = |stage: &ClusterStage| {
        let mut others = stage.committed().layouts().filter(|(other, _)| *other != place);
        !is_frozen(stage)
            && others.all(|(_, it)| it.leaving.is_none_or(|it| it.stage == Stage::Given))
    };
    stage.wait("a dead destination locks no slot", SERVICE_MAX, is_free);
    stage.cluster.groups.leap(OUTAGE);
    stage.run_until(Duration::from_secs(1), |_| false);
    stage.act(place, calm_down);
}

/// Slots move beside dead standbys and members in maintenance, if the run changes roles.
pub fn move_beside_dead_standbys(stage: &mut ClusterStage) {
    let mut places = stage.committed().remaining();
    places.retain(|place| stage.worlds()[*place].nodes().len() >= 3);
    let plan = stage.worlds()[0].plan();
    if !plan.changes_roles() || places.is_empty() {
        return;
    }
    let duty_with = |feature, duty| if plan.has(feature) { duty } else { Duty::Voter };
    let lowest = duty_with(Feature::Standbys, Duty::Standby);
    let highest = duty_with(Feature::Maintenance, Duty::Maintenance);
    assign(stage, &places, lowest, highest);
    if lowest == Duty::Standby {
        for &place in &places {
            stage.act(place, |world| {
                world.node(0).kill();
            });
        }
        move_without_standbys(stage);
        for &place in &places {
            stage.act(place, |world| world.schedule(world.now(), SimEvent::Start(0)));
        }
    }
    assign(stage, &places, Duty::Voter, Duty::Voter);
    stage.settle();
}

/// Gives these duties to the lowest and the highest node of some groups.
fn assign(stage: &mut ClusterStage, places: &[usize], lowest: Duty, highest: Duty) {
    for &place in places {
        if let [first, .., last] = &mut stage.worlds_mut()[place].machines()[..] {
            first.duty = lowest;
            last.duty = highest;
        }
    }
    stage.wait("the highest voter on duty leads", RECOVERY_MAX, |stage| {
        places.iter().all(|place| stage.worlds()[*place].view().all_do_their_duty())
    });
}

fn move_without_standbys(stage: &mut ClusterStage) {
    let order = draw_order(&mut stage.cluster.groups);
    let destination = stage.committed().layouts().find(|(_, it)| it.own == order.to);
    let destination =
        destination.filter(|(place, _)| stage.committed().remaining().contains(place));
    let Some((group, _)) = destination else { return };
    let has_all = |stage: &ClusterStage| {
        let served = stage.committed().layout(group).map(|it| it.served()).unwrap_or_default();
        SlotSet::of(order.slots).without(&served).is_empty()
    };
    for _ in 0..ATTEMPTS {
        if has_all(stage) || stage.has_failed() || stage.cluster.groups.has_log_ahead() {
            return;
        }
        let node = stage.worlds()[group].nodes().len() - 1;
        give_order(&mut stage.cluster.groups, Address { group, node }, GroupStep::Order(order));
        stage.run_until(SERVICE_MAX, has_all);
    }
    stage.wait("slots move while a standby is dead", RECOVERY_MAX, has_all);
}
