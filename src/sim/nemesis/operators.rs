//! The operators of the cluster: they add nodes, remove them, and start what has joined.
//!
//! A machine is *out* while it is no member. It then has an empty directory and no process. An
//! operator asks any node to add it, and starts it once the change is committed. A removed node
//! stops when its peers tell it so, or when an operator does. Then its directory is deleted, and
//! the machine may come back under its old id.
//!
//! In calm all machines become members again, so that a run ends with everybody at work.

use std::time::Duration;

use nodesync_base::types::MemberChange;

use super::roles::change_roles;
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::SimEvent;
use crate::state::node::SimNode;

/// The time between two looks of the operators.
const LOOK: Duration = Duration::from_millis(50);

/// The operators look at the cluster, and perhaps change it.
pub fn operate(stage: &mut impl Stage) {
    stage.wake_after(LOOK, SimEvent::Operate);
    for node in 0..stage.nodes().len() {
        let member = stage.oracle().members().get(stage.nodes()[node].id);
        let directory = member.map(|m| m.directory);
        let is_member = member.is_some();
        let is_let_in = directory == Some(stage.nodes()[node].incarnation);
        if stage.nodes()[node].is_out && is_let_in {
            stage.machines()[node].is_out = false;
            stage.threads(node).start_again(100);
        }
        stage.node(node).upgrade();
        // A removed node that nobody has told of it may go on for a while.
        if !stage.nodes()[node].is_out && !is_member && (stage.is_calm() || stage.chance(1, 20)) {
            stage.node(node).take_out();
        }
    }
    let every = if stage.is_calm() { 4 } else { stage.plan().change_every };
    if every > 0 && stage.chance(1, every) {
        change_members(stage);
    }
    if stage.plan().changes_roles() {
        change_roles(stage);
    }
}

/// Asks any node to add or remove a member.
fn change_members(stage: &mut impl Stage) {
    let asked = stage.any_node();
    let Some(change) = draw_change(stage) else { return };
    stage.node(asked).ask_for_change(&change);
}

/// A change that leaves a cluster which survives what the faults may do to it.
fn draw_change(stage: &mut impl Stage) -> Option<MemberChange> {
    let out = |node: &&SimNode| node.is_out && stage.oracle().members().get(node.id).is_none();
    let newcomer = stage.nodes().iter().find(out).map(|node| (node.id, node.incarnation));
    if let Some((id, directory)) = newcomer
        && (stage.is_calm() || stage.chance(1, 2))
    {
        let is_standby = stage.plan().has(Feature::Standbys) && stage.chance(1, 2);
        return Some(MemberChange::Add { id, directory, address: String::new(), is_standby });
    }
    let size = stage.oracle().members().ids().count() as u64;
    let rank = stage.below(size.max(1)) as usize;
    let chosen = stage.oracle().members().ids().nth(rank)?;
    stage.view().may_lose_voter().then_some(MemberChange::Remove(chosen))
}
