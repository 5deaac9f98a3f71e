//! Links: one for each ordered pair of nodes, as a real node has one outbound connection to each
//! peer. `network` moves the messages.

use std::rc::Rc;

use nodesync_base::clock::Now;
use nodesync_raft::replica::{Chunk, Envelope};

/// One direction between two nodes.
#[derive(Debug, Default)]
pub struct SimLink {
    pub up: bool,
    /// Grows with each connection and each break.
    pub generation: u64,
    /// The life of the peer that it is connected to.
    pub life: u64,
    /// The number of faults that block it.
    pub blocks: u32,
    /// The messages that it loses, also in calm.
    pub loses: Option<fn(&Envelope) -> bool>,
    /// Messages sent while it was blocked.
    pub parked: Vec<Packet>,
    /// Chunks of snapshots sent while it was blocked.
    pub parked_chunks: Vec<ChunkPacket>,
    /// The time at which the latest message will arrive.
    pub latest: Now,
    /// The number of messages under way.
    pub backlog: usize,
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
