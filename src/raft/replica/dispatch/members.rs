//! Changes of the members, and of this node's own rights among them: greetings, founding, catching
//! up, and rolled-back directories.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Founding, MemberChange, MemberRole, NodeId, Proposal, Rejected, Term, Unchangeable, control,
};

use super::Replica;
use crate::replica::members::greeting::Objection;
use crate::replica::members::joining::{JoinAs, Joining};
use crate::replica::members::member_changes::{ChangePlanner, ListVerdict};
use crate::replica::{Cause, Effects, Event, Greeting, Heartbeat, Settings, Standing, Unusable};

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

    /// The reason for turning `peer` away, if there is one. The two exchange no message until a
    /// greeting was accepted and stepped as `Input::Greeted`.
    pub fn objection(&self, peer: NodeId, greeting: &Greeting) -> Option<Objection> {
        Objection::against(peer, greeting, &self.raft, &self.peers)
    }

    /// Takes in a greeting that was accepted.
    pub(super) fn greeted(&mut self, peer: NodeId, greeting: &Greeting, effects: &mut Effects) {
        if self.objection(peer, greeting).is_some() {
            return;
        }
        self.raft.hear_members(&greeting.members);
        self.peers.note_level(peer, greeting.level_max.min(greeting.level_known));
        if let Some(met) = self.greetings.accept(peer, greeting, self.raft.hard()) {
            self.raft.remember(peer, met, effects);
        }
    }

    /// Learns the cluster id from a committed founding. The first founding in the log counts.
    pub(super) fn learn_founding(&mut self, founding: Option<Founding>, effects: &mut Effects) {
        if let Some(founding) = founding
            && self.raft.learn_founding(founding, effects)
        {
            // Now this node can tell which of the peers belong to its cluster.
            for (peer, greeting) in self.greetings.take_early() {
                self.greeted(peer, &greeting, effects);
            }
        }
    }

    /// Takes in that `peer` belongs to another cluster, which may count on this node.
    pub(super) fn met_foreigner(
        &mut self,
        peer: NodeId,
        theirs: Founding,
        counts_on_us: bool,
        effects: &mut Effects,
    ) {
        let Some(ours) = self.raft.hard().founding else { return };
        // This node was started without its directory and without peers, and has founded a cluster
        // alone. It gives that cluster up only in its first start, and only for an older cluster.
        let is_new = self.settings.boots.len() == 1 && ours.at_ms > theirs.at_ms;
        if counts_on_us && is_new && self.raft.members().ids().eq([self.settings.id]) {
            let id = self.settings.id;
            effects.unusable.get_or_insert(Unusable::Stray { id, theirs });
        }
        if let Some(foreign) = self.greetings.note_foreigner(peer, theirs, &self.raft, &self.peers)
        {
            effects.unusable.get_or_insert(foreign);
        }
    }

    /// Takes in that `peer` has proof of an older copy: this node has forgotten promises.
    pub(super) fn rolled_back(&mut self, now: Now, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains(peer) {
            self.forget_rights(now, Event::RolledBack { by: peer }, effects);
        }
    }

    /// Takes in that `peer` knows a later list of members without this node.
    pub(super) fn removed(&mut self, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains(peer) {
            effects.unusable.get_or_insert(Unusable::Removed(self.settings.id));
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
        self.joining = Joining::new(self.rng.bits() | 1);
        self.raft.roll_back(now, effects);
        self.reset_election_alarm(now);
    }

    /// Takes in a heartbeat at a node that is not a full member yet.
    pub(super) fn hear_while_joining(
        &mut self,
        now: Now,
        from: NodeId,
        term: Term,
        heartbeat: &Heartbeat,
        effects: &mut Effects,
    ) {
        if !self.joining.is_answer(heartbeat, &self.raft) {
            return;
        }
        if self.raft.hard().standing == Standing::CatchingUp {
            if self.joining.note_goal(from, term, heartbeat, &self.raft) {
                // On an idle cluster no later event would trigger this check.
                self.try_to_finish_catching_up(effects);
            }
        } else if self.joining.note_answer(from, term, heartbeat, &self.raft) {
            self.decide_standing(now, effects);
        }
    }

    /// At each heartbeat: lets a blank node in, if the committed list shows that it needs no
    /// answers.
    pub(super) fn join_by_list(&mut self, now: Now, effects: &mut Effects) {
        if self.raft.hard().standing != Standing::Blank {
            return;
        }
        if self.joining.is_listed(&self.raft) {
            self.raft.begin_catching_up(now, self.settings.directory, self.settings.boot, effects);
            effects.events.push(Event::LetIn);
            self.reset_election_alarm(now);
        } else if self.committed_members().ids().eq([self.settings.id]) {
            // A cluster of one has no member to hear.
            self.decide_standing(now, effects);
        }
    }

    /// Founds the cluster or begins to catch up, once all members have answered.
    fn decide_standing(&mut self, now: Now, effects: &mut Effects) {
        let foundings = self.greetings.early_foundings();
        match self.joining.decide(&foundings, &self.raft, effects) {
            None => return,
            Some(JoinAs::Founder(founders)) => {
                self.raft.become_founder(founders);
                effects.events.push(Event::Founded);
                // The cluster id comes from a seed, or from a member that has already founded the
                // cluster with this node.
                self.learn_founding(foundings.first().map(|(_, founding)| *founding), effects);
                self.raft.persist_standing(now, effects);
            }
            Some(JoinAs::Returner(term)) => {
                let Settings { directory, boot, .. } = self.settings;
                self.raft.spend_votes(term);
                self.raft.begin_catching_up(now, directory, boot, effects);
                effects.events.push(Event::CatchingUp);
            }
        }
        self.reset_election_alarm(now);
    }

    /// Makes a node that catches up a full member, once its durable log reaches the goal.
    pub(super) fn try_to_finish_catching_up(&mut self, effects: &mut Effects) {
        if self.joining.has_caught_up(&self.raft) {
            self.raft.finish_catching_up(effects);
        }
    }
}
