//! Plans and checks the changes of the members, and of the feature level in their list.
//! `raft/membership.rs` explains why one change at a time is safe. The checks here also keep a
//! change from stopping the cluster.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Level, MemberChange, MemberRole, Members, NodeId, Unchangeable, control,
};

use crate::replica::peers::Peers;
use crate::replica::quorum;
use crate::replica::raft::Raft;

/// Judges changes by the lists in the log and the news of the peers. It changes neither.
pub(in crate::replica) struct ChangePlanner<'a> {
    raft: &'a Raft,
    peers: &'a Peers,
    /// The highest feature level that this node agrees to.
    level_max: Level,
}

/// A leader's verdict on a proposed list of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replica) enum ListVerdict {
    Append,
    /// A later attempt may succeed.
    Refuse,
    /// The list takes this leader's vote, so a successor must append it.
    HandOver,
}

impl<'a> ChangePlanner<'a> {
    pub fn new(raft: &'a Raft, peers: &'a Peers, level_max: Level) -> ChangePlanner<'a> {
        ChangePlanner { raft, peers, level_max }
    }

    /// The proposal that makes this change. `address_of` knows the addresses of founders.
    ///
    /// # Errors
    /// The change makes no sense.
    pub fn propose(
        &self,
        change: &MemberChange,
        address_of: &dyn Fn(NodeId) -> Option<String>,
    ) -> Result<Bytes, Unchangeable> {
        let mut members = self.raft.committed_members().after(change)?;
        self.check_level(&members)?;
        if !matches!(change, MemberChange::Raise(_)) {
            members.complete(address_of);
        }
        let mut commands = Vec::new();
        control::put_members(&mut commands, &members);
        Ok(commands.into())
    }

    /// The proposal that makes this change; `None` if it is made. `is_outgrown` knows the standbys
    /// that take no more entries.
    ///
    /// # Errors
    /// The change makes no sense, or would do harm.
    pub fn plan(
        &self,
        change: &MemberChange,
        address_of: &dyn Fn(NodeId) -> Option<String>,
        is_outgrown: impl Fn(NodeId) -> bool,
    ) -> Result<Option<Bytes>, Unchangeable> {
        let members = self.raft.committed_members();
        let own = self.raft.id();
        let is_made = match change {
            MemberChange::Add { id, directory, .. } => {
                members.get(*id).is_some_and(|member| member.directory == *directory)
            }
            MemberChange::Promote(id) => members.is_voter(*id),
            MemberChange::Demote(id) => members.is_demoted(*id),
            MemberChange::Drained(id) => members.role(*id) == Some(MemberRole::Standby),
            MemberChange::EndStandby(id) => !members.is_demoted(*id),
            MemberChange::Maintenance { id, is_on } => {
                members.get(*id).is_some_and(|member| member.is_in_maintenance == *is_on)
            }
            MemberChange::Remove(id) => members.get(*id).is_none(),
            MemberChange::Move { id, address } => {
                members.get(*id).is_some_and(|member| member.address == *address)
            }
            MemberChange::Raise(level) => members.level() >= *level,
        };
        if is_made {
            return Ok(None);
        }
        if *change == MemberChange::Remove(own) {
            return Err(Unchangeable::Own(own));
        }
        // A member that stays half-way would hold up tombstones and moves.
        if let MemberChange::Demote(id) | MemberChange::EndStandby(id) = change
            && self.peers.get(*id).is_some_and(|peer| !peer.is_alive())
        {
            return Err(Unchangeable::Unreachable(*id));
        }
        // It would never get that entry, but the voters would count its memory and refuse writes.
        if let MemberChange::EndStandby(id) = change
            && is_outgrown(*id)
        {
            return Err(Unchangeable::Outgrown(*id));
        }
        if let MemberChange::Remove(id) | MemberChange::Demote(id) = change
            && members.voters() > 1
        {
            let rest = || members.voter_ids().filter(|voter| voter != id);
            let alive = rest()
                .filter(|voter| *voter == own || self.peers.is_live_voter(*voter, self.raft))
                .count();
            if members.is_voter(*id) && alive < quorum::majority(rest().count()) {
                return Err(Unchangeable::NoMajority(*id));
            }
        }
        self.propose(change, address_of).map(Some)
    }

    /// The change that a leader makes by itself, if it is time for one: a higher feature level, or
    /// the vote for a learner that has been ready for `delay`.
    pub fn due_change(&self, now: Now, delay: Duration) -> Option<MemberChange> {
        if !self.raft.has_committed_in_term() {
            return None;
        }
        let members = self.raft.members();
        let level = self.agreed_level();
        if level > members.level() {
            return Some(MemberChange::Raise(level));
        }
        let is_ready = |id| self.raft.progress(id).is_some_and(|it| it.is_ready_for(now, delay));
        // The next list is made from the committed one, in which it may still be a standby.
        let is_learner = |id| !self.raft.committed_members().is_demoted(id);
        let mut learners = members.iter().filter(|it| it.role == MemberRole::Learner);
        let learner = learners.find(|member| is_ready(member.id) && is_learner(member.id))?;
        Some(MemberChange::Promote(learner.id))
    }

    /// Decides whether this leader appends a list.
    pub fn judge(&self, members: &Members) -> ListVerdict {
        let present = self.raft.members();
        // A list that is not the next one does nothing, and its client learns that from the store.
        if members.epoch() == present.epoch() + 1 {
            // Thesis §4.1: one voter at a time. And all members must be able to read the list.
            if !members.follow(present) || self.check_level(members).is_err() {
                return ListVerdict::Refuse;
            }
            // Other members may have died since the operator asked for the removal.
            if members.voters() < present.voters() && !self.could_commit_by(members) {
                return ListVerdict::Refuse;
            }
            if !members.is_voter(self.raft.id()) {
                return ListVerdict::HandOver;
            }
        }
        // Before that commit, another log may hold a rival list that can still win.
        if self.raft.has_committed_in_term() { ListVerdict::Append } else { ListVerdict::Refuse }
    }

    /// The highest feature level that all members agree to, if all of them are alive.
    fn agreed_level(&self) -> Level {
        let agreed = |id: NodeId| match self.peers.get(id) {
            None => self.level_max,
            Some(peer) if peer.is_alive() => self.peers.level_of(id),
            Some(_) => Level::FIRST,
        };
        self.raft.members().ids().map(agreed).min().unwrap_or_default()
    }

    /// True while a cluster that has just been founded has no feature level of its own yet, though
    /// nothing speaks against one: its leader is about to raise it. A cluster whose nodes are being
    /// upgraded has one already.
    pub fn awaits_level(&self) -> bool {
        let members = self.raft.committed_members();
        let may_agree = |id| match self.peers.get(id) {
            None => true,
            Some(peer) => {
                let known = self.peers.known_level(id);
                peer.is_alive() && known.is_none_or(|it| it.rules().has_member_changes)
            }
        };
        !members.level().rules().has_member_changes
            && self.level_max.rules().has_member_changes
            && members.ids().all(may_agree)
    }

    /// Checks that all present members understand a list that raises the feature level. (A newcomer
    /// understands the level: it has asked to join.)
    fn check_level(&self, members: &Members) -> Result<(), Unchangeable> {
        let level = members.level();
        let present = self.raft.members();
        let is_asked = |id: &NodeId| level > present.level() && present.get(*id).is_some();
        let level_of =
            |id| if id == self.raft.id() { self.level_max } else { self.peers.level_of(id) };
        match members.ids().filter(is_asked).find(|id| level_of(*id) < level) {
            Some(id) => Err(Unchangeable::Disagrees(id, level)),
            None => Ok(()),
        }
    }

    /// True if this leader could commit by this list now: a majority of its voters is alive and has
    /// its directory.
    fn could_commit_by(&self, members: &Members) -> bool {
        let has_vote = |id: NodeId| {
            let heartbeat = self.peers.heartbeat(id);
            id == self.raft.id()
                || self.peers.is_live_voter(id, self.raft)
                    && heartbeat.is_some_and(|heartbeat| heartbeat.voter)
        };
        let alive = members.voter_ids().filter(|id| has_vote(*id)).count();
        alive >= quorum::majority(members.voters())
    }
}
