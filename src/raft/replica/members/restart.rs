//! A node that has just started: the entries that its store must have applied before the node
//! serves clients.
//!
//! Recovery brings a snapshot and the log after it. Until that log is applied the store shows an
//! old state, and the cluster may have gone on while the node was away. So the node has a *goal*:
//!
//! - **The end of the first leader's log** that this process hears, or the first entry of its own
//!   term if it leads. That log holds every write that was acknowledged before (Leader
//!   Completeness, Raft §5.4). It may also hold entries that never commit; then another leader
//!   comes, and its log sets the goal.
//! - **Without a majority** no leader can come, and a last survivor still serves eventual clients.
//!   It has only its own log, and can apply only the entries that it knows to be committed. It does
//!   not wait for the others. But it waits if its log is empty and another member's is not: it
//!   would take writes for slots that belong to another group, and these would be lost.
//!
//! A goal that is committed here stays: later entries are the ordinary lag of a follower.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Term};

use crate::replica::raft::Raft;

/// A node that hears no leader for this many reply timeouts serves what it has, even if a
/// majority seems to be alive.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// The entries that a started node waits for.
///
/// Invariant: a goal that is committed never changes.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct Restart {
    started: Now,
    goal: Goal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    /// A leader will tell it.
    Unknown,
    /// No leader can come: the node's own committed entries.
    Own,
    /// The end of a leader's log.
    Leader { term: Term, last: Index },
}

impl Restart {
    /// A node that starts now.
    pub fn new(now: Now) -> Restart {
        Restart { started: now, goal: Goal::Unknown }
    }

    /// The index that the store must have applied before this node knows the state of its cluster;
    /// `Index::MAX` while that is not known.
    pub fn awaited(&self, raft: &Raft) -> Index {
        match self.goal {
            // It may have forgotten anything (joining.rs).
            _ if !raft.is_voter() => Index::MAX,
            Goal::Unknown => Index::MAX,
            Goal::Own if !raft.may_lead_with(raft.log().last_index()) => Index::MAX,
            Goal::Own => raft.commit(),
            Goal::Leader { last, .. } => last,
        }
    }

    /// An index at or after each entry that was committed before this process began, if it knows
    /// one. Its own log does not tell: a node may apply an entry before its disk has it.
    pub fn log_end_at_start(&self, raft: &Raft) -> Option<Index> {
        self.first_leader_last().filter(|_| raft.is_voter())
    }

    /// The goal that a leader has set.
    pub fn first_leader_last(&self) -> Option<Index> {
        if let Goal::Leader { last, .. } = self.goal { Some(last) } else { None }
    }

    fn is_goal_committed(&self, raft: &Raft) -> bool {
        matches!(self.goal, Goal::Leader { last, .. } if last <= raft.commit())
    }

    /// The log of this term's leader ends at `last`.
    pub fn meet_leader(&mut self, last: Index, raft: &Raft) {
        let term = raft.term();
        let is_known = matches!(self.goal, Goal::Leader { term: of, .. } if of >= term);
        if !is_known && !self.is_goal_committed(raft) {
            self.goal = Goal::Leader { term, last };
        }
    }

    /// Gives up waiting for a leader that cannot come.
    pub fn watch(&mut self, now: Now, may_be_led: bool, reply_timeout: Duration, raft: &Raft) {
        let is_overdue = now.since(self.started) >= LEADERLESS_TIMEOUTS * reply_timeout;
        let is_leaderless = raft.leader().is_none() && (!may_be_led || is_overdue);
        if is_leaderless && !self.is_goal_committed(raft) {
            self.goal = Goal::Own;
        }
    }
}
