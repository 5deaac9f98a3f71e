//! The server's end of a client's connection.

use std::fmt;

use nodesync_base::clock::Now;
use nodesync_base::types::Key;
use nodesync_service::{Connection, RequestTag};

/// The event without which a connection does not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// Bytes from the client, or the answer to one of its runs in flight.
    Bytes,
    /// The answer to an exclusive request. Until then the client's bytes stay in the socket.
    Answer,
    /// Space for replies: the client takes them slowly.
    SendBuffer,
}

/// A client's connection.
pub struct SimConnection {
    pub client: usize,
    pub node: usize,
    /// The process at the server's end.
    pub life: u64,
    /// The loop that serves it, by its place in the process.
    pub client_loop: usize,
    /// `None` once the connection is closed.
    pub connection: Option<Box<Connection>>,
    pub waits_for: WaitsFor,
    /// Bytes that the connection has not taken yet.
    pub inbox: Vec<u8>,
    /// The time at which the latest bytes arrive, to and from the node.
    pub latest: [Now; 2],
    /// The key that an eventual session increments, while that is under way.
    pub incremented: Option<(RequestTag, Key)>,
    /// The requests without a reply, once it is closed.
    pub left: Vec<usize>,
}

impl fmt::Debug for SimConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} at #{}: {:?}", self.client, self.node, self.waits_for)
    }
}

impl SimConnection {
    /// True while both ends have it open.
    pub fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// The time at which bytes reach the node: at `earliest`, or after those sent before them.
    pub fn arrival_at_node(&mut self, earliest: Now) -> Now {
        self.latest[0] = self.latest[0].max(earliest);
        self.latest[0]
    }

    /// The time at which replies reach the client, in their order too.
    pub fn arrival_at_client(&mut self, earliest: Now) -> Now {
        self.latest[1] = self.latest[1].max(earliest);
        self.latest[1]
    }
}
