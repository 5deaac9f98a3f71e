//! The messages of the eventual mode. Versions order its writes, so their term is ignored.

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Rejected, RequestId, Version, Writes};

use super::Eventual;
use super::forwarded_writes::{Decision, transfer_time};
use super::outbox::size_of;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Envelope, Message};

/// The facts about the rest of this node that decide which messages it takes.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// True if it is a standby, or is becoming one.
    pub is_demoted: bool,
    pub is_stopping: bool,
    /// The bound on its outbox for new requests.
    pub backlog_bytes_max: usize,
}

impl Eventual {
    /// Takes in a peer's requests, the stamper's decisions, or spread writes.
    pub fn receive(
        &mut self,
        now: Now,
        envelope: Envelope,
        recipient: Recipient,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let from = envelope.from;
        // A removed node may not know yet that it was removed. Its new writes are ignored, because
        // tombstones that would refuse them may be gone.
        if raft.committed_members().get(from).is_none() {
            return;
        }
        match envelope.message {
            Message::Stamp { sent, seen, floor, requests } => {
                let refusal = if recipient.is_demoted {
                    Some(Rejected::Busy)
                } else if recipient.is_stopping {
                    Some(Rejected::Stopping)
                } else if !raft.is_voter() {
                    Some(Rejected::Joining)
                } else {
                    self.check_sender(now, from, sent, seen, effects)
                };
                // Without its transfer time, a value that takes over a second to travel would be
                // too old at each attempt. An older sender does not wait for that time.
                let is_awaited = raft.level().rules().awaits_long_stamps;
                let mut decisions = Vec::new();
                for (id, writes) in requests.into_iter().filter(|(id, _)| id.node == from) {
                    let transfer = transfer_time(if is_awaited { size_of(&writes) } else { 0 });
                    let sent = sent.saturating_add(transfer.as_micros() as u64);
                    let decided = self.queue_forwarded(id, writes, sent, floor, refusal);
                    decisions.extend(decided.map(|decision| (id, decision)));
                }
                if !decisions.is_empty() {
                    self.send_stamped(from, decisions, raft, effects);
                }
            }
            Message::Stamped(decisions) => {
                for (id, decision) in decisions {
                    self.receive_stamped(now, from, id, decision, effects);
                }
            }
            // The sender keeps these writes until they are in the log.
            Message::Spread(_) if recipient.is_demoted => {}
            Message::Spread(writes) => {
                let bytes_max = recipient.backlog_bytes_max;
                let is_taken = self.receive_spread(now, from, &writes, bytes_max, effects);
                if is_taken {
                    self.schedule_outbox(now, raft, peers, effects);
                }
            }
            _ => {}
        }
    }

    /// The refusal of requests from a peer whose clock or versions are too far ahead. Otherwise
    /// raises the clock above all versions that the clients of `from` may have seen.
    fn check_sender(
        &mut self,
        now: Now,
        from: NodeId,
        sent: u64,
        seen: Version,
        effects: &mut Effects,
    ) -> Option<Rejected> {
        let clock = &mut self.clock;
        // The age of a request is the difference of two nodes' clocks, so these must agree. And the
        // new version must be higher than all that its client has seen, yet may enter the log.
        let ahead = clock.wall_ahead(now, sent).or_else(|| clock.ahead(now, seen.tick()));
        if let Some(ahead) = ahead {
            self.report_future_writes(now, from, ahead, effects);
            return Some(Rejected::ClockSkew);
        }
        clock.observe(seen.tick());
        None
    }

    /// Queues a peer's request for stamping, unless there is a `refusal`. Returns the decision, if
    /// there is one already. `sent` and `floor` are those of its [`Message::Stamp`].
    fn queue_forwarded(
        &mut self,
        id: RequestId,
        writes: Writes,
        sent: u64,
        floor: u64,
        refusal: Option<Rejected>,
    ) -> Option<Decision> {
        // A repeated request gets the decision that it had. A refusal now would claim that it was
        // not done, although its writes may be in the log.
        if let Some(decision) = self.forwarded.insert(id, writes, sent, floor) {
            return Some(decision);
        }
        let decision = Err(refusal?);
        self.forwarded.decide(id, decision);
        Some(decision)
    }
}
