//! Operators demote and promote members, and take them out of leadership: at random while faults
//! strike, and in calm until each member has its [`Duty`].

use nodesync_base::types::{Member, MemberChange, MemberRole};

use crate::features::Feature;
use crate::mutant::Mutant;
use crate::state::ids::position_of;
use crate::state::node::Duty;
use crate::world::World;

impl World {
    /// At each look of the operators: perhaps asks a node to change the role of a member.
    pub(super) fn change_roles(&mut self) {
        // A scenario has no time of trouble, and chooses the roles itself.
        let may_change = self.nemesis.is_calm() || !self.plan.trouble.is_zero();
        if !may_change || !self.rng.chance(1, if self.nemesis.is_calm() { 3 } else { 8 }) {
            return;
        }
        let due = || self.oracle.members().iter().find_map(|member| self.due_change(member));
        let Some(change) = (if self.nemesis.is_calm() { due() } else { self.draw_role() }) else {
            return;
        };
        let asked = self.rng.below(self.nodes.len() as u64) as usize;
        self.ask_for_role(asked, change);
    }

    /// Asks a node to change the role of a member.
    pub fn ask_for_role(&mut self, asked: usize, mut change: MemberChange) {
        if let MemberChange::Demote(id) = change
            && self.mutant == Some(Mutant::DemotedWithoutDraining)
        {
            change = MemberChange::Drained(id);
        }
        self.ask_for_change(asked, &change);
    }

    fn draw_role(&mut self) -> Option<MemberChange> {
        let id = self.nodes[self.rng.below(self.nodes.len() as u64) as usize].id;
        let members = self.oracle.members();
        if !self.plan.has(Feature::Standbys)
            || self.plan.has(Feature::Maintenance) && self.rng.chance(1, 2)
        {
            return Some(MemberChange::Maintenance { id, is_on: !members.is_in_maintenance(id) });
        }
        if members.is_demoted(id) {
            // Damage that no start has found yet would become that of a voter.
            return self.nodes[position_of(id)].is_sound().then_some(MemberChange::EndStandby(id));
        }
        self.may_lose_voter().then_some(MemberChange::Demote(id))
    }

    /// The change that brings a member closer to its duty.
    fn due_change(&self, member: &Member) -> Option<MemberChange> {
        let id = member.id;
        let duty = self.nodes[position_of(member.id)].duty;
        let is_on = duty == Duty::Maintenance;
        match (matches!(duty, Duty::Standby | Duty::FullStandby), member.role.is_demoted()) {
            (true, false) => Some(MemberChange::Demote(id)),
            (false, true) => Some(MemberChange::EndStandby(id)),
            _ if member.is_in_maintenance == is_on => None,
            _ => Some(MemberChange::Maintenance { id, is_on }),
        }
    }

    /// True if each member has its duty, and all nodes know that and follow the right leader.
    pub fn all_do_their_duty(&self) -> bool {
        let members = self.oracle.members();
        let is_settled = |member: &Member| {
            matches!(member.role, MemberRole::Voter | MemberRole::Standby)
                && self.due_change(member).is_none()
        };
        let leader = self.nodes.iter().rfind(|node| node.duty == Duty::Voter).map(|node| node.id);
        members.iter().all(is_settled)
            && self.nodes.iter().all(|node| {
                let replica = node.process.as_ref().map(|process| process.shell.replica());
                node.members == *members && replica.is_some_and(|it| it.leader() == leader)
            })
    }

    /// True if no member is demoted or in maintenance, or may be so soon.
    pub fn has_plain_roles(&self) -> bool {
        let members = self.oracle.members();
        let mut open = self.requested.open(self.scheduler.now());
        members.is_plain() && open.all(|it| it.epoch() <= members.epoch() || it.is_plain())
    }
}
