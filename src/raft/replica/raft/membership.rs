//! Members come and go (Raft thesis, chapter 4). The list of members is a part of the log: a
//! command brings the next list, and a replica goes by the latest list in its log, committed or
//! not.
//!
//! **One member at a time.** A list has a number, its *epoch*, and counts only behind the list with
//! the number before it; any other one does nothing, here as in the store. It is made from a
//! committed list and differs from it in one voter at most. So in every log at most one list is not
//! committed, any majority of it shares a voter with any majority of the list before it, and the
//! two cannot decide against each other (§4.1). No joint lists are needed.
//!
//! **First an entry of the own term.** A leader takes a new list only once an entry of its own term
//! is committed. Otherwise two leaders of different terms could each have added another voter to
//! the same list, and the majorities of these two need not meet (the mistake that Ongaro found in
//! his own algorithm in 2015).
//!
//! **Learners.** A newcomer stores the log, and counts for nothing. The leader gives it its vote
//! once it has nearly caught up, so that no majority ever waits for an empty disk. The list names
//! the newcomer's directory by its random number: a directory with that number is new and has
//! forgotten nothing, so the list is enough to let it learn (`joining.rs`).
//!
//! **Feature levels.** The list also says what all members understand (`types/level.rs`). A node
//! tells each peer what its program knows when they meet. The leader raises the level once all
//! members are alive and agree, and no change of the members is made before the others can read it.
//! A node that has been replaced by an older program since is stopped by the first entry that it
//! cannot read; upgrading it again is all that it needs.
//!
//! **A leader neither removes nor demotes itself.** It hands over, and its successor does that.
//!
//! **Who talks to whom.** A node that was away may not know the leader: its log ends before the
//! list that has it. Nodes therefore tell each other their committed lists when they meet
//! (`greeting.rs`). From another node's list a replica learns whom to talk to, and nothing else:
//! votes and acknowledgements are counted by the list in its own log. It also gives its vote to a
//! candidate that is in no list of its own, because that candidate may need it (§4.2.2).
//!
//! **A node that has left** is turned away by the others, learns it from them, and stops. Until
//! then it disturbs nobody: its messages are dropped.

use std::collections::BTreeMap;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Index, Level, MemberChange, MemberRole, Members, NodeId, Payload, Proposal, Rejected,
    Unchangeable, control,
};

use super::Role;
use crate::replica::detector::Liveness;
use crate::replica::progress::Progress;
use crate::replica::{Effects, PeerState, Replica, quorum};

/// The members by a replica's own log.
#[derive(Clone, Debug)]
pub(in crate::replica) struct Membership {
    /// The latest list that is committed, …
    committed: Members,
    /// … and those behind it. More than one can only come from a leader that nobody follows.
    later: Vec<(Index, Members)>,
    /// The newest committed list that a peer has told of.
    heard: Members,
    /// The highest feature level that each peer agrees to.
    levels: BTreeMap<NodeId, Level>,
    has_news: bool,
    /// Grows with each change of a list.
    pub revision: u64,
}

impl Membership {
    /// The members as of the snapshot that the log builds on, and as a peer has told of them.
    pub fn new(members: Members, heard: Members) -> Membership {
        let (later, levels) = (Vec::new(), BTreeMap::new());
        Membership { committed: members, later, heard, levels, has_news: false, revision: 0 }
    }

    /// The list that counts: the latest one in the log.
    pub fn latest(&self) -> &Members {
        self.later.last().map_or(&self.committed, |(_, members)| members)
    }

    /// The newest committed list that this node knows, from its log or from a peer.
    pub fn newest_committed(&self) -> &Members {
        if self.heard.epoch() > self.committed.epoch() { &self.heard } else { &self.committed }
    }

    /// All lists that may count: those of the log from the latest one back to the committed one,
    /// and then a newer one that a peer has told of.
    pub fn lists(&self) -> impl Iterator<Item = &Members> {
        let heard = Some(&self.heard).filter(|heard| heard.epoch() > self.committed.epoch());
        self.later.iter().rev().map(|(_, members)| members).chain([&self.committed]).chain(heard)
    }

    /// True if the latest list demotes this voter, and is not known to be committed.
    pub fn is_demoting(&self, id: NodeId) -> bool {
        let Some(((_, latest), earlier)) = self.later.split_last() else { return false };
        let before = earlier.last().map_or(&self.committed, |(_, members)| members);
        latest.is_demoted(id) && before.is_voter(id)
    }

    /// A peer agrees to feature levels up to this one.
    pub fn note_level(&mut self, peer: NodeId, level: Level) {
        self.levels.insert(peer, level);
    }

    /// True once after each change of a list.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Takes in the next entry of the log.
    pub fn append(&mut self, entry: &Entry) {
        if let Some(next) = list_in(entry)
            && next.epoch() == self.latest().epoch() + 1
        {
            self.later.push((entry.index, next));
            self.has_news = true;
        }
    }

    /// The log was cut before `index`.
    pub fn truncate(&mut self, index: Index) {
        let before = self.later.len();
        self.later.retain(|(at, _)| *at < index);
        self.has_news |= self.later.len() < before;
    }

    /// The log is committed up to `index`. The list that this commits, if there is one.
    pub fn commit(&mut self, index: Index) -> Option<Members> {
        let settled = self.later.iter().take_while(|(at, _)| *at <= index).count();
        let (_, members) = self.later.drain(..settled).next_back()?;
        self.committed.clone_from(&members);
        self.has_news = true;
        Some(members)
    }

    /// A snapshot with these members has replaced the log; `None` if none have changed up to it.
    pub fn restore(&mut self, members: Option<Members>) {
        self.later.clear();
        self.committed = members.unwrap_or_else(|| self.committed.clone());
        self.has_news = true;
    }

    /// A peer of the same cluster knows this committed list.
    pub fn hear(&mut self, members: &Members) {
        if members.epoch() > self.newest_committed().epoch() {
            self.heard.clone_from(members);
            self.has_news = true;
        }
    }
}

/// The members by a log that begins with a list and goes on with these entries.
pub fn members_by(list: Members, entries: &[Entry]) -> Members {
    let mut membership = Membership::new(list, Members::default());
    entries.iter().for_each(|entry| membership.append(entry));
    membership.latest().clone()
}

/// The list of members that an entry brings.
fn list_in(entry: &Entry) -> Option<Members> {
    let Payload::Batch { proposal, .. } = &entry.payload else { return None };
    control::members_in(&proposal.commands)
}

impl Replica {
    /// The members by this node's log.
    pub fn members(&self) -> &Members {
        self.membership.latest()
    }

    /// The newest list of members that this node knows to be committed.
    pub fn committed_members(&self) -> &Members {
        self.membership.newest_committed()
    }

    /// Grows whenever [`Replica::peers`] or their addresses may have changed.
    pub fn peers_revision(&self) -> u64 {
        self.membership.revision
    }

    /// The address of a member, if a list of members has it.
    pub fn address_of<'a>(&'a self, id: NodeId) -> Option<&'a str> {
        let listed = |list: &'a Members| Some(list.get(id)?.address.as_str());
        let known = |list| listed(list).filter(|address| !address.is_empty());
        known(self.membership.newest_committed()).or_else(|| known(self.membership.latest()))
    }

    /// The nodes that this node talks to, ascending.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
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
        let mut members = self.membership.newest_committed().after(change)?;
        self.check_level(&members)?;
        if !matches!(change, MemberChange::Raise(_)) {
            members.complete(address_of);
        }
        let mut commands = Vec::new();
        control::put_members(&mut commands, &members);
        Ok(commands.into())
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
        let (members, own) = (self.committed_members(), self.settings.id);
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
            && self.peers.get(id).is_some_and(|peer| peer.liveness != Liveness::Alive)
        {
            return Err(Unchangeable::Unreachable(*id));
        }
        // It would never get that entry, but the voters would count its memory and refuse writes.
        if let MemberChange::EndStandby(id) = change
            && self.reports_outgrown(*id)
        {
            return Err(Unchangeable::Outgrown(*id));
        }
        if let MemberChange::Remove(id) | MemberChange::Demote(id) = change
            && members.voters() > 1
        {
            let rest = || members.voter_ids().filter(|voter| voter != id);
            let alive = rest().filter(|voter| *voter == own || self.is_live_voter(*voter)).count();
            if members.is_voter(*id) && alive < quorum::majority(rest().count()) {
                return Err(Unchangeable::NoMajority(*id));
            }
        }
        self.propose_change(change, address_of).map(Some)
    }

    /// The change that this node makes by itself, if it is time for one. A leader raises the
    /// feature level and promotes learners. A demoted member reports that it has drained.
    pub fn propose_own_change(&self, now: Now) -> Option<Bytes> {
        if self.has_finished_draining() {
            return self.propose_change(&MemberChange::Drained(self.settings.id), &|_| None).ok();
        }
        let Role::Leader(leader) = &self.role else { return None };
        if self.commit < leader.term_start {
            return None;
        }
        let level = self.agreed_level();
        if level > self.members().level() {
            return self.propose_change(&MemberChange::Raise(level), &|_| None).ok();
        }
        let is_ready = |id: &NodeId| {
            let since = leader.progress.get(id).and_then(|progress| progress.ready_since);
            since.is_some_and(|since| now.since(since) >= self.settings.takeover_delay)
        };
        let mut learners = self.members().iter().filter(|it| it.role == MemberRole::Learner);
        // The next list is made from the committed one, in which it may still be a standby.
        let is_learner = |id| !self.committed_members().is_demoted(id);
        let learner = learners.find(|member| is_ready(&member.id) && is_learner(member.id))?.id;
        self.propose_change(&MemberChange::Promote(learner), &|_| None).ok()
    }

    /// The highest feature level that all members agree to, if all of them are alive.
    fn agreed_level(&self) -> Level {
        let agreed = |id: NodeId| match self.peers.get(&id) {
            None => self.settings.level_max,
            Some(peer) if peer.liveness == Liveness::Alive => self.level_of(id),
            Some(_) => Level::FIRST,
        };
        self.members().ids().map(agreed).min().unwrap_or_default()
    }

    /// True while a cluster that has just been founded has no feature level of its own yet, though
    /// nothing speaks against one: its leader is about to raise it. A cluster whose nodes are being
    /// upgraded has one already.
    pub fn awaits_level(&self) -> bool {
        let members = self.committed_members();
        let may_agree = |id| match self.peers.get(&id) {
            None => true,
            Some(peer) => {
                let known = self.membership.levels.get(&id);
                peer.liveness == Liveness::Alive
                    && known.is_none_or(|it| it.rules().has_member_changes)
            }
        };
        !members.level().rules().has_member_changes
            && self.settings.level_max.rules().has_member_changes
            && members.ids().all(may_agree)
    }

    /// The highest feature level that a peer agrees to, as far as this node knows.
    pub(in crate::replica) fn level_of(&self, peer: NodeId) -> Level {
        self.membership.levels.get(&peer).copied().unwrap_or_default()
    }

    /// Checks that all present members understand a list that raises the feature level. (A newcomer
    /// understands the level: it has asked to join.)
    fn check_level(&self, members: &Members) -> Result<(), Unchangeable> {
        let (level, present) = (members.level(), self.members());
        let is_asked = |id: &NodeId| level > present.level() && present.get(*id).is_some();
        let disagrees = |id: &NodeId| match *id == self.settings.id {
            true => self.settings.level_max < level,
            false => self.level_of(*id) < level,
        };
        match members.ids().filter(is_asked).find(disagrees) {
            Some(id) => Err(Unchangeable::Disagrees(id, level)),
            None => Ok(()),
        }
    }

    /// True if this node may lead by its own log.
    pub(in crate::replica) fn has_vote(&self) -> bool {
        self.is_voter() && self.members().is_voter(self.settings.id)
    }

    /// True if this node is the only voter.
    pub(in crate::replica) fn is_alone(&self) -> bool {
        self.members().voters() == 1 && self.members().is_voter(self.settings.id)
    }

    /// True if the voters of which `holds` is true are a majority.
    pub(in crate::replica) fn is_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.members().iter().filter(|member| member.is_voter());
        let holding = voters.filter(|member| holds(member.id)).count();
        holding >= quorum::majority(self.members().voters())
    }

    /// The highest position that a majority of the voters has reached.
    pub(in crate::replica) fn reached_by_majority(
        &self,
        position: impl Fn(NodeId) -> Index,
    ) -> Index {
        let voters = self.members().iter().filter(|member| member.is_voter());
        let mut positions: Vec<Index> = voters.map(|member| position(member.id)).collect();
        quorum::reached_by_majority(&mut positions)
    }

    /// True if this peer is alive and has a vote.
    pub(in crate::replica) fn is_live_voter(&self, id: NodeId) -> bool {
        self.members().is_voter(id)
            && self.peers.get(&id).is_some_and(|peer| peer.liveness == Liveness::Alive)
    }

    /// True if this leader could commit by this list now: a majority of its voters is alive and has
    /// its directory.
    fn could_commit_by(&self, members: &Members) -> bool {
        let has_vote = |id: NodeId| {
            let heartbeat = self.peers.get(&id).and_then(|peer| peer.heartbeat.as_ref());
            id == self.settings.id
                || self.is_live_voter(id) && heartbeat.is_some_and(|heartbeat| heartbeat.voter)
        };
        let alive = members.voter_ids().filter(|id| has_vote(*id)).count();
        alive >= quorum::majority(members.voters())
    }

    /// The reason for which this leader does not append a proposal that brings a list of members.
    pub(in crate::replica) fn members_refusal(
        &mut self,
        now: Now,
        proposal: &Proposal,
        effects: &mut Effects,
    ) -> Option<Rejected> {
        let Role::Leader(leader) = &self.role else { return None };
        let members = control::members_in(&proposal.commands)?;
        if leader.uncommitted.contains(&proposal.id) {
            return None;
        }
        let (term_start, id) = (leader.term_start, self.settings.id);
        // A list that is not the next one does nothing, and its client learns that from the store.
        let is_next = members.epoch() == self.members().epoch() + 1;
        if is_next && (!members.follow(self.members()) || self.check_level(&members).is_err()) {
            return Some(Rejected::Busy);
        }
        // Other members may have died since the operator asked for the removal.
        let removes = members.voters() < self.members().voters();
        if is_next && removes && !self.could_commit_by(&members) {
            return Some(Rejected::Busy);
        }
        if is_next && !members.is_voter(id) {
            self.decline_leadership(now, effects);
            return Some(Rejected::Busy);
        }
        (self.commit < term_start).then_some(Rejected::Busy)
    }

    /// Brings what this node keeps of its peers in line with the lists: it talks to the members by
    /// its own log, and to those by the newest committed list. A leader replicates to the former.
    pub(in crate::replica) fn meet_members(&mut self, now: Now) {
        let own = self.settings.id;
        // Members of the committed list stay peers too. One that a later list removes must hear of
        // the commit, and is a member again if the next leader lacks that list.
        let ids = self.membership.lists().flat_map(Members::ids).filter(|id| *id != own);
        let new = PeerState::new(now);
        let peers: BTreeMap<NodeId, PeerState> =
            ids.map(|id| (id, self.peers.get(&id).unwrap_or(&new).clone())).collect();
        self.membership.revision += 1;
        self.peers = peers;
        self.follow_roles();
        let last = self.log.last_index();
        let members = self.membership.latest().clone();
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.retain(|id, _| members.get(*id).is_some());
            for id in members.ids().filter(|id| *id != own) {
                leader.progress.entry(id).or_insert_with(|| Progress::new(now, last));
            }
        }
        self.eventual.set_origin(members.get(own).map(|member| member.origin));
        self.reset_election_alarm(now);
    }
}
