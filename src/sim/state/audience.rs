//! Clients that publish and listen, with what each of them has heard. They have random numbers of
//! their own, so that a run without them would be the same in everything else.

use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Publication, Relayed};
use nodesync_protocol::SubscriptionChange;
use nodesync_service::Connection;

/// The number of talkers. Their connections come and go.
const TALKERS: usize = 5;

/// All talkers of a run.
#[derive(Debug)]
pub struct Audience {
    pub rng: Rng,
    pub talkers: Vec<Talker>,
    /// The number of connections so far.
    pub connections: u64,
    /// The time at which the latest publication between two nodes arrives.
    pub latest: BTreeMap<(usize, usize), Now>,
}

/// A client that publishes numbered messages, and listens to those of all.
#[derive(Default)]
pub struct Talker {
    /// The node and the process that it is connected to.
    pub node: usize,
    pub life: u64,
    /// The number of its connection.
    pub connection_id: u64,
    /// `None` while it has no connection.
    pub connection: Option<Box<Connection>>,
    /// The number of its latest message.
    pub said: u64,
    /// The latest message that it has heard on this connection from each other one.
    pub heard: BTreeMap<u64, u64>,
}

/// Something that a connection has asked its node for.
#[derive(Debug)]
pub enum Talk {
    Listen(SubscriptionChange),
    Publish(Publication),
}

/// A publication on its way to another node.
#[derive(Clone, Debug)]
pub struct RelayPacket {
    pub from: usize,
    pub to: usize,
    /// The process that it is for.
    pub life: u64,
    pub relayed: Relayed,
    /// It was sent when all faults were healed, so it must be heard.
    pub is_calm: bool,
}

impl fmt::Debug for Talker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "talker {} at #{}: {:?}", self.connection_id, self.node, self.heard)
    }
}

impl Audience {
    /// Talkers without connections.
    pub fn new(seed: u64) -> Audience {
        let talkers = (0..TALKERS).map(|_| Talker::default()).collect();
        Audience { rng: Rng::new(seed), talkers, connections: 0, latest: BTreeMap::new() }
    }
}

/// The text of a message: the connection that it comes from, and its number there.
pub fn text(connection_id: u64, number: u64) -> String {
    format!("m{connection_id}-{number}")
}

/// The messages in the bytes that a talker gets.
pub fn messages(bytes: &[u8]) -> Vec<(u64, u64)> {
    let message = |line: &[u8]| {
        let text = std::str::from_utf8(line.strip_prefix(b"m")?).ok()?;
        let (connection_id, number) = text.split_once('-')?;
        Some((connection_id.parse().ok()?, number.parse().ok()?))
    };
    bytes.split(|byte| matches!(byte, b'\r' | b'\n')).filter_map(message).collect()
}
