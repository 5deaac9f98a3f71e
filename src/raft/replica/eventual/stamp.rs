//! Stamping: the choice of the stamper, and the way of a request to its version, on this node or on
//! a peer.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{
    NodeId, Rejected, RequestId, Unknown, Unserved, Version, Write, Writes,
};

use super::forwarded_writes::Decision;
use super::stamp_requests::StampRequest;
use super::{Eventual, newest, outbox};
use crate::replica::peers::{Peer, Peers};
use crate::replica::raft::Raft;
use crate::replica::requests::pending::Cancelled;
use crate::replica::{Effects, Envelope, Event, Message};

/// The bytes of requests in one message to the stamper.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The age, by wall clocks, beyond which a forwarded request is not stamped any more. A long
/// request begins to age after its [transfer time](super::forwarded_writes::transfer_time).
pub(super) const VALID: Duration = Duration::from_secs(1);

/// The multiple of the backlog bound beyond which a node forwards nothing. The stamper has space,
/// but this node does not learn of commits, so its own outbox keeps growing.
const BACKLOGS_MAX: usize = 2;

/// Gives the writes of a request successive versions.
fn stamp(writes: impl IntoIterator<Item = Write>, first: Version) -> Writes {
    writes.into_iter().zip(0..).map(|(write, nth)| write.stamped(first.plus(nth))).collect()
}

/// The node that stamps eventual writes, as far as this node knows: the leader if it is alive, or
/// else the highest live voter.
pub(in crate::replica) fn stamper(raft: &Raft, peers: &Peers) -> Option<NodeId> {
    raft.leader().filter(|id| *id == raft.id() || peers.is_alive(*id)).or_else(|| {
        let may_vote = |peer: &Peer| peer.heartbeat().is_some_and(|heartbeat| heartbeat.voter);
        let voters = peers.iter().filter(|(_, peer)| peer.is_alive() && may_vote(peer));
        let own = raft.is_voter().then_some(raft.id());
        voters.map(|(id, _)| *id).chain(own).filter(|id| !raft.members().is_demoted(*id)).max()
    })
}

impl Eventual {
    /// Names a request for eventual writes, to be made under the same lock. They will be newer
    /// than `applied`, the latest version in the store.
    pub fn next_stamp(&mut self, applied: Version) -> RequestId {
        // The stamps of the entries do not tell that version: a batch rises above the writes that
        // it merges, and later batches above that one.
        self.clock.observe_logged(applied.tick());
        let seq = self.requests.next_seq();
        self.own_id(seq)
    }

    /// Cancels a request for eventual writes, and says whether it may still be done.
    pub fn cancel_stamp(&mut self, id: RequestId) -> Cancelled {
        self.requests.cancel(id.seq)
    }

    fn own_id(&self, seq: u64) -> RequestId {
        RequestId { node: self.id, boot: self.boot, seq }
    }

    /// Queues a request of this node's clients, unless the queue would exceed `bytes_max`.
    pub fn queue_request(
        &mut self,
        id: RequestId,
        writes: Vec<Write>,
        bytes_max: usize,
        effects: &mut Effects,
    ) {
        let bytes = outbox::size_of(&writes);
        if !self.requests.is_empty() && self.requests.bytes() + bytes > bytes_max {
            return effects.refuse_stamps.push((id, Rejected::Busy.into()));
        }
        self.requests.insert(id.seq, writes, bytes);
    }

    /// True if requests of this node's or the peers' clients wait for their versions.
    #[inline]
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty() || !self.forwarded.is_empty()
    }

    /// True if they must wait: a doubt about the clock may pass, or the peers' clocks are not
    /// known.
    pub fn awaits_clocks(&self) -> bool {
        self.skew.is_open()
    }

    /// Alternates between this node's clients and the peers'. True if the peers' come first now.
    pub fn next_turn(&mut self) -> bool {
        self.forwarded_first = !self.forwarded_first;
        self.forwarded_first
    }

    /// The number and the size of the first own request that `stamper` may have now.
    pub fn next_own(&self, now: Now, stamper: NodeId) -> Option<(u64, usize)> {
        self.requests.first_for(now, stamper)
    }

    /// Takes that request out, for [`Eventual::stamp_own`].
    pub fn take_own(&mut self, seq: u64) -> Option<StampRequest> {
        self.requests.remove(seq)
    }

    /// Answers a request of this node's clients, by stamping it unless there is a `refusal`.
    /// Returns true if the outbox has its writes.
    pub fn stamp_own(
        &mut self,
        now: Now,
        seq: u64,
        request: StampRequest,
        refusal: Option<Rejected>,
        effects: &mut Effects,
    ) -> bool {
        let id = self.own_id(seq);
        match self.next_versions(now, request.writes.len(), refusal, effects) {
            Ok(first) => {
                let writes = stamp(request.writes, first);
                self.hold(None, &writes);
                effects.stamped.push((id, writes));
                true
            }
            Err(reason) => {
                // A peer that has had the request may have stamped it.
                let is_certain = !request.was_sent();
                effects.refuse_stamps.push((id, unserved(reason, is_certain)));
                false
            }
        }
    }

    /// The moment of the wall clock before which forwarded requests are too old.
    pub(super) fn valid_since(&self, now: Now) -> u64 {
        self.clock.wall(now).saturating_sub(VALID.as_micros() as u64)
    }

    /// The next request of the peers' clients: one of each peer in turn.
    pub fn next_forwarded(&self, now: Now) -> Option<(RequestId, Writes)> {
        self.forwarded.next(self.last_served, self.valid_since(now))
    }

    /// Decides that request, by stamping it unless there is a `refusal`.
    pub fn stamp_forwarded(
        &mut self,
        now: Now,
        id: RequestId,
        writes: Writes,
        refusal: Option<Rejected>,
        effects: &mut Effects,
    ) -> Decision {
        self.last_served = id.node;
        let decision = self.next_versions(now, writes.len(), refusal, effects);
        self.forwarded.decide(id, decision);
        if let Ok(first) = decision {
            // A record that is still shared would be copied to get its version.
            let unshared = writes.to_vec();
            drop(writes);
            let writes = stamp(unshared, first);
            self.hold(Some(id.node), &writes);
            effects.spread.push(writes);
        }
        decision
    }

    /// Sends a peer the decisions on its requests.
    pub fn send_stamped(
        &mut self,
        peer: NodeId,
        decisions: Vec<(RequestId, Decision)>,
        raft: &Raft,
        effects: &mut Effects,
    ) {
        // A version leaves only when the disk holds a bound at or above it. Otherwise a restarted
        // node could stamp it a second time.
        let is_unreserved = self.reservation.is_exceeded();
        if is_unreserved {
            self.reservation.extend(raft.durability().next_job(), effects);
        }
        let answer = raft.envelope(peer, Message::Stamped(decisions));
        let way = if is_unreserved { &mut effects.after_persist } else { &mut effects.send };
        way.push(answer);
    }

    /// The first of `count` successive versions, or the reason for which this node stamps nothing.
    fn next_versions(
        &mut self,
        now: Now,
        count: usize,
        refusal: Option<Rejected>,
        effects: &mut Effects,
    ) -> Result<Version, Rejected> {
        if let Some(reason) = refusal {
            return Err(reason);
        }
        if self.skew.is_certain() {
            return Err(Rejected::ClockSkew);
        }
        let Some(origin) = self.origin else { return Err(Rejected::Joining) };
        let Some(first) = self.clock.stamp(now, count as u64) else {
            if self.skew.should_report(now) {
                effects.events.push(Event::VersionsUsedUp);
            }
            return Err(Rejected::ClockSkew);
        };
        let first = Version::new(first, origin);
        self.reservation.note_stamped(first.plus(count.saturating_sub(1) as u64).tick());
        Ok(first)
    }

    /// Takes in the stamper's decision on a request of this node's clients.
    pub(super) fn receive_stamped(
        &mut self,
        now: Now,
        from: NodeId,
        id: RequestId,
        decision: Decision,
        effects: &mut Effects,
    ) {
        // An answer to an earlier process of this node does not count.
        if id != self.own_id(id.seq) {
            return;
        }
        // A stopping node stamps nothing any more, so the request goes to the next stamper.
        if decision == Err(Rejected::Stopping) {
            return self.requests.refuse(id.seq, from);
        }
        let Some(request) = self.requests.remove_from(id.seq, from) else { return };
        match decision {
            Ok(first) => {
                let writes = stamp(request.writes, first);
                let newest = newest(&writes).tick();
                if let Some(ahead) = self.clock.ahead(now, newest) {
                    self.report_future_writes(now, from, ahead, effects);
                }
                // The next write of this node's clients gets a higher version, whatever node stamps
                // it.
                self.clock.observe(newest);
                self.hold(Some(from), &writes);
                effects.stamped.push((id, writes));
            }
            Err(reason) => {
                effects.refuse_stamps.push((id, unserved(reason, request.is_refusal_certain())));
            }
        }
    }

    /// The next requests of this node's clients for `peer`, if it is the stamper.
    pub fn pull_stamp(
        &mut self,
        now: Now,
        peer: NodeId,
        backlog_bytes_max: usize,
        raft: &Raft,
        peers: &Peers,
    ) -> Option<Envelope> {
        let bytes_max = backlog_bytes_max.saturating_mul(BACKLOGS_MAX);
        if stamper(raft, peers) != Some(peer) || self.outbox.bytes() > bytes_max {
            return None;
        }
        let node = self.id;
        let boot = self.boot;
        let sent = self.clock.wall(now);
        let floor = self.requests.floor();
        let seen = Version::new(self.clock.last(), Version::LOG);
        let sent_now = self.requests.send_to(now, peer, REQUEST_BYTES_MAX);
        let named = |(seq, writes): (u64, &[Write])| (RequestId { node, boot, seq }, writes.into());
        let requests: Vec<(RequestId, Writes)> = sent_now.into_iter().map(named).collect();
        if requests.is_empty() {
            return None;
        }
        Some(raft.envelope(peer, Message::Stamp { sent, seen, floor, requests }))
    }
}

/// The answer to a request that this refusal ends. `is_certain` says that no other node can have
/// stamped it.
fn unserved(reason: Rejected, is_certain: bool) -> Unserved {
    if is_certain { reason.into() } else { Unknown::TimedOut.into() }
}
