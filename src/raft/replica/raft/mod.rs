//! # Raft
//!
//! [`Raft`] holds the state of the algorithm, and only its methods change that state. It knows
//! nothing of clients, memory, disk space or the eventual mode. It has no timers either: its caller
//! decides when to campaign, and to whom to hand over. Such choices affect only liveness.
//!
//! The names and rules are those of Ongaro and Ousterhout, *In Search of an Understandable
//! Consensus Algorithm* (2014, "Raft"), and of Ongaro's thesis (2014, "thesis").
//!
//! | state in figure 2 | here | changed by |
//! |---|---|---|
//! | `currentTerm` | `hard.term` | `enter_term` |
//! | `votedFor` | `hard.vote` | `enter_term`, `receive_vote` |
//! | `log[]` | `log` | `append`, `receive_append`, `install_snapshot`, `compact` |
//! | `commitIndex` | `commit` | `advance_commit`, `learn_commit`, `replay`, `install_snapshot` |
//! | `lastApplied` | in the store | the apply thread, which gets each [`Committed`] in order |
//! | `nextIndex[]`, `matchIndex[]` | `next` and `matched` of each [`Progress`] | its methods |
//!
//! | rule | source | here |
//! |---|---|---|
//! | the higher term wins | Raft §5.1 | [`Raft::receive_term`] |
//! | pre-vote | thesis §9.6 | [`Raft::become_pre_candidate`] |
//! | candidates | Raft §5.2 | [`Raft::become_candidate`], [`Raft::count_votes`] |
//! | RequestVote | Raft §5.2, §5.4.1 | [`Raft::receive_vote`] |
//! | AppendEntries | Raft §5.3 | [`Raft::send_append`], [`Raft::receive_append`] |
//! | commit | Raft §5.4.2 | [`Raft::advance_commit`], [`Raft::learn_commit`] |
//! | InstallSnapshot | Raft §7 | [`Raft::install_snapshot`] |
//! | leadership transfer | thesis §3.10 | [`transfer`] |
//! | one member at a time | thesis §4.1 | [`membership`] |
//! | check-quorum | thesis §6.2 | [`Raft::hears_majority`] |
//! | ReadIndex | thesis §6.4 | [`read`] |
//! | writing to the disk in parallel | thesis §10.2.1 | [`durability`] |
//!
//! **Terms and roles.** Time is divided into terms. A term has at most one leader, because a node
//! votes at most once in it, and makes the vote durable before sending it. A vote goes only to a
//! log that is at least as complete, so each leader holds all committed entries.
//!
//! **Replication.** An entry is committed when a majority holds it durably *and* the entry, or a
//! later one that a majority holds, is of the leader's own term. That is why a leader begins its
//! term with a no-op.
//!
//! # Differences from the paper
//!
//! - A [`heartbeat`] is a message of its own, so a slow disk or a long append never looks like
//!   death. Every node sends one to every other.
//! - The link to a follower pulls its appends when it can write, so an append holds all entries
//!   that have gathered.
//! - With three voters a follower can commit an entry before the leader does, which saves its
//!   clients a round trip. [`follower_commit`] argues why that is safe, and what reads must do.
//! - A node that may have lost its disk has fewer rights until it has caught up ([`standing`]).
//! - There are no reads by lease, and no joint consensus.

mod append;
mod applied;
mod commit;
mod durability;
mod election;
mod follower_commit;
mod heartbeat;
mod membership;
mod read;
mod read_targets;
mod snapshot;
mod standing;
#[cfg(test)]
pub mod tests;
mod transfer;

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Term};

use super::log::Log;
use super::progress::Progress;
use super::{Cause, Effects, Envelope, Event, HardState, JobNo, Message, Settings, VoteRequest};
pub use append::Appended;
pub use commit::Committed;
use durability::Durability;
pub use election::{Ballot, Won};
pub use membership::{Membership, members_by};
use read::Reads;
pub use standing::DurableStanding;
use transfer::Transfer;

/// The highest term that is believed. No honest cluster gets there, and adding 1 never overflows.
pub const TERM_MAX: Term = 1 << 62;

/// One node's state in Raft (figure 2).
///
/// Invariants: the term and the commit index never fall, a vote changes only with the term, and
/// committed entries are never replaced. The positions are ordered as `base <= snapshot <= commit
/// <= last`, which [`Raft::check`] verifies after each step.
#[derive(Clone, Debug)]
pub struct Raft {
    id: NodeId,
    /// `currentTerm` and `votedFor`, and this node's standing.
    hard: HardState,
    /// `log[]`.
    log: Log,
    /// `commitIndex`.
    commit: Index,
    role: Role,
    /// The lists of members in the log.
    membership: Membership,
    /// The part of the state above that the disk has.
    durability: Durability,
    /// In this term, the log is known to equal the leader's up to here.
    verified: Index,
    /// In this term, the leader has announced that its log is durable up to here.
    leader_durable: Index,
    /// The reads that wait for ReadIndex.
    reads: Reads,
}

/// A node's role in its term, with the state that the role needs.
#[derive(Clone, Debug)]
enum Role {
    Follower(Follower),
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Leader),
}

#[derive(Clone, Debug)]
struct Follower {
    /// The leader of this term, if it is known and not gone.
    leader: Option<NodeId>,
    /// The moment at which the leader was last heard, or at which waiting for one began.
    heard_at: Now,
    /// The latest pre-vote of a higher node that was refused because of this leader.
    refused_pre_vote: Option<(NodeId, VoteRequest)>,
}

/// The votes that a (pre-)candidate has received.
#[derive(Clone, Debug, Default)]
struct Votes {
    replies: BTreeMap<NodeId, bool>,
    /// The disk job with this candidate's own vote.
    job: JobNo,
}

#[derive(Clone, Debug)]
struct Leader {
    /// `nextIndex[]` and `matchIndex[]`.
    progress: BTreeMap<NodeId, Progress>,
    /// The index of this term's first entry.
    term_start: Index,
    /// The bytes of all entries that are not committed yet.
    uncommitted_bytes: usize,
    /// The moment at which all followers get the commit index, unless it advances before.
    broadcast_at: Now,
    /// Clients wait until the followers have applied the log up to here ([`applied`]).
    applied_wanted: Index,
    /// The highest index that each follower may commit by itself ([`follower_commit`]). Unlike its
    /// progress, that outlasts a new link and a change of members.
    announced: BTreeMap<NodeId, Index>,
    transfer: Option<Transfer>,
}

impl Role {
    /// A follower that has waited for a leader since `heard_at`.
    fn follower(heard_at: Now) -> Role {
        Role::Follower(Follower { leader: None, heard_at, refused_pre_vote: None })
    }
}

/// The term of a message, compared with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum MessageTerm {
    /// An older term: the message does not count.
    Stale,
    /// This node's term.
    Current,
    /// A newer term, which this node has now entered as a follower.
    Adopted,
    /// The newer term of a candidate that would depose a live leader: the message does not count.
    Disruptive,
}

impl Raft {
    /// A follower with the state from its disk. The log was committed up to `commit`.
    pub fn new(
        now: Now,
        settings: &Settings,
        hard: HardState,
        log: Log,
        membership: Membership,
        commit: Index,
    ) -> Raft {
        let snapshot = log.snapshot().index;
        let standing = DurableStanding::of(settings.id, &hard);
        Raft {
            id: settings.id,
            durability: Durability::new(now, log.last_index(), commit.max(snapshot), standing),
            hard,
            log,
            // The store has only the snapshot. `replay` hands it the committed entries after that.
            commit: snapshot,
            role: Role::follower(now),
            membership,
            verified: 0,
            leader_durable: 0,
            reads: Reads::new(settings.boot),
        }
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn term(&self) -> Term {
        self.hard.term
    }

    pub fn hard(&self) -> &HardState {
        &self.hard
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The commit index. The entries up to it have been handed to the store.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The node that this node follows (itself, if it leads).
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.id),
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// True if this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// True if this node collects real votes.
    pub fn is_candidate(&self) -> bool {
        matches!(self.role, Role::Candidate(_))
    }

    pub fn is_follower(&self) -> bool {
        matches!(self.role, Role::Follower(_))
    }

    /// The progress of a follower, if this node leads.
    pub fn progress(&self, peer: NodeId) -> Option<&Progress> {
        self.as_leader()?.progress.get(&peer)
    }

    /// All followers and their progress, if this node leads.
    pub fn followers(&self) -> impl Iterator<Item = (&NodeId, &Progress)> {
        self.as_leader().map(|leader| leader.progress.iter()).unwrap_or_default()
    }

    /// A message from this node in its present term.
    pub fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.id, to, term: self.hard.term, message }
    }

    /// Applies the rules for all servers to a message, before its own rule looks at it.
    #[inline]
    pub fn receive_term(
        &mut self,
        now: Now,
        envelope: &Envelope,
        election_timeout: Duration,
        effects: &mut Effects,
    ) -> MessageTerm {
        if envelope.term < self.hard.term {
            return MessageTerm::Stale;
        }
        if envelope.term == self.hard.term {
            // Check-quorum (thesis §6.2) counts every message of this term as a sign of the peer.
            if let Some(progress) = self.progress_mut(envelope.from) {
                progress.heard_at = now;
            }
            return MessageTerm::Current;
        }
        // Thesis §4.2.3: while this node hears a leader it ignores candidates of newer terms,
        // unless the leader itself started the election. Every other message, a pre-vote too,
        // comes from a term that its sender has entered for good.
        let is_vote = matches!(&envelope.message, Message::Vote(it) if !it.pre && !it.transfer);
        if is_vote && self.has_live_leader(now, election_timeout) {
            return MessageTerm::Disruptive;
        }
        // Raft §5.1: the higher term wins.
        self.adopt_term(now, envelope.term, effects);
        MessageTerm::Adopted
    }

    /// Becomes a follower in a higher term that another member is in already.
    pub fn adopt_term(&mut self, now: Now, term: Term, effects: &mut Effects) {
        debug_assert!(term > self.hard.term, "the vote of this term must stay cast");
        self.enter_term(term, None);
        self.persist_hard_state(effects);
        if self.is_leader() {
            effects.events.push(Event::SteppedDown(Cause::NewerTerm));
        }
        self.become_follower(now, None);
    }

    /// Enters a term with a vote, and forgets all that was known of the former term's leader.
    fn enter_term(&mut self, term: Term, vote: Option<NodeId>) {
        debug_assert!(term >= self.hard.term, "terms never fall");
        self.hard.term = term;
        self.hard.vote = vote;
        self.verified = 0;
        self.leader_durable = 0;
        self.reads.enter_term();
    }

    fn as_leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    fn progress_mut(&mut self, peer: NodeId) -> Option<&mut Progress> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.progress.get_mut(&peer)
    }

    /// Checks the invariants that hold after every step. `Err` names the broken one.
    pub fn check(&self) -> Result<(), String> {
        let first = self.log.base_index();
        let last = self.log.last_index();
        let snapshot = self.log.snapshot().index;
        let broken = if first > snapshot {
            "entries after the snapshot are missing"
        } else if self.commit < snapshot {
            "the snapshot holds uncommitted entries"
        } else if self.commit > last {
            "the commit index lies beyond the log"
        } else if self.durable() > last {
            "the durable index lies beyond the log"
        } else if self.log.cache_base() > self.durable().max(snapshot) {
            "an entry is neither in memory nor on disk"
        } else if self.log.last_term() > self.hard.term {
            "the log holds a term that has not begun"
        } else if self.is_leader() && !self.is_voter() {
            "a node leads that may not vote"
        } else {
            return Ok(());
        };
        let term = self.hard.term;
        let commit = self.commit;
        let durable = self.durable();
        Err(format!(
            "{broken} (term {term}, base {first}, snapshot {snapshot}, commit {commit}, \
             durable {durable}, last {last})"
        ))
    }
}
