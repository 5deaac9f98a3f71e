//! The operators of the cluster: they add nodes, remove them, and start what has joined.
//!
//! A machine is *out* while it is no member. It then has an empty directory and no process. An
//! operator asks any node to add it, and starts it once the change is committed. A removed node
//! stops when its peers tell it so, or when an operator does. Then its directory is deleted, and
//! the machine may come back under its old id.
//!
//! In calm all machines become members again, so that a run ends with everybody at work.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::{Level, MemberChange, Members, NodeId, control};
use nodesync_service::{ReplyTo, Request};

use crate::features::Feature;
use crate::node::sweeps::Nobody;
use crate::state::ids::position_of;
use crate::state::node::SimNode;
use crate::state::{Death, SimDisk, SimEvent};
use crate::words;
use crate::world::World;

/// The time between two looks of the operators.
const LOOK: Duration = Duration::from_millis(50);

/// An operator waits this long for a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(1);

impl World {
    /// The operators look at the cluster, and perhaps change it.
    pub fn operate(&mut self) {
        self.scheduler.after(LOOK, SimEvent::Operate);
        for node in 0..self.nodes.len() {
            let member = self.oracle.members().get(self.nodes[node].id);
            let directory = member.map(|m| m.directory);
            let is_member = member.is_some();
            let is_let_in = directory == Some(self.nodes[node].incarnation);
            if self.nodes[node].is_out && is_let_in {
                self.nodes[node].is_out = false;
                self.start_again(node, 100);
            }
            self.upgrade(node);
            // A removed node that nobody has told of it may go on for a while.
            if !self.nodes[node].is_out
                && !is_member
                && (self.nemesis.is_calm() || self.rng.chance(1, 20))
            {
                self.take_out(node);
            }
        }
        let every = if self.nemesis.is_calm() { 4 } else { self.plan.change_every };
        if every > 0 && self.rng.chance(1, every) {
            self.change_members();
        }
        if self.plan.changes_roles() {
            self.change_roles();
        }
    }

    /// True if the committed list of members lacks this node, which may not know that.
    pub fn is_removed(&self, node: usize) -> bool {
        self.oracle.members().get(self.nodes[node].id).is_none()
    }

    /// Asks any node to add or remove a member.
    fn change_members(&mut self) {
        let asked = self.rng.below(self.nodes.len() as u64) as usize;
        let Some(change) = self.draw_change() else { return };
        self.ask_for_change(asked, &change);
    }

    /// Asks a node for a change of the members.
    pub fn ask_for_change(&mut self, asked: usize, change: &MemberChange) {
        let now = self.local(asked);
        let commands = self.nodes[asked].process.as_ref().and_then(|process| {
            let replica = process.shell.replica();
            replica.propose_change(change, &|_| None).ok()
        });
        let Some(commands) = commands else { return };
        // A leader may append it until its client gives up, and a little later.
        self.requested.add(
            self.scheduler.now(),
            self.scheduler.now() + 2 * CHANGE_TIMEOUT,
            control::members_in(&commands),
        );
        self.note(asked, [34, 0, 0], || format!("is asked to {}", words::change(change)));
        let deadline = now + CHANGE_TIMEOUT;
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline };
        self.turn(asked, |process, now| {
            let handle = process.shell.ask(now, Request::Write(commands), reply_to);
            process.changes.push((handle, deadline));
        });
        self.coverage.changes += 1;
    }

    /// A change that leaves a cluster which survives what the faults may do to it.
    fn draw_change(&mut self) -> Option<MemberChange> {
        let out = |node: &&SimNode| node.is_out && self.oracle.members().get(node.id).is_none();
        let newcomer = self.nodes.iter().find(out).map(|node| (node.id, node.incarnation));
        if let Some((id, directory)) = newcomer
            && (self.nemesis.is_calm() || self.rng.chance(1, 2))
        {
            let is_standby = self.plan.has(Feature::Standbys) && self.rng.chance(1, 2);
            return Some(MemberChange::Add { id, directory, address: String::new(), is_standby });
        }
        let size = self.oracle.members().ids().count() as u64;
        let chosen = self.oracle.members().ids().nth(self.rng.below(size.max(1)) as usize)?;
        self.may_lose_voter().then_some(MemberChange::Remove(chosen))
    }

    /// True if the cluster survives the faults with one voter less.
    pub(super) fn may_lose_voter(&self) -> bool {
        !self.nemesis.is_calm()
            && self.oracle.log.seed_has_spread()
            && self.all_are_sound()
            && self.oracle.members().voters() > 1
    }

    /// True if no voter of any list has lost anything.
    fn all_are_sound(&self) -> bool {
        self.lists().iter().flat_map(|list| list.voter_ids()).all(|id| {
            let node = &self.nodes[position_of(id)];
            node.founded && node.ghosts.is_empty() && node.is_sound() && node.own.is_none()
        })
    }

    /// The committed list of members, every other one that a node goes by, and those that a node
    /// may go by soon.
    pub fn lists(&self) -> Vec<&Members> {
        let own = self.nodes.iter().map(|node| &node.members).filter(|list| list.voters() > 0);

        own.chain(self.requested.open(self.scheduler.now()))
            .chain([self.oracle.members()])
            .collect()
    }

    /// A machine is no member any more: its process ends, and its directory is deleted.
    pub fn take_out(&mut self, node: usize) {
        self.note(node, [35, 0, 0], || "IS TAKEN OUT".to_owned());
        self.die(node, Death::Killed);
        self.nodes[node].incarnation = self.rng.bits() | 1;
        self.replace_directory(node, SimDisk::default(), Vec::new(), false);
        let machine = &mut self.nodes[node];
        // Nobody counts on it any more.
        machine.ghosts.clear();
        machine.is_out = true;
        machine.founded = false;
        machine.members = Members::default();
        self.oracle.elections.forget_voter(machine.id);
    }

    /// Notes the list that a replica goes by.
    pub fn note_members(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let replica = process.shell.replica();
        if replica.peers_revision() != process.peers_revision {
            process.peers_revision = replica.peers_revision();
            let peers: Vec<NodeId> = replica.peers().collect();
            let now = self.local(node);
            if let Some(process) = &mut self.nodes[node].process {
                process.detector.follow(now, peers);
            }
        }
        let Some(process) = &self.nodes[node].process else { return };
        let members = process.shell.replica().members();
        if members.level() > Level::FIRST {
            self.oracle.log.note_raised_level(self.scheduler.now());
        }
        // With frequent changes, another list of the same epoch may replace an uncommitted one.
        let is_replaced = self.plan.changes_roles() && *members != self.nodes[node].members;
        if is_replaced || members.epoch() != self.nodes[node].members.epoch() {
            self.nodes[node].members = members.clone();
        }
    }
}
