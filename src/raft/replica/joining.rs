//! The rights of a node with an empty directory.
//!
//! An empty directory has two possible causes. Either the cluster is being founded, and all
//! directories are empty. Or the node has lost its disk, and with it votes and acknowledgements
//! that other members rely on. If it voted again, a leader without some committed entries could
//! win. The node itself cannot tell the two causes apart; the other members can. So:
//!
//! **A node with an empty directory first hears every other member.** Its heartbeats carry its
//! *incarnation*, the random number that its directory was created with, and the other members'
//! heartbeats answer that number.
//!
//! - If each member is empty too, or founded the cluster with this very incarnation, then this
//!   directory has never promised anything: the node is a founder and a full member.
//! - Otherwise the node may have promised anything up to the highest term that any member is in. It
//!   enters that term with its vote spent, so it cannot contradict a forgotten vote of that term or
//!   an earlier one. Then it *catches up*: it stores the leader's entries, but neither votes nor
//!   campaigns. The log of a leader of that term or a later one holds every entry that was
//!   committed with the help of a forgotten acknowledgement. The node notes that leader's last
//!   index when it first hears it after the restart; once it holds the log durably up to there, it
//!   is a full member again.
//!
//! *Every* member must answer, not just a majority: a candidate that holds a forgotten vote of this
//! node is in that vote's term, and it may be any one of the members. Answers name the incarnation,
//! because a heartbeat that was sent before the disk was lost must not count.
//!
//! **A newcomer** is another matter. A committed list of members names its directory by that very
//! number (`raft/membership.rs`), so the directory has never promised anything, and nobody else
//! needs to answer. But the log that it learns begins with older lists, and these may name its id
//! as a voter: another directory had that id then. So the node catches up first, too. In the same
//! way a lost disk can be replaced while other members are down: the
//! member is removed, and its id comes back with a new directory.
//!
//! # Founding from a seed
//!
//! A restored backup founds a new cluster. One member gets it as a *seed*: a directory with a new
//! cluster id and a log that begins with the backup's snapshot, but without a promise, so that its
//! standing is blank. All other directories are empty. Two of these nodes must not elect one of
//! themselves, or the cluster would begin without the backup. So:
//!
//! - **A node that founds adopts the cluster id that a member has greeted it with**, and remembers
//!   that this member holds committed entries. It has heard every member, the seed too, and each
//!   member greets before its first heartbeat.
//! - **A node that remembers a member with committed entries does not campaign with an empty log,
//!   nor votes for one** (`may_lead_with`). Elsewhere that forbids nothing: no leader can lack what
//!   is committed.
//!
//! So the seed wins the first election. By induction each later log that is not empty begins with
//! its state, which the other members get as a snapshot. A commit needs a majority as always.
//!
//! A seed founds or waits. It never catches up, because the leader's log would replace its state: a
//! member that is not empty stays unanswered until it has an empty directory. If two members hold
//! different seeds, the others found nothing.
//!
//! The price: a cluster can be founded, and a member can return with an empty directory, only while
//! all members are up. And if a majority has lost its disks and no leader is left, none can be
//! elected: the members that catch up wait for a leader, and the others for votes. Then every node
//! says so, and refuses its clients at once (`watch_directories`).

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Term};

use super::raft::Role;
use super::{Effects, Event, Greeting, Heartbeat, PeerState, Replica, Standing, WalRecord};

/// The answers of the other members, and the goal of catching up.
#[derive(Clone, Debug, Default)]
pub struct Joining {
    answers: BTreeMap<NodeId, MemberAnswer>,
    /// While catching up: the leader's term, and its last index when it was first heard.
    goal: Option<(Term, Index)>,
    /// The moment since which no leader can be elected.
    stuck_since: Option<Now>,
    /// True if that was reported.
    is_stuck: bool,
    /// The peers belong to different clusters, and that was reported.
    is_mixed: bool,
}

/// After this many reply timeouts a cluster counts as stuck: a leader may be on its way.
const STUCK_TIMEOUTS: u32 = 4;

/// A member's answer to this node's incarnation.
#[derive(Clone, Copy, Debug)]
struct MemberAnswer {
    term: Term,
    incarnation: u64,
    /// True if the member relies on no forgotten promise: it is empty too, or it knows this
    /// incarnation as a founder.
    relies_on_nothing: bool,
}

impl Replica {
    /// The members whose answers a blank or rolled-back node still waits for; none at any other
    /// node.
    pub fn unanswered(&self) -> Vec<NodeId> {
        if self.takes_part() {
            return Vec::new();
        }
        let answers = &self.joining.answers;
        self.peers().filter(|peer| !answers.contains_key(peer)).collect()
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
        // A heartbeat that answers another incarnation was sent before this directory existed.
        if self.is_voter() || heartbeat.answers != Some(self.settings.incarnation) {
            return;
        }
        if self.hard.standing == Standing::CatchingUp {
            // The goal is the log of a leader of the entered term or a later one; a still later
            // leader sets a new goal.
            let has_goal = self.joining.goal.is_some_and(|(goal_term, _)| goal_term >= term);
            if heartbeat.leader == Some(from) && term >= self.hard.term && !has_goal {
                self.joining.goal = Some((term, heartbeat.last));
                // On an idle cluster no later event would trigger this check.
                self.try_to_finish_catching_up(effects);
            }
            return;
        }
        let relies_on_nothing =
            !heartbeat.admitted || heartbeat.founder == Some(self.settings.incarnation);
        // Catching up would give the seed's state up: wait until this member's directory is empty.
        if self.is_seed() && !relies_on_nothing {
            self.joining.answers.remove(&from);
            return;
        }
        let incarnation = heartbeat.incarnation;
        let answer = MemberAnswer { term, incarnation, relies_on_nothing };
        self.joining.answers.insert(from, answer);
        // Any single member may rely on a forgotten promise, so all must have answered.
        if self.have_all_answered() {
            self.decide_standing(now, effects);
        }
    }

    fn have_all_answered(&self) -> bool {
        let (members, own) = (self.committed_members(), self.settings.id);
        let answered = |id| id == own || self.joining.answers.contains_key(&id);
        members.get(own).is_some() && members.ids().all(answered)
    }

    /// True if this node has a state that it is about to found a cluster from.
    fn is_seed(&self) -> bool {
        self.hard.standing == Standing::Blank && self.log.last_index() > 0
    }

    /// False if a node whose log ends at `last` certainly lacks committed entries.
    pub(super) fn may_lead_with(&self, last: Index) -> bool {
        last > 0 || self.hard.met.values().all(|met| met.held == 0)
    }

    /// Founds a cluster of one: there is no member to hear.
    pub(super) fn found_alone(&mut self, now: Now, effects: &mut Effects) {
        if self.hard.standing == Standing::Blank && self.is_sole_member() {
            self.decide_standing(now, effects);
        }
    }

    fn is_sole_member(&self) -> bool {
        self.committed_members().ids().eq([self.settings.id])
    }

    /// A newcomer stores the log as soon as a committed list of members names its directory.
    pub(super) fn join_by_list(&mut self, now: Now, effects: &mut Effects) {
        let own = self.committed_members().get(self.settings.id);
        let is_named = own.is_some_and(|member| {
            member.directory != 0 && member.directory == self.settings.incarnation
        });
        if self.hard.standing == Standing::Blank && is_named {
            self.hard.standing = Standing::CatchingUp;
            self.note_catching_up();
            effects.persist.push(WalRecord::Hard(self.hard.clone()));
            effects.events.push(Event::LetIn);
            self.role = Role::follower(now);
            self.reset_election_alarm(now);
        }
    }

    /// Decides between founding and catching up, once all members have answered.
    fn decide_standing(&mut self, now: Now, effects: &mut Effects) {
        // A rolled-back directory is no founder, whatever the others say: it has made promises.
        let is_blank = self.hard.standing == Standing::Blank;
        // One peer has a seed, and another the directory of an old cluster. Whichever this node
        // joined, the other could not continue.
        if is_blank && self.are_clusters_mixed(effects) {
            return;
        }
        let answers = &self.joining.answers;
        if is_blank && answers.values().all(|answer| answer.relies_on_nothing) {
            // The cluster id comes from a seed, or from a member that has already founded the
            // cluster with this node.
            let founding = self.early.values().find_map(|greeting| greeting.founding);
            let founders = answers.iter().map(|(peer, answer)| (*peer, answer.incarnation));
            self.hard.standing = Standing::Voter { founders: founders.collect() };
            effects.events.push(Event::Founded);
            self.learn_founding(founding, effects);
        } else {
            // A forgotten vote or acknowledgement is of this term at most. The vote for itself
            // spends the vote but elects no leader: a node that catches up never campaigns.
            let term = answers.values().map(|answer| answer.term).max().unwrap_or(0);
            self.enter_term(term.max(self.hard.term), Some(self.settings.id));
            self.hard.standing = Standing::CatchingUp;
            self.note_catching_up();
            effects.events.push(Event::CatchingUp);
        }
        effects.persist.push(WalRecord::Hard(self.hard.clone()));
        // Patience begins now, so that rank decides who campaigns first, not the order of founding.
        self.role = Role::follower(now);
        self.reset_election_alarm(now);
    }

    /// True if the peers of this blank node belong to different clusters. Reports that once.
    fn are_clusters_mixed(&mut self, effects: &mut Effects) -> bool {
        let founding_of = |(peer, greeting): (&NodeId, &Greeting)| {
            greeting.founding.map(|founding| (*peer, founding.id))
        };
        let peers: Vec<(NodeId, u64)> = self.early.iter().filter_map(founding_of).collect();
        let are_mixed = peers.iter().any(|(_, id)| *id != peers[0].1);
        if are_mixed && !std::mem::replace(&mut self.joining.is_mixed, are_mixed) {
            effects.events.push(Event::ClustersMixed { peers });
        }
        self.joining.is_mixed = are_mixed;
        are_mixed
    }

    /// Notices that no leader can be elected: so many members have lost their directories that the
    /// others are no majority.
    pub(super) fn watch_directories(&mut self, now: Now, effects: &mut Effects) {
        let has_lost = |peer: &PeerState| {
            peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.admitted && !heartbeat.voter)
        };
        let peers = self.peers.iter().filter(|(_, peer)| has_lost(peer)).map(|(id, _)| *id);
        let own =
            (!self.is_voter() && self.hard.standing != Standing::Blank).then_some(self.settings.id);
        let mut lost: Vec<NodeId> = peers.chain(own).collect();
        lost.sort_unstable();
        if self.leader().is_some() || self.is_majority(|id| !lost.contains(&id)) {
            (self.joining.stuck_since, self.joining.is_stuck) = (None, false);
            return;
        }
        let since = *self.joining.stuck_since.get_or_insert(now);
        let is_stuck = now.since(since) >= self.timeouts.reply * STUCK_TIMEOUTS;
        if is_stuck && !std::mem::replace(&mut self.joining.is_stuck, is_stuck) {
            effects.events.push(Event::DirectoriesLost { members: lost });
        }
    }

    /// True if a leader may be there or be elected: a majority is alive, and has its directories.
    pub(super) fn may_be_led(&self) -> bool {
        self.quorum_is_alive() && !self.joining.is_stuck
    }

    /// Makes a node that catches up a full member, once its durable log reaches the goal.
    pub(super) fn try_to_finish_catching_up(&mut self, effects: &mut Effects) {
        let Some((term, last)) = self.joining.goal else { return };
        if self.hard.standing != Standing::CatchingUp || term != self.hard.term {
            return;
        }
        // `verified` is about the log of this term's leader, `durable` about this node's own disk.
        if self.verified.min(self.durable) >= last {
            self.hard.standing = Standing::Voter { founders: BTreeMap::new() };
            effects.persist.push(WalRecord::Hard(self.hard.clone()));
            effects.events.push(Event::CaughtUp);
        }
    }
}
