//! Election Safety (§5.2).

use std::collections::BTreeMap;

use nodesync_base::types::{NodeId, Term};
use nodesync_raft::replica::{Envelope, Message};

use crate::journal::Checked;
use crate::state::node::SimNode;

/// All votes and leaders of a run.
///
/// Invariants: a term has one leader. A node votes once in a term, however often it restarts.
#[derive(Debug, Default)]
pub struct Elections {
    leaders: BTreeMap<Term, NodeId>,
    /// For each voter and term: the candidate.
    votes: BTreeMap<(NodeId, Term), NodeId>,
    /// The latest term in which each node's vote has left it.
    voted: BTreeMap<NodeId, Term>,
}

/// The candidate for which a message casts a vote, if it casts one.
pub fn vote_in(envelope: &Envelope) -> Option<NodeId> {
    match &envelope.message {
        // A candidate votes for itself. A pre-vote promises nothing (thesis §9.6).
        Message::Vote(request) if !request.pre => Some(envelope.from),
        Message::VoteReply(reply) if !reply.pre && reply.granted => Some(envelope.to),
        _ => None,
    }
}

impl Elections {
    /// A vote leaves its node. It must be that node's only one in its term, in all its lives
    /// (§5.2).
    pub fn check_vote(&mut self, voter: NodeId, term: Term, vote: NodeId) -> Checked {
        let first = *self.votes.entry((voter, term)).or_insert(vote);
        let latest = self.voted.entry(voter).or_default();
        *latest = term.max(*latest);
        if first != vote {
            let how = format!("{voter} voted in term {term} for {first}, then for {vote}");
            return Err(("a node votes once in a term", how));
        }
        Ok(())
    }

    /// A node that starts finds its votes again, unless its directory was lost and it has not
    /// caught up since: then it does not vote.
    pub fn check_recovered_vote(&self, node: &SimNode) -> Checked {
        let hard = &node.disk.synced.hard;
        let voted = self.voted.get(&node.id).copied().unwrap_or(0);
        let spent = hard.term > voted || (hard.term == voted && hard.vote.is_some());
        if voted > 0 && node.ghosts.is_empty() && !spent {
            let vote = hard.vote.map_or("no vote".into(), |vote| format!("a vote for {vote}"));
            let found = format!("its disk has term {} and {vote}", hard.term);
            let how = format!("{} voted in term {voted}; {found}", node.id);
            return Err(("a vote that has left its node is found again", how));
        }
        Ok(())
    }

    /// A node acts as the leader of a term.
    pub fn check_leader(&mut self, id: NodeId, term: Term) -> Checked {
        let first = *self.leaders.entry(term).or_insert(id);
        if first != id {
            return Err(("a term has one leader", format!("{first} and {id} lead term {term}")));
        }
        Ok(())
    }

    /// A node has lost its directory. Its votes for itself are void: they counted only in its own
    /// candidacies, which are lost as well. Its votes for others still bind it.
    pub fn forget_candidacies(&mut self, id: NodeId) {
        self.votes.retain(|(voter, _), vote| *voter != id || *vote != id);
        let terms = self.votes.keys().filter(|(voter, _)| *voter == id).map(|key| key.1);
        let latest = terms.max().unwrap_or(0);
        self.voted.insert(id, latest);
    }

    /// Forgets all votes of a removed member. Its id may come back as a new member.
    pub fn forget_voter(&mut self, id: NodeId) {
        self.votes.retain(|(voter, _), _| *voter != id);
        self.voted.remove(&id);
    }

    /// Forgets the leaders of the terms after this one.
    pub(super) fn truncate(&mut self, term: Term) {
        self.leaders.retain(|led, _| *led <= term);
    }

    /// The candidate that a node has voted for in a term.
    pub fn vote(&self, voter: NodeId, term: Term) -> Option<NodeId> {
        self.votes.get(&(voter, term)).copied()
    }

    /// The number of terms that had a leader.
    pub fn terms_led(&self) -> u64 {
        self.leaders.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_directory_voids_only_the_votes_for_itself() {
        let [a, b] = [1, 2].map(NodeId);
        let mut elections = Elections::default();
        elections.check_vote(a, 1, b).unwrap();
        elections.check_vote(a, 2, a).unwrap();
        assert!(elections.check_vote(a, 2, b).is_err());
        elections.forget_candidacies(a);
        assert!(elections.check_vote(a, 2, b).is_ok());
        assert!(elections.check_vote(a, 1, a).is_err());
    }
}
