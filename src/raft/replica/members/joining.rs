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
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, NodeId, Term};

use super::greeting::Greetings;
use crate::replica::peers::{Peer, Peers};
use crate::replica::raft::Raft;
use crate::replica::{Effects, Event, Heartbeat, Settings, Standing};

/// The answers of the other members, and the goal of catching up.
///
/// Invariant: the answers and the goal come from heartbeats that name the present incarnation.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Joining {
    /// The number of this directory, and that of this start.
    directory: u64,
    boot: u64,
    incarnation: u64,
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

/// The conclusion from the answers of all members.
#[derive(Debug, PartialEq, Eq)]
enum JoinAs {
    /// The directory has never promised anything. The other members have these incarnations.
    Founder(BTreeMap<NodeId, u64>),
    /// A forgotten vote or acknowledgement is of this term at most.
    Returner(Term),
}

impl Joining {
    /// The state of a node that has asked nobody yet under this name.
    pub fn new(settings: &Settings, incarnation: u64) -> Joining {
        let Settings { directory, boot, .. } = *settings;
        Joining { directory, boot, incarnation, ..Joining::default() }
    }

    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The members whose answers a blank or rolled-back node still waits for; none at any other
    /// node.
    pub fn unanswered(&self, raft: &Raft, peers: &Peers) -> Vec<NodeId> {
        if raft.takes_part() {
            return Vec::new();
        }
        let answers = &self.answers;
        peers.ids().filter(|peer| !answers.contains_key(peer)).collect()
    }

    /// Takes in a heartbeat of any term. Returns true if all members have answered a blank or
    /// rolled-back node. Then [`Joining::join`] must follow.
    #[must_use]
    pub fn hear(
        &mut self,
        from: NodeId,
        term: Term,
        heartbeat: &Heartbeat,
        raft: &mut Raft,
        effects: &mut Effects,
    ) -> bool {
        if !self.is_answer(heartbeat, raft) {
            return false;
        }
        if raft.hard().standing != Standing::CatchingUp {
            return self.note_answer(from, term, heartbeat, raft);
        }
        if self.note_goal(from, term, heartbeat, raft) {
            // On an idle cluster no later event would trigger this check.
            self.try_to_finish(raft, effects);
        }
        false
    }

    /// True if this node is no full member yet, and the heartbeat answers its incarnation. Any
    /// other heartbeat may have been sent before this directory existed.
    fn is_answer(&self, heartbeat: &Heartbeat, raft: &Raft) -> bool {
        !raft.is_voter() && heartbeat.answers == Some(self.incarnation)
    }

    /// Takes in an answer to a blank or rolled-back node. Returns true if all have answered.
    fn note_answer(
        &mut self,
        from: NodeId,
        term: Term,
        heartbeat: &Heartbeat,
        raft: &Raft,
    ) -> bool {
        debug_assert!(self.is_answer(heartbeat, raft));
        let relies_on_nothing = !heartbeat.admitted || heartbeat.founder == Some(self.incarnation);
        let is_seed = raft.hard().standing == Standing::Blank && raft.log().last_index() > 0;
        // Catching up would give the seed's state up: wait until this member's directory is empty.
        if is_seed && !relies_on_nothing {
            self.answers.remove(&from);
            return false;
        }
        let answer = MemberAnswer { term, incarnation: heartbeat.incarnation, relies_on_nothing };
        self.answers.insert(from, answer);
        // Any single member may rely on a forgotten promise, so all must have answered.
        let members = raft.committed_members();
        let has_answered = |id| id == raft.id() || self.answers.contains_key(&id);
        members.get(raft.id()).is_some() && members.ids().all(has_answered)
    }

    /// Founds the cluster or begins to catch up, once all members have answered. Returns false if
    /// this node must wait for an operator.
    pub fn join(
        &mut self,
        now: Now,
        greetings: &mut Greetings,
        raft: &mut Raft,
        peers: &mut Peers,
        effects: &mut Effects,
    ) -> bool {
        let foundings = greetings.early_foundings();
        match self.decide(&foundings, raft, effects) {
            None => return false,
            Some(JoinAs::Founder(founders)) => {
                raft.become_founder(founders);
                effects.events.push(Event::Founded);
                // The cluster id comes from a seed, or from a member that has already founded the
                // cluster with this node.
                if let Some((_, founding)) = foundings.first() {
                    greetings.learn_founding(*founding, raft, peers, effects);
                }
                raft.persist_standing(now, effects);
            }
            Some(JoinAs::Returner(term)) => {
                raft.spend_votes(term);
                raft.begin_catching_up(now, self.directory, self.boot, effects);
                effects.events.push(Event::CatchingUp);
            }
        }
        true
    }

    /// Decides between founding and catching up, once all members have answered. `foundings` are
    /// the clusters of the peers. `None` if this node must wait for an operator.
    fn decide(
        &mut self,
        foundings: &[(NodeId, Founding)],
        raft: &Raft,
        effects: &mut Effects,
    ) -> Option<JoinAs> {
        // A rolled-back directory is no founder, whatever the others say: it has made promises.
        let is_blank = raft.hard().standing == Standing::Blank;
        // One peer has a seed, and another the directory of an old cluster. Whichever this node
        // joined, the other could not continue.
        if is_blank && self.are_clusters_mixed(foundings, effects) {
            return None;
        }
        if is_blank && self.answers.values().all(|answer| answer.relies_on_nothing) {
            let founders = self.answers.iter().map(|(peer, answer)| (*peer, answer.incarnation));
            return Some(JoinAs::Founder(founders.collect()));
        }
        let term = self.answers.values().map(|answer| answer.term).max().unwrap_or(0);
        Some(JoinAs::Returner(term))
    }

    /// True if the peers of this blank node belong to different clusters. Reports that once.
    fn are_clusters_mixed(
        &mut self,
        foundings: &[(NodeId, Founding)],
        effects: &mut Effects,
    ) -> bool {
        let peers: Vec<_> = foundings.iter().map(|(peer, founding)| (*peer, founding.id)).collect();
        let are_mixed = peers.iter().any(|(_, id)| *id != peers[0].1);
        if are_mixed && !self.is_mixed {
            effects.events.push(Event::ClustersMixed { peers });
        }
        self.is_mixed = are_mixed;
        are_mixed
    }

    /// Lets a blank node catch up without any answer, if a committed list of members names its
    /// directory as that of a newcomer. Returns true then.
    pub fn join_as_newcomer(&self, now: Now, raft: &mut Raft, effects: &mut Effects) -> bool {
        debug_assert_eq!(raft.hard().standing, Standing::Blank);
        let own = raft.committed_members().get(raft.id());
        let is_listed = own.is_some_and(|it| it.directory != 0 && it.directory == self.incarnation);
        if is_listed {
            raft.begin_catching_up(now, self.directory, self.boot, effects);
            effects.events.push(Event::LetIn);
        }
        is_listed
    }

    /// Takes in an answer to a node that catches up. Returns true if it sets a new goal.
    fn note_goal(&mut self, from: NodeId, term: Term, heartbeat: &Heartbeat, raft: &Raft) -> bool {
        debug_assert!(self.is_answer(heartbeat, raft));
        // The goal is the log of a leader of the entered term or a later one; a still later leader
        // sets a new goal.
        let has_goal = self.goal.is_some_and(|(goal_term, _)| goal_term >= term);
        let is_new = heartbeat.leader == Some(from) && term >= raft.term() && !has_goal;
        if is_new {
            self.goal = Some((term, heartbeat.last));
        }
        is_new
    }

    /// Makes a node that catches up a full member, once its durable log has reached the goal.
    #[inline]
    pub fn try_to_finish(&self, raft: &mut Raft, effects: &mut Effects) {
        // `matched` is about the log of this term's leader, so the goal must be too.
        let has_reached_goal =
            self.goal.is_some_and(|(term, last)| term == raft.term() && raft.matched() >= last);
        if has_reached_goal && raft.hard().standing == Standing::CatchingUp {
            raft.finish_catching_up(effects);
        }
    }

    /// Notices that no leader can be elected: so many members have lost their directories that the
    /// others are no majority.
    pub fn watch_directories(
        &mut self,
        now: Now,
        reply_timeout: Duration,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let has_lost = |peer: &Peer| {
            peer.heartbeat().is_some_and(|heartbeat| heartbeat.admitted && !heartbeat.voter)
        };
        let others = peers.iter().filter(|(_, peer)| has_lost(peer)).map(|(id, _)| *id);
        let own =
            (!raft.is_voter() && raft.hard().standing != Standing::Blank).then_some(raft.id());
        let mut lost: Vec<NodeId> = others.chain(own).collect();
        lost.sort_unstable();
        if raft.leader().is_some() || raft.is_majority(|id| !lost.contains(&id)) {
            self.stuck_since = None;
            self.is_stuck = false;
            return;
        }
        let since = *self.stuck_since.get_or_insert(now);
        let is_stuck = now.since(since) >= reply_timeout * STUCK_TIMEOUTS;
        if is_stuck && !std::mem::replace(&mut self.is_stuck, is_stuck) {
            effects.events.push(Event::DirectoriesLost { members: lost });
        }
    }

    /// True if that has lasted.
    pub fn is_stuck(&self) -> bool {
        self.is_stuck
    }
}
