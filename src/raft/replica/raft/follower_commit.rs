//! A write at a follower takes four one-way trips in Raft: forward, append, acknowledge, commit.
//! With three voters the leader and that follower are a majority, so the last two trips tell the
//! follower only that the leader's disk has the entry. The leader therefore *announces* that at
//! once, and the follower counts the two copies itself, as a learner of Paxos counts acceptors.
//!
//! ```text
//!  follower                leader
//!     ├──── forward ─────────▶│
//!     │◀─── append ───────────┤
//!   sync                    sync
//!     │◀─── durable up to i ──┤
//!   commit, apply, reply
//! ```
//!
//! # Why the entry stays
//!
//! A follower in term `t` commits entry `i` only if all of this holds:
//!
//! 1. The leader of `t` has announced `i` or more. It announces only entries that its disk holds.
//! 2. The follower's own disk holds the leader's log up to `i`.
//! 3. Entry `i` is of term `t` (Raft §5.4.2).
//! 4. At the announcement, the leader's latest list of members was committed, and had three voters
//!    with the follower among them.
//!
//! The leader would commit `i` on the same facts, if the follower's acknowledgement reached it.
//! Both nodes have stored the entry before they voted in any later term, and every later leader
//! needs a vote of one of them (Raft §5.4.3). A later list of members changes nothing: it follows
//! `i` in the log, so it differs from the present list by one voter until `i` is committed with it.
//!
//! # Why reads are not stale
//!
//! A client can now have its reply before the leader knows of the commit. So **the leader's commit
//! index no longer covers all acknowledged writes**. A read must also cover each announced entry
//! that a follower may have committed. A new leader needs no such record: it commits its whole log
//! before it serves a read. `read.rs` settles an announced entry in one of three ways:
//!
//! - The read waits until the leader has committed the entry. Its round takes as long anyway.
//! - The follower's echo says that its disk still lacks the entry, so the follower had not
//!   committed it when the read arrived. So reads go on if that disk has turned out full.
//! - A follower that asks for a read gets the announcement too, and commits the entry itself.
//!
//! Each way releases a read only at a committed index. Scripts, WATCH, queries, backups and the
//! other users of ReadIndex therefore see no difference. Slot moves, transactions across groups and
//! fences are entries, and follow each announced entry in the log.
//!
//! One case stays undecided: the follower falls silent after an announcement, while the third
//! voter's disk is full. Strong reads then fail until either is back, as they do after a failover
//! on full disks.

use nodesync_base::types::{Index, NodeId, Payload};
use smallvec::SmallVec;

use super::{Raft, Role};
use crate::replica::{Effects, Message};

/// With more voters two copies are no majority. With fewer, no third voter could commit an entry
/// whose follower falls silent, and reads would wait for that follower.
const VOTERS: usize = 3;

impl Raft {
    /// At a leader: true if `peer` may commit the entries that this node's disk holds.
    pub(super) fn may_announce_to(&self, peer: NodeId) -> bool {
        let members = self.members();
        let is_majority = members.voters() == VOTERS && members.is_voter(peer);
        is_majority && !self.membership.is_changing() && self.level().rules().followers_commit
    }

    /// At a leader whose disk has just taken the entries after `before`: tells each follower whose
    /// clients wait for one of them. A follower must have a working disk (`is_fit`), or reads would
    /// wait for entries that it cannot commit.
    pub fn announce_durable(
        &mut self,
        before: Index,
        is_fit: impl Fn(NodeId) -> bool,
        effects: &mut Effects,
    ) {
        let (first, index) = (before.max(self.commit) + 1, self.durable());
        if !self.is_leader() || first > index {
            return;
        }
        let mut waiting = SmallVec::<NodeId, 2>::new();
        for entry in self.log.range(first, index) {
            if let Payload::Batch { proposal, .. } = &entry.payload
                && proposal.id.node != self.id
                && !waiting.contains(&proposal.id.node)
            {
                waiting.push(proposal.id.node);
            }
        }
        for peer in waiting {
            if self.may_announce_to(peer) && is_fit(peer) {
                self.note_announcement(peer, index);
                effects.send.push(self.envelope(peer, Message::Durable { index }));
            }
        }
    }

    pub(super) fn note_announcement(&mut self, peer: NodeId, index: Index) {
        let Role::Leader(leader) = &mut self.role else { return };
        let announced = leader.announced.entry(peer).or_default();
        *announced = index.max(*announced);
    }

    /// At a leader: the followers that may have committed more than this node, each with the index
    /// that was announced to it.
    pub fn announced_ahead(&self) -> impl Iterator<Item = (NodeId, Index)> {
        let announced = self.as_leader().map(|leader| leader.announced.iter()).unwrap_or_default();
        announced.map(|(peer, index)| (*peer, *index)).filter(|(_, index)| *index > self.commit)
    }

    /// At a follower: takes in an announcement of this term's leader.
    pub fn receive_durable(&mut self, index: Index) {
        self.leader_durable = self.leader_durable.max(index);
    }

    /// At a follower: the index for [`Raft::learn_commit`], if its own disk and the leader's hold
    /// entries that it has not committed.
    pub fn durable_on_majority(&self) -> Option<Index> {
        let index = self.leader_durable.min(self.matched());
        // Raft §5.4.2, figure 8: an entry of a former term that a majority holds can still be
        // replaced. This log may end at one, although the announced entry is of this term.
        let is_of_own_term = || self.log.term_at(index) == Some(self.hard.term);
        (index > self.commit && is_of_own_term()).then_some(index)
    }

    /// The index for this node's heartbeat to `peer`: no process of this node has committed a later
    /// entry by an announcement. The commit index would not do, because a restart can lower it. 0
    /// promises nothing.
    pub fn durable_for(&self, peer: NodeId) -> Index {
        // A node that catches up may have lost entries that it had committed.
        let is_told = self.leader() == Some(peer) && self.is_voter();
        // The commit index is higher while a snapshot replaces the log.
        let held = self.durable().max(self.commit);
        if is_told && self.level().rules().followers_commit { held } else { 0 }
    }
}
