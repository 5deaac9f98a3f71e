//! Members come and go (Raft thesis, chapter 4). The list of members is a part of the log: a
//! command brings the next list, and a replica goes by the latest list in its log, committed or
//! not.
//!
//! **One member at a time.** A list has a number, its *epoch*, and counts only after the list with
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

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, Level, Members, NodeId, Payload, control};
use smallvec::SmallVec;

use super::{Raft, Role};
use crate::replica::progress::Progress;
use crate::replica::quorum;

/// The members by a replica's own log.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The latest list that is committed, …
    committed: Members,
    /// … and those after it. More than one can only come from a leader that nobody follows.
    later: Vec<(Index, Members)>,
    /// The newest committed list that a peer has told of.
    heard: Members,
    has_news: bool,
}

impl Membership {
    /// The members as of the snapshot that the log builds on, and as a peer has told of them.
    pub fn new(members: Members, heard: Members) -> Membership {
        Membership { committed: members, later: Vec::new(), heard, has_news: false }
    }

    /// The list that counts: the latest one in the log.
    pub fn latest(&self) -> &Members {
        self.later.last().map_or(&self.committed, |(_, members)| members)
    }

    /// The latest list that this node's log has committed.
    pub fn committed(&self) -> &Members {
        &self.committed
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

    /// The address of a member, if a list has it.
    pub fn address_of<'a>(&'a self, id: NodeId) -> Option<&'a str> {
        let listed = |list: &'a Members| Some(list.get(id)?.address.as_str());
        let known = |list| listed(list).filter(|address| !address.is_empty());
        known(self.newest_committed()).or_else(|| known(self.latest()))
    }

    /// True if the log has a list that is not known to be committed.
    pub fn is_changing(&self) -> bool {
        !self.later.is_empty()
    }

    /// True if the latest list demotes this voter, and is not known to be committed.
    pub fn is_demoting(&self, id: NodeId) -> bool {
        let Some(((_, latest), earlier)) = self.later.split_last() else { return false };
        let before = earlier.last().map_or(&self.committed, |(_, members)| members);
        latest.is_demoted(id) && before.is_voter(id)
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

    /// The log is committed up to `index`. Returns true if that commits a list.
    pub fn commit(&mut self, index: Index) -> bool {
        let settled = self.later.iter().take_while(|(at, _)| *at <= index).count();
        let Some((_, members)) = self.later.drain(..settled).next_back() else { return false };
        self.committed = members;
        self.has_news = true;
        true
    }

    /// A snapshot with these members has replaced the log; `None` if none have changed up to it.
    pub fn restore(&mut self, members: Option<Members>) {
        self.later.clear();
        self.committed = members.unwrap_or_else(|| self.committed.clone());
        self.has_news = true;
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

impl Raft {
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The members by this node's log.
    pub fn members(&self) -> &Members {
        self.membership.latest()
    }

    /// The newest list of members that this node knows to be committed.
    pub fn committed_members(&self) -> &Members {
        self.membership.newest_committed()
    }

    /// The newest feature level that this node knows to be committed.
    pub fn level(&self) -> Level {
        self.committed_members().level()
    }

    /// True if this node is the only voter.
    pub fn is_alone(&self) -> bool {
        self.members().voters() == 1 && self.members().is_voter(self.id)
    }

    /// True if the voters of which `holds` is true are a majority.
    pub fn is_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.members().iter().filter(|member| member.is_voter());
        let holding = voters.filter(|member| holds(member.id)).count();
        holding >= quorum::majority(self.members().voters())
    }

    /// The highest position that a majority of the voters has reached.
    pub fn reached_by_majority(&self, position: impl Fn(NodeId) -> Index) -> Index {
        let voters = self.members().iter().filter(|member| member.is_voter());
        let mut positions = SmallVec::<Index, 8>::new();
        voters.for_each(|member| positions.push(position(member.id)));
        quorum::reached_by_majority(&mut positions)
    }

    /// Takes in that a peer of the same cluster knows this committed list.
    pub fn hear_members(&mut self, members: &Members) {
        if members.epoch() > self.committed_members().epoch() {
            self.membership.heard.clone_from(members);
            self.membership.has_news = true;
        }
    }

    /// True once after each change of a list. Then the caller runs [`Raft::track_members`].
    pub fn take_member_news(&mut self) -> bool {
        std::mem::take(&mut self.membership.has_news)
    }

    /// At a leader: replicates to the members by its own log from now on.
    pub fn track_members(&mut self, now: Now) {
        let Role::Leader(leader) = &mut self.role else { return };
        let members = self.membership.latest();
        let last = self.log.last_index();
        leader.progress.retain(|id, _| members.get(*id).is_some());
        for id in members.ids().filter(|id| *id != self.id) {
            leader.progress.entry(id).or_insert_with(|| Progress::new(now, last));
        }
    }
}
