//! The loops that serve the clients of one node, with the real [`Coalescer`]. A thread that serves
//! one client is a loop with one client.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Version, Writes};
use nodesync_service::{Answer, Coalescer, Inbox, RequestTag, Ticket};
use parking_lot::Mutex;

use crate::features::Feature;
use crate::plan::Plan;

/// Answers that a loop has not taken yet.
#[derive(Debug, Default)]
pub struct LoopInbox(pub Mutex<Vec<(Ticket, Answer)>>);

impl Inbox for LoopInbox {
    /// Never asks for a wake-up: `Threads::wake_loops` looks into every inbox after each delivery.
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.0.lock().push((ticket, answer));
        false
    }

    fn wake(&self) {}
}

/// A loop with its clients.
#[derive(Debug, Default)]
pub struct ClientLoop {
    pub inbox: Arc<LoopInbox>,
    /// Connections that may go on.
    pub ready: BTreeSet<usize>,
    /// The next turn, in true time.
    pub turn_at: Option<Now>,
    /// For each read of a connection: the number of commits known to any node when the loop took
    /// it.
    pub client_floors: BTreeMap<(usize, RequestTag), Index>,
}

/// The loops of a process, with the requests of their clients.
pub struct ClientLoops {
    /// By their numbers in the coalescer.
    pub all: Vec<ClientLoop>,
    pub coalescer: Coalescer,
    /// For each read under way: the number of commits known to any node when it was requested.
    pub read_floors: BTreeMap<Ticket, Index>,
    /// For each stamping under way: the latest version that the node had applied when it was asked.
    pub stamp_floors: BTreeMap<Ticket, Version>,
    /// For each stamping that is done and not answered yet: its writes.
    pub stamped: BTreeMap<Ticket, Writes>,
}

impl ClientLoops {
    /// The loops of the plan. A process without any gets one for each client that connects.
    pub fn new(plan: &Plan) -> ClientLoops {
        let mut loops = ClientLoops {
            all: Vec::new(),
            coalescer: Coalescer::new(plan.request_timeout, &plan.limits),
            read_floors: BTreeMap::new(),
            stamp_floors: BTreeMap::new(),
            stamped: BTreeMap::new(),
        };
        if plan.has(Feature::CommitDelays) {
            loops.coalescer.delay_eagerly();
        }
        for _ in 0..plan.loops {
            loops.add();
        }
        loops
    }

    /// Adds a loop without a client, and returns its number.
    pub fn add(&mut self) -> usize {
        let client_loop = ClientLoop::default();
        let number = self.coalescer.add_loop(Arc::clone(&client_loop.inbox) as Arc<dyn Inbox>);
        self.all.push(client_loop);
        number
    }
}

impl fmt::Debug for ClientLoops {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {} clients gathered", self.all, self.coalescer.gathered())
    }
}
