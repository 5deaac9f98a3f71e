//! Messages travel between nodes: late, lost, doubled, out of order; and links break and come back.
//!
//! A link is connected to one life of its peer. A message for that life never reaches a later one.
//! When a link breaks, the messages under way arrive late or never, perhaps after those of the next
//! connection; the sender connects again and steps [`Input::LinkUp`]. A blocked link keeps its
//! messages, as TCP does, until it is free again or breaks. A port without a process refuses.
//!
//! Within a connection messages keep their order and none is lost, unless the seed says otherwise:
//! the replica relies on neither. It relies on one property of a stream: a `Forward` arrives at
//! most once. Otherwise a leader could refuse one copy as not done and append the other one.

use std::time::Duration;

use nodesync_raft::replica::detector::Liveness;
use nodesync_raft::replica::{Chunk, Envelope, Input, Message, Pull};

use crate::state::ids::position_of;
use crate::state::{Packet, SimEvent};
use crate::words;
use crate::world::World;

impl World {
    /// Gives a message to its link.
    pub fn send(&mut self, envelope: Envelope) {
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

    /// A message comes to the end of its link.
    pub fn arrive(&mut self, packet: Packet) {
        self.network.arrive(&packet);
        let Packet { from, to, life, generation, envelope, recorded } = packet;
        let is_current = self.network.generation(from, to) == generation;
        // The process that the link was connected to is gone. The peer's system resets the link.
        if self.life(to) != Some(life) {
            if is_current {
                self.link_broken(from, to, generation);
            }
            return;
        }
        // The link has broken behind this message.
        if !is_current && self.rng.chance(1, 2) {
            return;
        }
        let age = self.scheduler.age_micros();
        if let (Some(recording), Some(place)) = (self.journal.recording(), recorded) {
            recording.arrived(age, place);
        }
        self.note(to, [10, from as u64, envelope.term], || {
            format!("hears {}", words::envelope(envelope.from, &envelope))
        });
        let now = self.local(to);
        if let Some(process) = &mut self.nodes[to].process {
            // As in a node, the reader itself notes a peer that counts as alive. Only the
            // detector's thread may declare a peer alive again.
            if process.detector.counts_as_alive(envelope.from) {
                process.detector.heard(now, envelope.from);
            } else {
                self.send_to_detector(to, from, false);
            }
        }
        self.step(to, vec![Input::Message(envelope)]);
    }

    /// Sends news to the detector thread, behind the earlier ones.
    fn send_to_detector(&mut self, node: usize, peer: usize, refused: bool) {
        let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
        let now = self.scheduler.now();
        let Some(process) = &mut self.nodes[node].process else { return };
        process.detector_news_at = process.detector_news_at.max(now + late);
        let at = process.detector_news_at;
        let life = process.life;
        self.scheduler.at(at, SimEvent::DetectorNews { node, life, peer, refused });
    }

    /// The detector thread takes news from its queue.
    pub fn detector_news(&mut self, node: usize, peer: usize, refused: bool) {
        let now = self.local(node);
        let peer = self.nodes[peer].id;
        let Some(process) = &mut self.nodes[node].process else { return };
        if refused {
            process.detector.refused(peer);
            self.step(node, vec![Input::PeerGone(peer)]);
        } else if process.detector.heard(now, peer) {
            let liveness = Liveness::Alive;
            self.step(node, vec![Input::Peer { peer, liveness }]);
        }
    }

    /// A node tries to connect to a peer.
    pub fn connect(&mut self, from: usize, to: usize) {
        if self.network.peer_life(from, to).is_some() {
            return;
        }
        let life = self.life(from).unwrap_or(0);
        let retry = Duration::from_micros(20_000 + self.rng.below(80_000));
        // The attempt times out: that is no sign that the peer is gone.
        if self.network.is_blocked(from, to) || self.network.is_blocked(to, from) {
            self.scheduler.after(retry, SimEvent::Connect { from, to, life });
            return;
        }
        let peer = self.nodes[to].id;
        // The port refuses: the machine is up, and no process listens.
        let Some(peer_life) = self.life(to) else {
            self.scheduler.after(retry, SimEvent::Connect { from, to, life });
            self.note(from, [11, to as u64, 0], || format!("is refused by {peer}"));
            self.send_to_detector(from, to, true);
            return;
        };
        if !self.greet(from, to) {
            self.scheduler.after(retry, SimEvent::Connect { from, to, life });
            return;
        }
        let generation = self.network.connect(from, to, peer_life, self.scheduler.now());
        self.note(from, [12, to as u64, generation], || format!("is connected to {peer}"));
        self.step(from, vec![Input::LinkUp(peer)]);
    }

    /// The owner of a connection finds it dead.
    pub fn link_broken(&mut self, from: usize, to: usize, generation: u64) {
        if !self.network.is_connected(from, to, generation) {
            return;
        }
        self.network.disconnect(from, to);
        self.note(from, [13, to as u64, generation], || format!("loses its link to #{to}"));
        if let Some(life) = self.life(from) {
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(5_000));
            self.scheduler.at(at, SimEvent::Connect { from, to, life });
        }
    }

    /// Breaks a connection, if there is one.
    pub fn break_link(&mut self, from: usize, to: usize) {
        let generation = self.network.generation(from, to);
        self.link_broken(from, to, generation);
    }

    /// A process has ended. Its own links are gone, and its peers soon find theirs dead.
    pub fn links_of_the_dead(&mut self, dead: usize) {
        for peer in (0..self.nodes.len()).filter(|&peer| peer != dead) {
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
    pub fn unblock(&mut self, from: usize, to: usize) {
        self.remove_blocks(from, to, 1);
    }

    /// Ends all faults that block a link.
    pub fn unblock_all(&mut self, from: usize, to: usize) {
        if self.network.is_blocked(from, to) {
            self.remove_blocks(from, to, u32::MAX);
        }
    }

    /// The parked packets of a freed link travel, unless its connection has timed out meanwhile.
    fn remove_blocks(&mut self, from: usize, to: usize, count: u32) {
        let has_timed_out = self.rng.chance(1, 3);
        let Some(parked) = self.network.unblock(from, to, count) else { return };
        if has_timed_out {
            return self.break_link(from, to);
        }
        for packet in parked.messages {
            self.dispatch(packet);
        }
        for chunk in parked.chunks {
            self.scheduler.at_once(SimEvent::ChunkArrives(chunk));
        }
    }

    /// The thread of a link pulls messages until the replica has none left for the peer, or the
    /// link is full.
    pub fn pull(&mut self, from: usize, to: usize) {
        // From now on another pull may be scheduled.
        if let Some(process) = &mut self.nodes[from].process {
            process.pulls.remove(&to);
        }
        let now = self.local(from);
        let peer = self.nodes[to].id;
        let bytes_max = self.plan.append_bytes_max;
        loop {
            if self.network.peer_life(from, to).is_none() {
                return;
            }
            let generation = self.network.generation(from, to);
            if self.network.is_full(from, to) {
                return self.schedule_pull(from, to, Duration::from_millis(1));
            }
            let Some(process) = &mut self.nodes[from].process else { return };
            match process.shell.pull(now, peer, bytes_max) {
                Some(Pull::Message(envelope)) => self.post(from, envelope),
                Some(Pull::Stored(append)) => self.send_stored(from, *append),
                Some(Pull::Snapshot(meta)) => self.send_snapshot(from, to, generation, meta),
                None => return,
            }
        }
    }

    /// Lets a chunk of a snapshot travel. It waits while the link is blocked.
    pub fn dispatch_chunk(&mut self, from: usize, to: usize, chunk: Chunk) {
        let spread = self.plan.travel.delay_spread_micros;
        let delay = self.plan.travel.delay_min_micros + self.rng.below(spread);
        let earliest = self.scheduler.now()
            + self.nemesis.slowness().round_trip / 2
            + Duration::from_micros(delay);
        if let Some((at, packet)) = self.network.accept_chunk(from, to, chunk, earliest) {
            self.scheduler.at(at, SimEvent::ChunkArrives(packet));
        }
    }
}
