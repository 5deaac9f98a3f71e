//! The faults that know of groups. Each world adds its own.

use crate::groups::network::Cut;
use crate::groups::running::RunningGroups;
use crate::stage::Stage;

/// Links between groups may break or be cut in this turn.
pub fn strike(groups: &mut RunningGroups) {
    if groups.worlds.one_in(groups.worlds.plan.break_every) {
        groups.break_any_link();
    }
    if !groups.worlds.one_in(groups.worlds.plan.cut_every) {
        return;
    }
    // Both may be the same group: its leader calls the members to drain them.
    let from = groups.worlds.any_node().group;
    let to = groups.worlds.any_node().group;
    let nodes = if groups.worlds.rng.chance(1, 2) { u64::MAX } else { groups.worlds.rng.bits() };
    let until = groups.act(from, |world| world.soon(4_000));
    groups.worlds.note(from, || format!("IS CUT from group {to}, nodes {:b}", nodes & 31));
    groups.worlds.coverage.count("links cut");
    groups.network.forget_ended_cuts(groups.worlds.now());
    groups.network.cut(Cut { from, nodes, to, until });
    if groups.worlds.rng.chance(1, 2) {
        groups.network.cut(Cut { from: to, nodes: u64::MAX, to: from, until });
    }
}

/// Kills a majority of a group, and does not start it again.
pub fn take_quorum(groups: &mut RunningGroups, place: usize) {
    groups.worlds.note(place, || "LOSES ITS QUORUM".to_owned());
    groups.act(place, |world| {
        for node in world.nodes().len() / 2..world.nodes().len() {
            world.node(node).kill();
        }
    });
}
