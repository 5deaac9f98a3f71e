//! Operators demote and promote members, and take them out of leadership: at random while faults
//! strike, and in calm until each member has its [`Duty`](crate::state::node::Duty).

use nodesync_base::types::MemberChange;

use crate::features::Feature;
use crate::stage::Stage;
use crate::state::ids::{id_of, position_of};

/// At each look of the operators: perhaps asks a node to change the role of a member.
pub(super) fn change_roles(stage: &mut impl Stage) {
    // A scenario has no time of trouble, and chooses the roles itself.
    let may_change = stage.is_calm() || !stage.plan().trouble.is_zero();
    if !may_change || !stage.chance(1, if stage.is_calm() { 3 } else { 8 }) {
        return;
    }
    let due = || stage.oracle().members().iter().find_map(|member| stage.view().due_change(member));
    let Some(change) = (if stage.is_calm() { due() } else { draw_role(stage) }) else {
        return;
    };
    let asked = stage.any_node();
    stage.node(asked).ask_for_role(change);
}

fn draw_role(stage: &mut impl Stage) -> Option<MemberChange> {
    let id = id_of(stage.any_node());
    if !stage.plan().has(Feature::Standbys)
        || stage.plan().has(Feature::Maintenance) && stage.chance(1, 2)
    {
        let is_on = !stage.oracle().members().is_in_maintenance(id);
        return Some(MemberChange::Maintenance { id, is_on });
    }
    if stage.oracle().members().is_demoted(id) {
        // Damage that no start has found yet would become that of a voter.
        return stage.nodes()[position_of(id)].is_sound().then_some(MemberChange::EndStandby(id));
    }
    stage.view().may_lose_voter().then_some(MemberChange::Demote(id))
}
