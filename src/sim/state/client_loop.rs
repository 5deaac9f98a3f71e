//! A loop that serves clients of one node, with the real [`Coalescer`]. A thread that serves one
//! client is a loop with one client.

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

/// A loop with the requests of its clients.
pub struct ClientLoop {
    pub coalescer: Coalescer,
    pub inbox: Arc<LoopInbox>,
    /// Connections that may go on.
    pub ready: BTreeSet<usize>,
    /// The next turn, in true time.
    pub turn_at: Option<Now>,
    /// For each read under way: the number of commits known to any node when it was requested.
    pub read_floors: BTreeMap<Ticket, Index>,
    /// The same for each read of a connection, when the loop took it.
    pub client_floors: BTreeMap<(usize, RequestTag), Index>,
    /// For each stamping under way: the latest version that the node had applied when it was asked.
    pub stamp_floors: BTreeMap<Ticket, Version>,
    /// For each stamping that is done and not answered yet: its writes.
    pub stamped: BTreeMap<Ticket, Writes>,
}

impl ClientLoop {
    /// A loop without a client.
    pub fn new(plan: &Plan) -> ClientLoop {
        let inbox = Arc::<LoopInbox>::default();
        let reply_inbox = Arc::clone(&inbox) as Arc<dyn Inbox>;
        let mut coalescer = Coalescer::new(reply_inbox, plan.request_timeout, &plan.limits);
        if plan.has(Feature::CommitDelays) {
            coalescer.delay_eagerly();
        }
        ClientLoop {
            coalescer,
            inbox,
            ready: BTreeSet::new(),
            turn_at: None,
            read_floors: BTreeMap::new(),
            client_floors: BTreeMap::new(),
            stamp_floors: BTreeMap::new(),
            stamped: BTreeMap::new(),
        }
    }
}

impl fmt::Debug for ClientLoop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ready {:?}, deadline {:?}", self.ready, self.coalescer.deadline())
    }
}
