//! The links between the nodes of a group: one for each ordered pair, as a real node has one
//! outbound connection to each peer. `node/links.rs` lets messages travel on them.

use std::rc::Rc;

use nodesync_base::clock::Now;
use nodesync_raft::replica::{Chunk, Envelope};

use super::ids::position_of;

/// A link with this many messages under way pulls no more of them.
const BACKLOG_MAX: usize = 64;

/// The state of all links.
///
/// Invariants: each connection has a new generation, and leads to one process of its peer. Only a
/// blocked connection holds packets back, and they end with that connection.
#[derive(Debug)]
pub struct Network {
    nodes: usize,
    links: Vec<Link>,
}

/// One direction between two nodes.
#[derive(Debug, Default)]
struct Link {
    is_up: bool,
    /// Grows with each connection and each break.
    generation: u64,
    /// The life of the peer that it is connected to.
    life: u64,
    /// The number of faults that block it.
    blocks: u32,
    /// The messages that it loses, also in calm.
    loses: Option<fn(&Envelope) -> bool>,
    parked: Parked,
    /// The time at which the latest message will arrive.
    latest: Now,
    /// The number of messages under way.
    backlog: usize,
}

/// The packets that were sent while their link was blocked.
#[derive(Debug, Default)]
pub struct Parked {
    pub messages: Vec<Packet>,
    pub chunks: Vec<ChunkPacket>,
}

/// A message under way.
#[derive(Clone, Debug)]
pub struct Packet {
    pub from: usize,
    pub to: usize,
    /// The process that it is for.
    pub life: u64,
    /// The connection that carries it.
    pub generation: u64,
    pub envelope: Envelope,
    /// Its place in the recording, if there is one.
    pub recorded: Option<usize>,
}

/// A chunk of a snapshot under way.
#[derive(Clone, Debug)]
pub struct ChunkPacket {
    pub from: usize,
    pub to: usize,
    /// The process that it is for.
    pub life: u64,
    /// The connection that carries it.
    pub generation: u64,
    pub chunk: Rc<Chunk>,
}

impl Network {
    /// The links between this many nodes. None is connected.
    pub fn new(nodes: usize) -> Network {
        Network { nodes, links: (0..nodes * nodes).map(|_| Link::default()).collect() }
    }

    /// The number of nodes.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    fn link(&self, from: usize, to: usize) -> &Link {
        &self.links[from * self.nodes + to]
    }

    fn link_mut(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.nodes + to]
    }

    /// Connects a link to the process `life` of its peer. Returns the connection's generation.
    pub fn connect(&mut self, from: usize, to: usize, life: u64, now: Now) -> u64 {
        let link = self.link_mut(from, to);
        assert!(!link.is_up && link.blocks == 0, "#{from} cannot connect to #{to}");
        let generation = link.generation + 1;
        *link = Link { is_up: true, generation, life, latest: now, ..Link::default() };
        generation
    }

    /// Ends the connection of a link. Packets that are under way may still arrive.
    pub fn disconnect(&mut self, from: usize, to: usize) {
        let link = self.link_mut(from, to);
        link.is_up = false;
        link.generation += 1;
        link.parked = Parked::default();
    }

    /// The process that a link is connected to, even if the link is blocked.
    pub fn peer_life(&self, from: usize, to: usize) -> Option<u64> {
        let link = self.link(from, to);
        link.is_up.then_some(link.life)
    }

    /// The process that a message would reach now.
    pub fn reachable_life(&self, from: usize, to: usize) -> Option<u64> {
        self.peer_life(from, to).filter(|_| !self.is_blocked(from, to))
    }

    /// A number that grows with each connection of a link, and with each break.
    pub fn generation(&self, from: usize, to: usize) -> u64 {
        self.link(from, to).generation
    }

    /// True while the connection that `generation` names is up.
    pub fn is_connected(&self, from: usize, to: usize, generation: u64) -> bool {
        let link = self.link(from, to);
        link.is_up && link.generation == generation
    }

    /// True if the sender must wait until some of its messages have arrived.
    pub fn is_full(&self, from: usize, to: usize) -> bool {
        self.link(from, to).backlog >= BACKLOG_MAX
    }

    /// Takes a message. Returns its packet if that can leave now.
    pub fn accept(&mut self, envelope: Envelope, recorded: Option<usize>) -> Option<Packet> {
        let from = position_of(envelope.from);
        let to = position_of(envelope.to);
        let link = self.link_mut(from, to);
        if !link.is_up || link.loses.is_some_and(|loses| loses(&envelope)) {
            return None;
        }
        let packet =
            Packet { from, to, life: link.life, generation: link.generation, envelope, recorded };
        if link.blocks > 0 {
            // TCP keeps what it cannot deliver.
            link.parked.messages.push(packet);
            return None;
        }
        Some(packet)
    }

    /// Puts a packet on its way. Returns the time of its arrival, which is `earliest` or later.
    pub fn depart(&mut self, packet: &Packet, earliest: Now, keeps_order: bool) -> Now {
        let link = self.link_mut(packet.from, packet.to);
        link.latest = link.latest.max(earliest);
        link.backlog += 1;
        if keeps_order { link.latest } else { earliest }
    }

    /// Notes that a packet has reached the end of its link.
    pub fn arrive(&mut self, packet: &Packet) {
        let link = self.link_mut(packet.from, packet.to);
        // The packet may be one of an earlier connection, which this backlog does not count.
        link.backlog = link.backlog.saturating_sub(1);
    }

    /// Takes a chunk of a snapshot. Returns its arrival and its packet, unless the link is blocked.
    pub fn accept_chunk(
        &mut self,
        from: usize,
        to: usize,
        chunk: Chunk,
        earliest: Now,
    ) -> Option<(Now, ChunkPacket)> {
        let link = self.link_mut(from, to);
        assert!(link.is_up, "a transfer ends with its connection");
        link.latest = link.latest.max(earliest);
        let chunk = Rc::new(chunk);
        let packet = ChunkPacket { from, to, life: link.life, generation: link.generation, chunk };
        if link.blocks > 0 {
            link.parked.chunks.push(packet);
            return None;
        }
        Some((link.latest, packet))
    }

    /// Lets the present connection of a link lose the messages that `loses` selects, also in calm.
    pub fn set_loss(&mut self, from: usize, to: usize, loses: Option<fn(&Envelope) -> bool>) {
        self.link_mut(from, to).loses = loses;
    }

    /// True while a fault blocks this direction.
    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.link(from, to).blocks > 0
    }

    /// Blocks a link once more. Faults overlap, so each block needs its own `unblock`.
    pub fn block(&mut self, from: usize, to: usize) {
        self.link_mut(from, to).blocks += 1;
    }

    /// Takes up to `count` blocks away. Returns the parked packets if the link is free now.
    pub fn unblock(&mut self, from: usize, to: usize, count: u32) -> Option<Parked> {
        let link = self.link_mut(from, to);
        link.blocks = link.blocks.saturating_sub(count);
        (link.blocks == 0).then(|| std::mem::take(&mut link.parked))
    }
}

#[cfg(test)]
mod tests {
    use nodesync_raft::replica::Message;

    use super::*;
    use crate::state::ids::id_of;

    fn send(network: &mut Network) -> Option<Packet> {
        let envelope =
            Envelope { from: id_of(0), to: id_of(1), term: 1, message: Message::Campaign };
        network.accept(envelope, None)
    }

    #[test]
    fn parked_messages_wait_for_the_last_block_and_end_with_their_connection() {
        let mut network = Network::new(2);
        let first = network.connect(0, 1, 7, Now(0));
        network.block(0, 1);
        network.block(0, 1);
        assert!(send(&mut network).is_none());
        assert!(network.unblock(0, 1, 1).is_none());
        assert_eq!(network.unblock(0, 1, 1).unwrap().messages.len(), 1);

        network.block(0, 1);
        send(&mut network);
        network.disconnect(0, 1);
        assert!(network.unblock(0, 1, 1).unwrap().messages.is_empty());
        network.connect(0, 1, 8, Now(0));
        assert!(!network.is_connected(0, 1, first));
    }

    #[test]
    fn a_message_overtakes_another_only_if_it_may() {
        let mut network = Network::new(2);
        network.connect(0, 1, 7, Now(0));
        let packet = send(&mut network).unwrap();
        assert_eq!(network.depart(&packet, Now(9), true), Now(9));
        assert_eq!(network.depart(&packet, Now(3), false), Now(3));
        assert_eq!(network.depart(&packet, Now(5), true), Now(9));
    }
}
