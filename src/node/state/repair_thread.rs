//! The handle of the thread `repair`, which repairs this node's data with the help of its peers.
//!
//! The threads that read from peers must not block on that thread. So its inbox is bounded and
//! drops messages when full; peers repeat their calls.

use std::sync::Arc;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, bounded};
use nodesync_base::types::{NodeId, Record};
use nodesync_persistence::repair::RepairCounters;
use parking_lot::Mutex;

/// The most messages that wait. While the thread is busy, peers repeat their calls.
const MESSAGES_MAX: usize = 32;

/// The inbox and the counters of the thread `repair`.
pub struct RepairThread {
    /// The counters that INFO reports.
    pub counters: Arc<RepairCounters>,
    /// The readable records of a damaged snapshot, until the thread takes them.
    pub salvaged: Mutex<Vec<Record>>,
    /// The messages of peers. `None` only wakes the thread.
    pub inbox: Receiver<Option<(NodeId, Bytes)>>,
    sender: Sender<Option<(NodeId, Bytes)>>,
}

impl RepairThread {
    /// Creates the handle, with the records that the start has salvaged from a damaged snapshot.
    pub fn new(salvaged: Vec<Record>) -> RepairThread {
        let (sender, inbox) = bounded(MESSAGES_MAX);
        RepairThread { counters: Arc::default(), salvaged: Mutex::new(salvaged), inbox, sender }
    }

    /// Passes a peer's message to the thread, or drops it if the inbox is full.
    pub fn receive(&self, from: NodeId, message: Bytes) {
        let _ = self.sender.try_send(Some((from, message)));
    }

    /// Makes the thread look for work at once.
    pub fn wake(&self) {
        let _ = self.sender.try_send(None);
    }
}
