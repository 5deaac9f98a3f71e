//! The operators of the cluster: they add nodes, remove them, and start what has joined.
//!
//! A machine is *out* while it is no member. It then has an empty directory and no process. An
//! operator asks any node to add it, and starts it once the change is committed, as `--join` does.
//! Or the operator starts it at once with the members as its peers, and the node itself decides
//! when to ask. A removed node stops when its peers tell it so, or when an operator does. Then its
//! directory is deleted, and the machine may come back under its old id.
//!
//! In calm all machines become members again, so that a run ends with everybody at work.

use std::time::Duration;

use nodesync_base::types::{MemberChange, Members};
use nodesync_raft::replica::{Input, Newcomer};

use super::roles::change_roles;
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::SimEvent;
use crate::state::ids::position_of;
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
        if stage.nodes()[node].is_newcomer {
            follow_newcomer(stage, node, is_let_in);
            continue;
        }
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
    // At epoch 0, nodes with different lists refuse each other.
    let may_name_peers = stage.oracle().members().epoch() > 0;
    match draw_change(stage) {
        Some(MemberChange::Add { id, is_standby: false, .. })
            if may_name_peers && stage.chance(1, 2) =>
        {
            start_with_peers(stage, position_of(id));
        }
        Some(change) => stage.node(asked).ask_for_change(&change),
        None => {}
    }
}

/// Starts an empty node with the present members as its peers.
fn start_with_peers(stage: &mut impl Stage, node: usize) {
    let id = stage.nodes()[node].id;
    let ids = Vec::from_iter(stage.oracle().members().ids().filter(|it| *it != id).chain([id]));
    let machine = &mut stage.machines()[node];
    (machine.is_out, machine.is_newcomer) = (false, true);
    machine.named_members = Some(Members::founders(&ids));
    stage.threads(node).start_again(100);
}

/// Does the work of a newcomer's thread `join`, and follows its advice.
fn follow_newcomer(stage: &mut impl Stage, node: usize, is_let_in: bool) {
    let SimNode { id, incarnation: directory, .. } = stage.nodes()[node];
    let Some(process) = &stage.nodes()[node].process else { return };
    let (replica, committed) = (process.shell.replica(), stage.oracle().members().clone());
    match replica.newcomer() {
        _ if !replica.is_blank() => stage.machines()[node].is_newcomer = false,
        _ if stage.nodes()[node].paused => {}
        Some(Newcomer::Asks(_)) if is_let_in => {
            stage.node(node).step(vec![Input::Added(committed.into())]);
        }
        Some(Newcomer::Asks(members)) if committed.get(id).is_none() => {
            let rank = stage.below(members.ids().count() as u64) as usize;
            let asked = members.ids().nth(rank).expect("a list has members");
            let add =
                MemberChange::Add { id, directory, address: String::new(), is_standby: false };
            stage.coverage().newcomer_requests += 1;
            stage.node(position_of(asked)).ask_for_change(&add);
        }
        // Its peers may have left the cluster meanwhile.
        _ if stage.chance(1, 40) => {
            stage.node(node).kill();
            start_with_peers(stage, node);
        }
        _ => {}
    }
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
