//! Elections (Raft §5.2): campaigns, votes, and the ways into each role.
//!
//! ```text
//!            time-out                 majority of            majority of
//!                                      pre-votes                votes
//!   follower ────────▶ pre-candidate ────────────▶ candidate ────────────▶ leader
//!      ▲                     │                         │                     │
//!      └─────────────────────┴─────────────────────────┴─────────────────────┘
//!                  a newer term, a leader of this term, or a step down
//! ```
//! A campaign that times out begins again with pre-votes. The target of a transfer skips them.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, NodeId, Payload};

use super::{Follower, Leader, Raft, Role, Votes};
use crate::replica::progress::Progress;
use crate::replica::{Cause, Effects, Event, Message, VoteReply, VoteRequest, quorum};

/// The effect of a request on this node's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Ballot {
    /// The request was refused, or was for a pre-vote.
    NotCast,
    /// The candidate got this term's vote.
    Cast,
    /// The candidate had it already.
    Repeated,
}

/// The round in which a campaign has a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Won {
    PreVote,
    Election,
}

impl Raft {
    /// Asks the peers whether they would vote for this node (pre-vote, thesis §9.6). The term stays
    /// and nothing is persisted, so a node with a bad link deposes no leader.
    pub fn become_pre_candidate(
        &mut self,
        peers: impl Iterator<Item = NodeId>,
        effects: &mut Effects,
    ) {
        debug_assert!(!self.is_leader());
        self.role = Role::PreCandidate(Votes::default());
        let request = VoteRequest { pre: true, ..self.vote_request() };
        effects.send.extend(peers.map(|peer| self.envelope(peer, Message::Vote(request))));
    }

    /// Enters a new term, votes for itself and requests votes. `transfer` says that the leader has
    /// asked for this election.
    pub fn become_candidate(
        &mut self,
        transfer: bool,
        peers: impl Iterator<Item = NodeId>,
        effects: &mut Effects,
    ) {
        debug_assert!(!self.is_leader());
        self.enter_term(self.hard.term + 1, Some(self.id));
        self.persist_hard_state(effects);
        self.role = Role::Candidate(Votes { job: self.durability.next_job(), ..Votes::default() });
        let request = VoteRequest { transfer, ..self.vote_request() };
        // Raft figure 2: the term and the vote are durable before a message carries them.
        effects.after_persist.extend(peers.map(|peer| self.envelope(peer, Message::Vote(request))));
    }

    fn vote_request(&self) -> VoteRequest {
        VoteRequest {
            pre: false,
            transfer: false,
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
        }
    }

    /// Answers a request of this term for a vote or a pre-vote.
    pub fn receive_vote(
        &mut self,
        now: Now,
        from: NodeId,
        request: VoteRequest,
        election_timeout: Duration,
        effects: &mut Effects,
    ) -> Ballot {
        let VoteRequest { pre, transfer, last_index, last_term } = request;
        // joining.rs: a node that catches up may have voted before it lost its directory, and an
        // empty log lacks the state that the cluster was founded from.
        if !self.is_voter() || !self.may_lead_with(last_index) {
            return Ballot::NotCast;
        }
        // Raft §5.4.1: only a log at least as complete as ours may win our vote.
        let log_is_complete = self.log.is_covered_by(last_index, last_term);
        // Thesis §4.2.3: while we hear a leader, refuse candidates, unless the leader itself
        // started the election. `receive_term` asks the same before it adopts a newer term.
        // For pre-votes and votes of this term, this is the only check.
        let has_live_leader = !transfer && self.has_live_leader(now, election_timeout);
        // Raft §5.2: one vote a term, and the same answer to a repeated request. A pre-vote
        // promises nothing, so it never uses up the vote.
        let vote_is_free = pre || self.hard.vote.is_none_or(|vote| vote == from);
        let granted = log_is_complete && !has_live_leader && vote_is_free;
        let reply = self.envelope(from, Message::VoteReply(VoteReply { pre, granted }));
        if pre
            && has_live_leader
            && from > self.id
            && let Role::Follower(follower) = &mut self.role
        {
            // The candidate may only have noticed the leader's end sooner (`forget_leader`).
            follower.refused_pre_vote = Some((from, request));
        }
        if pre || !granted {
            effects.send.push(reply);
            return Ballot::NotCast;
        }
        let ballot = if self.hard.vote.is_none() { Ballot::Cast } else { Ballot::Repeated };
        if ballot == Ballot::Cast {
            self.hard.vote = Some(from);
            self.persist_hard_state(effects);
        }
        // Raft §5.2: a granted vote restarts the election timeout; the candidate gets time to win.
        match &mut self.role {
            Role::Follower(follower) => follower.heard_at = now,
            _ => self.role = Role::follower(now),
        }
        // The vote is durable before the candidate hears of it, or a restart could vote twice.
        effects.after_persist.push(reply);
        ballot
    }

    /// Records an answer of this term. Returns false if it is not for the present campaign.
    pub fn receive_vote_reply(&mut self, from: NodeId, reply: VoteReply) -> bool {
        // A pre-vote promises nothing, so it must never count as a vote.
        let votes = match &mut self.role {
            Role::PreCandidate(votes) if reply.pre => votes,
            Role::Candidate(votes) if !reply.pre => votes,
            _ => return false,
        };
        votes.replies.insert(from, reply.granted);
        true
    }

    /// The round that this node has won, if any. `has_peers` says that other nodes hear it.
    pub fn count_votes(&self, has_peers: bool) -> Option<Won> {
        let (round, votes) = match &self.role {
            Role::PreCandidate(votes) => (Won::PreVote, votes),
            Role::Candidate(votes) => (Won::Election, votes),
            _ => return None,
        };
        // The only voter wins by its own vote, but that must be durable first. Learners hear of the
        // term, so it must not begin a second time after a crash.
        if self.is_alone() && has_peers && !self.durability.is_done(votes.job) {
            return None;
        }
        // Thesis §4.1: only voters count, by the latest list in this node's own log.
        let members = self.members();
        let grants = votes.replies.iter().filter(|(id, grants)| **grants && members.is_voter(**id));
        let with_own_vote = grants.count() + 1;
        (with_own_vote >= quorum::majority(members.voters())).then_some(round)
    }

    /// Begins to lead after a won election. `first` is a no-op, or the founding of the cluster.
    pub fn become_leader(&mut self, now: Now, first: Payload, effects: &mut Effects) {
        debug_assert!(self.is_candidate() && self.hard.vote == Some(self.id));
        let last = self.log.last_index();
        let followers = self.members().ids().filter(|id| *id != self.id);
        self.role = Role::Leader(Leader {
            progress: followers.map(|peer| (peer, Progress::new(now, last))).collect(),
            term_start: last + 1,
            uncommitted_bytes: self.uncommitted().map(Entry::encoded_len).sum(),
            broadcast_at: Now(u64::MAX),
            applied_wanted: 0,
            announced: BTreeMap::new(),
            transfer: None,
        });
        self.reads.begin_leading();
        effects.events.push(Event::Leader { leader: self.id, term: self.hard.term });
        // Raft §5.4.2, §8: this entry commits the entries of former terms before it, and with it
        // the leader learns the commit index.
        self.append(first, effects);
    }

    /// Follows `leader`, or no leader for now.
    pub(super) fn become_follower(&mut self, now: Now, leader: Option<NodeId>) {
        // A new term alone is no sign of a leader, so the election timeout keeps running.
        let heard_at = match &self.role {
            Role::Follower(follower) if leader.is_none() => follower.heard_at,
            _ => now,
        };
        self.role = Role::Follower(Follower { leader, heard_at, refused_pre_vote: None });
        self.reads.stop_leading();
    }

    /// Steps down without knowing another leader. The vote of this term stays cast.
    pub fn step_down(&mut self, now: Now, cause: Cause, effects: &mut Effects) {
        debug_assert!(self.is_leader());
        effects.events.push(Event::SteppedDown(cause));
        self.become_follower(now, None);
    }

    /// Notes that `from` leads this term. Returns true if this node has begun to follow it.
    #[must_use]
    pub fn hear_leader(&mut self, now: Now, from: NodeId, effects: &mut Effects) -> bool {
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(from) => {
                follower.heard_at = now;
                false
            }
            // Election Safety (Raft §5.2): a term has one leader, so the peer is not believed.
            Role::Leader(_) => false,
            // Raft §5.2: a candidate that hears the leader of its term follows it too.
            _ => {
                self.become_follower(now, Some(from));
                self.reads.send_again();
                effects.pull.push(from);
                effects.events.push(Event::Leader { leader: from, term: self.hard.term });
                true
            }
        }
    }

    /// Stops following the leader of this term.
    pub fn forget_leader(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.leader = None;
        }
    }

    /// Takes the latest pre-vote of a higher node that was refused because of a live leader.
    pub fn take_refused_pre_vote(&mut self) -> Option<(NodeId, VoteRequest)> {
        let Role::Follower(follower) = &mut self.role else { return None };
        follower.refused_pre_vote.take()
    }

    /// At a follower: the moment from which its election timeout runs.
    pub fn waiting_since(&self) -> Option<Now> {
        let Role::Follower(follower) = &self.role else { return None };
        Some(follower.heard_at)
    }

    /// True if this node leads, or has heard its leader within the election timeout.
    pub(super) fn has_live_leader(&self, now: Now, election_timeout: Duration) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => {
                follower.leader.is_some() && now.since(follower.heard_at) < election_timeout
            }
            Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }
}
