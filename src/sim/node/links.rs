//! Messages travel between nodes: late, lost, doubled, out of order; and links break and come back.
//!
//! A link is connected to one life of its peer. A message for that life never reaches a later one.
//! When a link breaks, the messages under way arrive late or never, perhaps after those of the next
//! connection; the sender connects again and steps `Input::LinkUp`. A blocked link keeps its
//! messages, as TCP does, until it is free again or breaks. A port without a process refuses.
//!
//! Within a connection messages keep their order and none is lost, unless the seed says otherwise:
//! the replica relies on neither. It relies on one property of a stream: a `Forward` arrives at
//! most once. Otherwise a leader could refuse one copy as not done and append the other one.

use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_raft::replica::{Chunk, Envelope, Message};

use crate::journal::Journal;
use crate::parts::Environment;
use crate::plan::Plan;
use crate::scheduler::Scheduler;
use crate::state::ids::position_of;
use crate::state::nemesis::Nemesis;
use crate::state::{Network, Packet, SimEvent};

/// The links from one node to its peers.
///
/// Invariant: they see no machine. All that they do to a node is an event in the scheduler.
pub struct Links<'a> {
    pub(super) position: usize,
    /// The life of the node's running process.
    pub(super) life: Option<u64>,
    pub(super) network: &'a mut Network,
    pub(super) plan: &'a Plan,
    pub(super) nemesis: &'a Nemesis,
    pub(super) scheduler: &'a mut Scheduler,
    pub(super) rng: &'a mut Rng,
    pub(super) journal: &'a mut Journal,
}

impl<'a> Links<'a> {
    /// The links of the node at `position`, whose process has this `life`.
    pub fn new(
        position: usize,
        life: Option<u64>,
        network: &'a mut Network,
        env: &'a mut Environment,
    ) -> Links<'a> {
        let Environment { plan, nemesis, rng, scheduler, journal, .. } = env;
        Links { position, life, network, plan, nemesis, scheduler, rng, journal }
    }

    /// Blocks a link once more. Faults overlap, so each block needs its own `unblock`.
    pub fn block(&mut self, to: usize) {
        self.network.block(self.position, to);
    }

    /// Lets the present connection of a link lose the messages that `loses` selects, also in calm.
    pub fn set_loss(&mut self, to: usize, loses: Option<fn(&Envelope) -> bool>) {
        self.network.set_loss(self.position, to, loses);
    }

    /// Gives a message to its link.
    pub(super) fn send(&mut self, envelope: Envelope) {
        let recorded = self.record_sent(&envelope);
        let Some(packet) = self.network.accept(envelope, recorded) else { return };
        if !self.nemesis.is_calm() && self.rng.chance(self.plan.travel.lost, 1000) {
            return;
        }
        let is_forward = matches!(packet.envelope.message, Message::Forward(_));
        if !self.nemesis.is_calm() && !is_forward && self.rng.chance(self.plan.travel.doubled, 1000)
        {
            let recorded = self.record_sent(&packet.envelope);
            self.dispatch(Packet { recorded, ..packet.clone() });
        }
        self.dispatch(packet);
    }

    /// Records a message that leaves its node. Returns its place in the recording.
    fn record_sent(&mut self, envelope: &Envelope) -> Option<usize> {
        let ends = [position_of(envelope.from), position_of(envelope.to)];
        let age = self.scheduler.age_micros();
        self.journal.recording().map(|recording| recording.sent(age, ends, envelope))
    }

    /// Lets a message travel to the end of its link.
    fn dispatch(&mut self, packet: Packet) {
        let travel = &self.plan.travel;
        let mut micros = travel.delay_min_micros + self.rng.below(travel.delay_spread_micros);
        if !self.nemesis.is_calm() && self.rng.chance(travel.spikes, 1000) {
            micros += self.rng.below(travel.spike_micros);
        }
        let earliest = self.scheduler.now()
            + self.nemesis.slowness().round_trip / 2
            + Duration::from_micros(micros);
        // A stream keeps the order. The replica must not rely on it, so some seeds do not.
        let in_order = self.nemesis.is_calm() || !travel.reorder;
        let at = self.network.depart(&packet, earliest, in_order);
        self.scheduler.at(at, SimEvent::Arrive(packet));
    }

    /// Lets a chunk of a snapshot travel. It waits while the link is blocked.
    pub(super) fn dispatch_chunk(&mut self, to: usize, chunk: Chunk) {
        let spread = self.plan.travel.delay_spread_micros;
        let delay = self.plan.travel.delay_min_micros + self.rng.below(spread);
        let earliest = self.scheduler.now()
            + self.nemesis.slowness().round_trip / 2
            + Duration::from_micros(delay);
        if let Some((at, packet)) = self.network.accept_chunk(self.position, to, chunk, earliest) {
            self.scheduler.at(at, SimEvent::ChunkArrives(packet));
        }
    }

    /// The owner of a connection finds it dead.
    pub fn link_broken(&mut self, to: usize, generation: u64) {
        let from = self.position;
        if !self.network.is_connected(from, to, generation) {
            return;
        }
        self.network.disconnect(from, to);
        self.journal.note(self.scheduler.age_micros(), from, [13, to as u64, generation], || {
            format!("loses its link to #{to}")
        });
        if let Some(life) = self.life {
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(5_000));
            self.scheduler.at(at, SimEvent::Connect { from, to, life });
        }
    }

    /// Breaks a connection, if there is one.
    pub fn break_link(&mut self, to: usize) {
        let generation = self.network.generation(self.position, to);
        self.link_broken(to, generation);
    }

    /// A process has ended. Its own links are gone, and its peers soon find theirs dead.
    pub(super) fn links_of_the_dead(&mut self) {
        let dead = self.position;
        for peer in (0..self.network.nodes()).filter(|&peer| peer != dead) {
            self.network.disconnect(dead, peer);
            // A blocked link hides the end of the process until it is free again.
            if !self.network.is_blocked(dead, peer) && !self.network.is_blocked(peer, dead) {
                let generation = self.network.generation(peer, dead);
                let at = self.scheduler.now() + Duration::from_micros(50 + self.rng.below(1_000));
                self.scheduler.at(at, SimEvent::LinkBroken { from: peer, to: dead, generation });
            }
        }
    }

    /// Ends one of the faults that block a link.
    pub fn unblock(&mut self, to: usize) {
        self.remove_blocks(to, 1);
    }

    /// Ends all faults that block a link.
    pub fn unblock_all(&mut self, to: usize) {
        if self.network.is_blocked(self.position, to) {
            self.remove_blocks(to, u32::MAX);
        }
    }

    /// The parked packets of a freed link travel, unless its connection has timed out meanwhile.
    fn remove_blocks(&mut self, to: usize, count: u32) {
        let has_timed_out = self.rng.chance(1, 3);
        let Some(parked) = self.network.unblock(self.position, to, count) else { return };
        if has_timed_out {
            return self.break_link(to);
        }
        for packet in parked.messages {
            self.dispatch(packet);
        }
        for chunk in parked.chunks {
            self.scheduler.at_once(SimEvent::ChunkArrives(chunk));
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::clock::Now;

    use super::*;
    use crate::state::ids::id_of;

    #[test]
    fn in_calm_messages_arrive_once_and_in_order_until_their_link_breaks() {
        let mut env = Environment::calm();
        let mut network = Network::new(2);
        network.connect(0, 1, 7, env.scheduler.now());
        let mut links = Links::new(0, Some(3), &mut network, &mut env);
        let message =
            |term| Envelope { from: id_of(0), to: id_of(1), term, message: Message::Campaign };
        (0..50).for_each(|term| links.send(message(term)));
        links.break_link(1);
        links.send(message(50));

        let mut terms = Vec::new();
        let mut dialers = Vec::new();
        while let Some(event) = env.scheduler.pop(Now(u64::MAX)) {
            match event {
                SimEvent::Arrive(packet) => terms.push(packet.envelope.term),
                event => dialers.push(event.owner()),
            }
        }
        assert_eq!(terms, Vec::from_iter(0..50));
        assert_eq!(dialers, [Some((0, 3))]);
    }
}
