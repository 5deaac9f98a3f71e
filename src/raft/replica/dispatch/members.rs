//! Changes of the members, and of this node's own rights among them: greetings, founding, catching
//! up, and rolled-back directories.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    MemberChange, MemberRole, NodeId, Proposal, Rejected, Unchangeable, control,
};

use super::Replica;
use crate::replica::members::greeting::Objection;
use crate::replica::members::joining::Joining;
use crate::replica::members::member_changes::{ChangePlanner, ListVerdict};
use crate::replica::{Cause, Effects, Event, Greeting, Newcomer, Standing};

impl Replica {
    pub(super) fn planner(&self) -> ChangePlanner<'_> {
        ChangePlanner::new(&self.raft, &self.peers, self.settings.level_max)
    }

    /// The proposal that makes this change. `address_of` knows the addresses of founders.
    ///
    /// # Errors
    /// The change makes no sense.
    pub fn propose_change(
        &self,
        change: &MemberChange,
        address_of: &dyn Fn(NodeId) -> Option<String>,
    ) -> Result<Bytes, Unchangeable> {
        self.planner().propose(change, address_of)
    }

    /// The proposal that makes this change; `None` if it is made.
    ///
    /// # Errors
    /// The change makes no sense, or would do harm.
    pub fn plan_change(
        &self,
        change: &MemberChange,
        address_of: &dyn Fn(NodeId) -> Option<String>,
    ) -> Result<Option<Bytes>, Unchangeable> {
        self.planner().plan(change, address_of, |id| self.budget().reports_outgrown(id))
    }

    /// The change that this node makes by itself, if it is time for one. A leader raises the
    /// feature level and promotes learners. A demoted member reports that it has drained.
    pub fn propose_own_change(&self, now: Now) -> Option<Bytes> {
        let change = if self.has_finished_draining() {
            MemberChange::Drained(self.settings.id)
        } else {
            self.planner().due_change(now, self.settings.takeover_delay)?
        };
        self.propose_change(&change, &|_| None).ok()
    }

    /// True if this node is draining, and can report that it has finished.
    fn has_finished_draining(&self) -> bool {
        let is_draining = self.raft.members().role(self.settings.id) == Some(MemberRole::Draining);
        // A restart must find the demotion, or the node would stamp again.
        let demoted_by =
            self.state_fetch.members_changed_at().max(self.raft.log().snapshot().index);
        is_draining
            && self.raft.membership().lists().count() == 1
            && self.raft.durable() >= demoted_by.min(self.raft.log().last_index())
            && self.eventual.holds_nothing()
            // A proposal that is refused at once would be repeated without a pause.
            && self.raft.is_voter()
            && self.live_leader().is_some()
            && self.cut_off().is_none()
            && !self.disk_watch.majority_is_full()
            && !self.stopping
    }

    /// The reason for which this leader does not append a proposal that brings a list of members.
    pub(super) fn members_refusal(
        &mut self,
        now: Now,
        proposal: &Proposal,
        effects: &mut Effects,
    ) -> Option<Rejected> {
        let members = control::members_in(&proposal.commands)?;
        // An earlier copy may still commit.
        if self.accepted.contains(proposal.id) {
            return None;
        }
        match self.planner().judge(&members) {
            ListVerdict::Append => None,
            ListVerdict::Refuse => Some(Rejected::Busy),
            ListVerdict::HandOver => {
                self.succession.decline(now);
                self.start_transfer_to_best(now, effects);
                Some(Rejected::Busy)
            }
        }
    }

    /// Brings all parts in line with the lists of members.
    pub(super) fn meet_members(&mut self, now: Now) {
        self.raft.track_members(now);
        self.peers.follow(now, &self.raft);
        self.succession.follow(&self.peers);
        self.demotion.follow(&self.raft);
        if self.demotion.is_demoted() {
            // It may have declined the leadership for its demotion. A promotion needs it fit.
            self.succession.stop_declining();
        }
        // A new standby learns the feature level from its peers. A single heartbeat without its
        // limits would bring it a snapshot.
        if self.demotion.is_committed_standby(&self.raft) {
            self.memory.follow_level(self.raft.level(), self.compaction.schedule().has_failed());
        }
        let own = self.raft.members().get(self.settings.id);
        self.eventual.set_origin(own.map(|member| member.origin));
        self.reset_election_alarm(now);
    }

    /// What this node says of its directory.
    pub fn greeting(&self) -> Greeting {
        Greeting::own(&self.raft, &self.settings)
    }

    /// True while this node has neither founded a cluster nor begun to catch up.
    pub fn is_blank(&self) -> bool {
        self.raft.hard().standing == Standing::Blank
    }

    /// The next step of this node, if it is empty and the cluster of its peers does not list it.
    pub fn newcomer(&self) -> Option<Newcomer> {
        Newcomer::of(&self.raft, &self.greetings)
    }

    /// The reason for turning `peer` away, if there is one. The two exchange no message until a
    /// greeting was accepted and stepped as `Input::Greeted`.
    pub fn objection(&self, peer: NodeId, greeting: &Greeting) -> Option<Objection> {
        Objection::against(peer, greeting, &self.raft, &self.peers)
    }

    /// Takes in that `peer` has proof of an older copy: this node has forgotten promises.
    pub(super) fn rolled_back(&mut self, now: Now, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains(peer) {
            self.forget_rights(now, Event::RolledBack { by: peer }, effects);
        }
    }

    /// Takes in that `peer` knows a list of members without this node.
    pub(super) fn removed(&mut self, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains(peer) {
            self.greetings.meet_removal(peer, &self.raft, effects);
        }
    }

    /// Gives up the rights of a full member until this node has caught up (`joining.rs`).
    pub(super) fn forget_rights(&mut self, now: Now, why: Event, effects: &mut Effects) {
        if self.raft.hard().standing == Standing::RolledBack {
            return;
        }
        if self.raft.is_leader() {
            self.step_down(now, Cause::Outrun, effects);
        }
        effects.events.push(why);
        // A new name, so that only answers from after this moment count.
        self.joining = Joining::new(&self.settings, self.rng.bits() | 1);
        self.raft.roll_back(now, effects);
        self.reset_election_alarm(now);
    }

    /// At each heartbeat: lets a blank node in, if the committed list shows that it needs no
    /// answers.
    pub(super) fn join_by_list(&mut self, now: Now, effects: &mut Effects) {
        if !self.is_blank() {
            return;
        }
        if self.joining.join_as_newcomer(now, &mut self.raft, effects) {
            self.reset_election_alarm(now);
        } else if self.committed_members().ids().eq([self.settings.id]) {
            // A cluster of one has no member to hear.
            self.join(now, effects);
        }
    }

    /// Founds the cluster or begins to catch up, once all members have answered.
    pub(super) fn join(&mut self, now: Now, effects: &mut Effects) {
        if self.joining.join(now, &mut self.greetings, &mut self.raft, &mut self.peers, effects) {
            self.reset_election_alarm(now);
        }
    }
}
