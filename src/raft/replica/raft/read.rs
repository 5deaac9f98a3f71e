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
//!
//! A follower may have committed more than the leader, so a read also covers the announced entries.
//! `follower_commit.rs` has the argument.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Rejected};
use smallvec::SmallVec;

use super::Raft;
use super::read_targets::ReadTargets;
use crate::replica::{Effects, Envelope, Message, ReadId};

/// A read, or a follower's request, that waits for a round.
#[derive(Clone, Copy, Debug)]
enum ReadWaiter {
    Local(ReadId),
    Remote { peer: NodeId, position: u64 },
}

/// The reads that wait at a leader.
#[derive(Clone, Debug, Default)]
struct LeaderReads {
    /// Reads for the next round.
    open: Vec<ReadWaiter>,
    /// The number of the latest round; 0 before the first.
    round: u64,
    /// Reads of the round under way; empty if there is none.
    waiting: Vec<ReadWaiter>,
    /// The commit index when that round began.
    index: Index,
    /// The followers that may have committed more by then, each with the index up to which.
    ahead: SmallVec<(NodeId, Index), 2>,
    /// The latest round that each peer has echoed.
    echoes: BTreeMap<NodeId, u64>,
    targets: ReadTargets,
}

impl LeaderReads {
    fn has_echoed(&self, peer: NodeId) -> bool {
        self.echoes.get(&peer).is_some_and(|round| *round >= self.round)
    }

    /// The index that covers every write that was acknowledged before the round began.
    fn read_index(&self) -> Index {
        self.ahead.iter().map(|(_, index)| *index).fold(self.index, Index::max)
    }
}

/// The reads that wait at a follower.
#[derive(Clone, Debug)]
struct FollowerReads {
    /// Reads for the next request.
    open: Vec<ReadId>,
    /// Reads of the request under way; empty if there is none.
    waiting: Vec<ReadId>,
    /// The number of the latest request.
    position: u64,
    sent_at: Now,
    /// The answer to that request, while it lies beyond this node's commit index.
    index_ahead: Option<Index>,
}

impl FollowerReads {
    /// The number of a new request for all reads that have gathered, unless one is under way.
    fn request(&mut self, now: Now) -> Option<u64> {
        if !self.waiting.is_empty() || self.open.is_empty() {
            return None;
        }
        self.position += 1;
        self.sent_at = now;
        self.index_ahead = None;
        std::mem::swap(&mut self.waiting, &mut self.open);
        Some(self.position)
    }

    /// True if the request under way has had no answer for longer than `timeout`.
    fn is_overdue(&self, now: Now, timeout: Duration) -> bool {
        !self.waiting.is_empty() && now.since(self.sent_at) > timeout
    }

    fn answered(&mut self, position: u64) -> Vec<ReadId> {
        if position == self.position { std::mem::take(&mut self.waiting) } else { Vec::new() }
    }
}

/// The reads that wait for their index. Only [`Raft`] gives them one.
///
/// Invariants: `leader` exists exactly while this node leads. A read joins only a round or a
/// request that begins after its arrival.
#[derive(Clone, Debug)]
pub struct Reads {
    leader: Option<LeaderReads>,
    follower: FollowerReads,
    /// The leader's latest round that this node has seen in this term.
    round_seen: u64,
}

impl Reads {
    /// No reads, in the start with this boot number.
    pub(super) fn new(boot: u64) -> Reads {
        // Each process of a node counts from a position of its own, so that a late answer to an
        // earlier process never matches a request of this one.
        let follower = FollowerReads {
            open: Vec::new(),
            waiting: Vec::new(),
            position: boot << 20,
            sent_at: Now(0),
            index_ahead: None,
        };
        Reads { leader: None, follower, round_seen: 0 }
    }

    /// Forgets the rounds of the former term's leader: the next one counts from 1 again.
    pub(super) fn enter_term(&mut self) {
        self.round_seen = 0;
    }

    pub(super) fn begin_leading(&mut self) {
        self.leader = Some(LeaderReads::default());
    }

    /// Keeps the reads of this node's clients for the next leader. Followers send theirs again.
    pub(super) fn stop_leading(&mut self) {
        let Some(led) = self.leader.take() else { return };
        for waiter in led.open.into_iter().chain(led.waiting) {
            if let ReadWaiter::Local(id) = waiter {
                self.follower.open.push(id);
            }
        }
    }

    /// Sends a follower's reads again, because the leader or the link to it is new.
    pub(super) fn send_again(&mut self) {
        // A late answer must not match: the new leader may have committed more.
        self.follower.position += 1;
        self.follower.index_ahead = None;
        self.follower.open.append(&mut self.follower.waiting);
    }

    pub fn cancel(&mut self, id: ReadId) {
        self.follower.open.retain(|other| *other != id);
        self.follower.waiting.retain(|other| *other != id);
        if let Some(leader) = &mut self.leader {
            let is_other = |it: &ReadWaiter| !matches!(it, ReadWaiter::Local(own) if *own == id);
            leader.open.retain(is_other);
            leader.waiting.retain(is_other);
        }
    }

    /// Takes out all reads that wait for another node's answer.
    pub fn take_forwarded(&mut self) -> Vec<ReadId> {
        self.send_again();
        std::mem::take(&mut self.follower.open)
    }

    /// Refuses those reads. A read has no effect, so that is always safe.
    pub fn refuse_forwarded(&mut self, reason: Rejected, effects: &mut Effects) {
        effects.refuse_reads.extend(self.take_forwarded().into_iter().map(|id| (id, reason)));
    }

    /// At a leader: lets a follower's request wait for the next round.
    pub fn queue_request(&mut self, peer: NodeId, position: u64) {
        if let Some(leader) = &mut self.leader {
            leader.open.push(ReadWaiter::Remote { peer, position });
        }
    }

    /// True if reads wait at this leader, and no round is under way.
    pub fn needs_round(&self) -> bool {
        self.leader.as_ref().is_some_and(|it| !it.open.is_empty() && it.waiting.is_empty())
    }

    /// The number of this leader's latest round; 0 at any other node.
    pub fn round(&self) -> u64 {
        self.leader.as_ref().map_or(0, |leader| leader.round)
    }

    /// Takes in the round in the leader's heartbeat. Returns true if it is new, and needs an echo.
    pub fn see_round(&mut self, round: u64) -> bool {
        let is_new = round > self.round_seen;
        self.round_seen = self.round_seen.max(round);
        is_new
    }

    /// The echo for this node's heartbeats.
    pub fn round_seen(&self) -> u64 {
        self.round_seen
    }

    /// Notes that a peer has echoed the rounds up to `round`, in a heartbeat of this term.
    /// `durable` is that heartbeat's [`Raft::durable_for`].
    pub fn receive_echo(&mut self, peer: NodeId, round: u64, durable: Index) {
        let Some(leader) = &mut self.leader else { return };
        // The echo was sent after the reads had arrived. An entry that the peer's disk lacked even
        // then had not been committed by that peer.
        if round == leader.round
            && durable > 0
            && let Some((_, index)) = leader.ahead.iter_mut().find(|(id, _)| *id == peer)
        {
            *index = durable.min(*index);
        }
        let echo = leader.echoes.entry(peer).or_default();
        // No peer can confirm a round that has not begun.
        *echo = round.min(leader.round).max(*echo);
    }

    /// True if this peer has echoed the latest round of this leader.
    pub fn has_echoed(&self, peer: NodeId) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.has_echoed(peer))
    }

    /// The moment at which an unfinished round asks all silent peers.
    pub fn hedge_at(&self) -> Now {
        self.leader.as_ref().map_or(Now(u64::MAX), |leader| leader.targets.deadline())
    }

    /// True once, if that moment has come and the round is still under way.
    pub fn take_hedge(&mut self, now: Now) -> bool {
        let Some(leader) = &mut self.leader else { return false };
        leader.targets.take_due(now) && !leader.waiting.is_empty()
    }
}

impl Raft {
    pub fn reads(&self) -> &Reads {
        &self.reads
    }

    pub fn reads_mut(&mut self) -> &mut Reads {
        &mut self.reads
    }

    /// Takes in a read of this node's clients. It ends in [`Effects::reads`].
    pub fn read(&mut self, id: ReadId, effects: &mut Effects) {
        debug_assert_eq!(self.reads.leader.is_some(), self.is_leader());
        if let Some(leader) = &mut self.reads.leader {
            return leader.open.push(ReadWaiter::Local(id));
        }
        self.reads.follower.open.push(id);
        if let Some(leader) = self.leader() {
            effects.pull.push(leader);
        }
    }

    /// Step 1: true if this node leads, and its commit index covers all earlier terms.
    pub fn knows_commit_index(&self) -> bool {
        // A new leader holds all committed entries (Leader Completeness), but does not know which
        // entries of former terms those are. The doubt ends once all of them are committed, as a
        // rule by the first entry of its own term.
        self.as_leader().is_some_and(|leader| self.commit + 1 >= leader.term_start)
    }

    /// Begins a round for all open reads. Returns the peers that need a heartbeat; `None` for all.
    pub fn start_read_round(&mut self, now: Now, hedge_delay: Duration) -> Option<Vec<NodeId>> {
        debug_assert!(self.reads.needs_round() && self.knows_commit_index());
        let ahead = self.announced_ahead().collect();
        let reads = self.reads.leader.as_mut()?;
        // Steps 2 and 3: note the commit index first, then confirm the leadership.
        reads.round += 1;
        reads.index = self.commit;
        reads.ahead = ahead;
        std::mem::swap(&mut reads.waiting, &mut reads.open);
        reads.targets.begin(now, reads.round, hedge_delay)
    }

    /// Answers the reads of the round under way, once a majority has echoed it and its index is
    /// committed. Returns true then.
    pub fn finish_read_round(&mut self, effects: &mut Effects) -> bool {
        let Some(reads) = &self.reads.leader else { return false };
        debug_assert!(self.is_leader(), "a deposed leader answers no read");
        let has_echoed = |id| id == self.id || reads.has_echoed(id);
        let index = reads.read_index();
        if reads.waiting.is_empty() || index > self.commit || !self.is_majority(has_echoed) {
            return false;
        }
        let Some(reads) = &mut self.reads.leader else { return false };
        let echoed = reads.echoes.iter().filter(|(_, round)| **round >= reads.round);
        reads.targets.finish(echoed.map(|(peer, _)| *peer));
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
        let position = self.reads.follower.request(now)?;
        Some(self.envelope(leader, Message::ReadIndex { position }))
    }

    /// True if a request of `peer` needs no round: it is that follower's echo, and with the
    /// leader's own it is a majority.
    pub fn is_confirmed_by(&self, peer: NodeId) -> bool {
        self.is_majority(|id| id == self.id || id == peer)
    }

    /// Answers such a request at once. Returns false if it needs a round after all: announced
    /// entries are not committed here, and `peer` cannot commit them itself.
    #[must_use]
    pub fn answer_read_index(
        &mut self,
        peer: NodeId,
        position: u64,
        is_fit: bool,
        effects: &mut Effects,
    ) -> bool {
        debug_assert!(self.is_confirmed_by(peer) && self.knows_commit_index());
        let answer = match self.announced_ahead().map(|(_, index)| index).max() {
            None => Message::ReadIndexReply { position, index: self.commit },
            Some(index) if is_fit && self.may_announce_to(peer) => {
                self.note_announcement(peer, index);
                Message::ReadIndexAhead { position, index }
            }
            Some(_) => return false,
        };
        effects.send.push(self.envelope(peer, answer));
        true
    }

    /// Takes in an answer that is also an announcement. Its reads wait here until this node has
    /// committed `index`: a new leader may replace that entry, and must then be asked again.
    pub fn receive_read_index_ahead(&mut self, position: u64, index: Index) {
        self.receive_durable(index);
        if position == self.reads.follower.position {
            self.reads.follower.index_ahead = Some(index);
        }
    }

    /// At a follower: releases those reads, if their index is committed by now.
    #[inline]
    pub fn release_reads_ahead(&mut self, effects: &mut Effects) {
        let FollowerReads { position, index_ahead, .. } = &mut self.reads.follower;
        let position = *position;
        if let Some(index) = index_ahead.take_if(|index| *index <= self.commit)
            && let Some(leader) = self.leader()
        {
            self.receive_read_index_reply(leader, position, index, effects);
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
        let answered = self.reads.follower.answered(position);
        effects.reads.extend(answered.into_iter().map(|id| (id, index)));
        // Reads that gathered meanwhile go out with the next request.
        effects.pull.push(leader);
    }

    /// At a follower: repeats a request that has had no answer within `timeout`.
    pub fn resend_overdue_reads(&mut self, now: Now, timeout: Duration, effects: &mut Effects) {
        if let Some(leader) = self.leader()
            && self.reads.follower.is_overdue(now, timeout)
        {
            self.reads.send_again();
            effects.pull.push(leader);
        }
    }
}
