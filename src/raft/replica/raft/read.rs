//! Linearizable reads without a log entry (ReadIndex, thesis §6.4).
//!
//! At the leader, reads gather in `open`. A *round* takes all of them, notes the commit index, and
//! sends a heartbeat with the round's number to the peers. When a majority, the leader included,
//! has echoed the number, no newer leader existed when the round began. So the noted index covers
//! every write that was acknowledged before the reads arrived. One round is under way at a time;
//! reads that arrive meanwhile take the next one. A follower gathers reads in the same way and
//! sends one request for all of them to the leader.
//! `read_targets.rs` chooses the peers of a round.
//!
//! A follower's request is itself an echo: the follower sent it after its reads had arrived, and
//! was in the leader's term then. If two nodes are a majority, the leader and this follower are
//! one, and the leader answers at once.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId};

use super::read_targets::ReadTargets;
use super::{Leader, Raft, Role};
use crate::replica::{Effects, Envelope, Message, ReadId};

/// A read, or a follower's request, that waits for a round.
#[derive(Clone, Copy, Debug)]
enum ReadWaiter {
    Local(ReadId),
    Remote { peer: NodeId, position: u64 },
}

/// The reads that wait at a leader.
#[derive(Debug, Default)]
pub struct LeaderReads {
    /// Reads for the next round.
    open: Vec<ReadWaiter>,
    /// The number of the latest round; 0 before the first.
    round: u64,
    /// Reads of the round under way; empty if there is none.
    waiting: Vec<ReadWaiter>,
    /// The commit index when that round began.
    index: Index,
    /// The latest round that each peer has echoed.
    echoes: BTreeMap<NodeId, u64>,
    targets: ReadTargets,
}

impl LeaderReads {
    fn has_echoed(&self, peer: NodeId) -> bool {
        self.echoes.get(&peer).is_some_and(|round| *round >= self.round)
    }

    /// The reads of this node's own clients, which outlive its leadership.
    pub fn into_local(self) -> impl Iterator<Item = ReadId> {
        self.open.into_iter().chain(self.waiting).filter_map(|waiter| match waiter {
            ReadWaiter::Local(id) => Some(id),
            ReadWaiter::Remote { .. } => None,
        })
    }

    fn cancel(&mut self, id: ReadId) {
        let others =
            |waiter: &ReadWaiter| !matches!(waiter, ReadWaiter::Local(local) if *local == id);
        self.open.retain(others);
        self.waiting.retain(others);
    }
}

/// The reads that wait at a follower.
#[derive(Debug)]
pub struct FollowerReads {
    /// Reads for the next request.
    open: Vec<ReadId>,
    /// Reads of the request under way; empty if there is none.
    waiting: Vec<ReadId>,
    /// The number of the latest request.
    position: u64,
    sent_at: Now,
}

impl FollowerReads {
    /// No reads. Each process of a node counts from a `position` of its own, so that a late answer
    /// to an earlier process never matches a request of this one.
    pub fn new(position: u64) -> FollowerReads {
        FollowerReads { open: Vec::new(), waiting: Vec::new(), position, sent_at: Now(0) }
    }

    /// Adds a read.
    pub fn add(&mut self, id: ReadId) {
        self.open.push(id);
    }

    /// The number of a new request for all reads that have gathered, unless one is under way.
    pub fn request(&mut self, now: Now) -> Option<u64> {
        if !self.waiting.is_empty() || self.open.is_empty() {
            return None;
        }
        self.position += 1;
        self.sent_at = now;
        std::mem::swap(&mut self.waiting, &mut self.open);
        Some(self.position)
    }

    /// Sends all reads again, because the leader or the link to it is new.
    pub fn send_again(&mut self) {
        // A late answer must not match: the new leader may have committed more.
        self.position += 1;
        self.open.append(&mut self.waiting);
    }

    /// True if the request under way has had no answer for longer than `timeout`.
    pub fn is_overdue(&self, now: Now, timeout: Duration) -> bool {
        !self.waiting.is_empty() && now.since(self.sent_at) > timeout
    }

    fn answered(&mut self, position: u64) -> Vec<ReadId> {
        if position == self.position { std::mem::take(&mut self.waiting) } else { Vec::new() }
    }

    fn cancel(&mut self, id: ReadId) {
        self.open.retain(|other| *other != id);
        self.waiting.retain(|other| *other != id);
    }
}

impl Raft {
    /// Takes in a read of this node's clients. It ends in [`Effects::reads`].
    pub fn read(&mut self, id: ReadId, effects: &mut Effects) {
        if let Role::Leader(leader) = &mut self.role {
            return leader.reads.open.push(ReadWaiter::Local(id));
        }
        self.follower_reads.add(id);
        if let Some(leader) = self.leader() {
            effects.pull.insert(leader);
        }
    }

    pub fn cancel_read(&mut self, id: ReadId) {
        self.follower_reads.cancel(id);
        if let Role::Leader(leader) = &mut self.role {
            leader.reads.cancel(id);
        }
    }

    /// Step 1: true if this node leads, and its commit index covers all acknowledged writes.
    pub fn knows_commit_index(&self) -> bool {
        // A new leader holds all committed entries (Leader Completeness), but does not know which
        // entries of former terms those are. The doubt ends once all of them are committed, as a
        // rule by the first entry of its own term.
        self.as_leader().is_some_and(|leader| self.commit + 1 >= leader.term_start)
    }

    /// True if reads wait at this leader, and no round is under way.
    pub fn needs_read_round(&self) -> bool {
        self.as_leader().is_some_and(|it| !it.reads.open.is_empty() && it.reads.waiting.is_empty())
    }

    /// Begins a round for all open reads. Returns the peers that need a heartbeat; `None` for all.
    pub fn start_read_round(&mut self, now: Now, hedge_delay: Duration) -> Option<Vec<NodeId>> {
        debug_assert!(self.needs_read_round() && self.knows_commit_index());
        let Role::Leader(Leader { reads, .. }) = &mut self.role else { return None };
        // Steps 2 and 3: note the commit index first, then confirm the leadership.
        reads.round += 1;
        reads.index = self.commit;
        std::mem::swap(&mut reads.waiting, &mut reads.open);
        reads.targets.begin(now, reads.round, hedge_delay)
    }

    /// The number of this leader's latest round; 0 at any other node.
    pub fn read_round(&self) -> u64 {
        self.as_leader().map_or(0, |leader| leader.reads.round)
    }

    /// Takes in the round in the leader's heartbeat. Returns true if it is new, and needs an echo.
    pub fn see_read_round(&mut self, round: u64) -> bool {
        let is_new = round > self.read_round_seen;
        self.read_round_seen = self.read_round_seen.max(round);
        is_new
    }

    /// The echo for this node's heartbeats.
    pub fn read_round_seen(&self) -> u64 {
        self.read_round_seen
    }

    /// Notes that a peer has echoed the rounds up to `round`.
    pub fn receive_echo(&mut self, peer: NodeId, round: u64) {
        let Role::Leader(Leader { reads, .. }) = &mut self.role else { return };
        let echo = reads.echoes.entry(peer).or_default();
        // No peer can confirm a round that has not begun.
        *echo = round.min(reads.round).max(*echo);
    }

    /// True if this peer has echoed the latest round of this leader.
    pub fn has_echoed(&self, peer: NodeId) -> bool {
        self.as_leader().is_some_and(|leader| leader.reads.has_echoed(peer))
    }

    /// The moment at which an unfinished round asks all silent peers.
    pub fn read_hedge_at(&self) -> Now {
        self.as_leader().map_or(Now(u64::MAX), |leader| leader.reads.targets.deadline())
    }

    /// True once, if that moment has come and the round is still under way.
    pub fn take_read_hedge(&mut self, now: Now) -> bool {
        let Role::Leader(Leader { reads, .. }) = &mut self.role else { return false };
        reads.targets.take_due(now) && !reads.waiting.is_empty()
    }

    /// Answers the reads of the round under way, once a majority has echoed it. Returns true then.
    pub fn finish_read_round(&mut self, effects: &mut Effects) -> bool {
        let Some(Leader { reads, .. }) = self.as_leader() else { return false };
        let has_echoed = |id| id == self.id || reads.has_echoed(id);
        if reads.waiting.is_empty() || !self.is_majority(has_echoed) {
            return false;
        }
        let Role::Leader(Leader { reads, .. }) = &mut self.role else { return false };
        let echoed = reads.echoes.iter().filter(|(_, round)| **round >= reads.round);
        reads.targets.finish(echoed.map(|(peer, _)| *peer));
        let index = reads.index;
        for waiter in std::mem::take(&mut reads.waiting) {
            match waiter {
                ReadWaiter::Local(id) => effects.reads.push((id, index)),
                ReadWaiter::Remote { peer, position } => {
                    let answer = Message::ReadIndexReply { position, index };
                    effects.send.push(self.envelope(peer, answer));
                }
            }
        }
        true
    }

    /// At a follower: the request for all reads that have gathered, unless one is under way.
    pub fn request_read_index(&mut self, now: Now, leader: NodeId) -> Option<Envelope> {
        let position = self.follower_reads.request(now)?;
        Some(self.envelope(leader, Message::ReadIndex { position }))
    }

    /// True if a request of `peer` needs no round: it is that follower's echo, and with the
    /// leader's own it is a majority.
    pub fn is_confirmed_by(&self, peer: NodeId) -> bool {
        self.is_majority(|id| id == self.id || id == peer)
    }

    /// Answers such a request at once.
    pub fn answer_read_index(&self, peer: NodeId, position: u64, effects: &mut Effects) {
        debug_assert!(self.is_confirmed_by(peer) && self.knows_commit_index());
        let answer = Message::ReadIndexReply { position, index: self.commit };
        effects.send.push(self.envelope(peer, answer));
    }

    /// At a leader: lets a follower's request wait for the next round.
    pub fn queue_read_index(&mut self, peer: NodeId, position: u64) {
        if let Role::Leader(leader) = &mut self.role {
            leader.reads.open.push(ReadWaiter::Remote { peer, position });
        }
    }

    /// Releases the reads of the request that this node's leader has answered.
    pub fn receive_read_index_reply(
        &mut self,
        leader: NodeId,
        position: u64,
        index: Index,
        effects: &mut Effects,
    ) {
        debug_assert_eq!(self.leader(), Some(leader));
        let answered = self.follower_reads.answered(position);
        effects.reads.extend(answered.into_iter().map(|id| (id, index)));
        // Reads that gathered meanwhile go out with the next request.
        effects.pull.insert(leader);
    }

    /// At a follower: repeats a request that has had no answer within `timeout`.
    pub fn resend_overdue_reads(&mut self, now: Now, timeout: Duration, effects: &mut Effects) {
        if let Some(leader) = self.leader()
            && self.follower_reads.is_overdue(now, timeout)
        {
            self.follower_reads.send_again();
            effects.pull.insert(leader);
        }
    }

    /// Takes out all reads that wait for another node's answer.
    pub fn take_follower_reads(&mut self) -> Vec<ReadId> {
        self.follower_reads.send_again();
        std::mem::take(&mut self.follower_reads.open)
    }
}
