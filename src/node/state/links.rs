//! The node's records about its links to other nodes that outlive a single connection.
//!
//! An operator must learn why a node refuses a link, DEBUG LINK must be able to cut one to simulate
//! a partition, and a node that stops must join the thread of every link that it ever had.

use std::io;
use std::thread::JoinHandle;

use nodesync_base::types::NodeId;
use parking_lot::Mutex;

use crate::links::cuts::CutLinks;
use crate::links::refusals::HandshakeFailures;

/// The refused links, the cut links, and the threads of all links.
#[derive(Default)]
pub struct LinkRecords {
    refusals: HandshakeFailures,
    cuts: CutLinks,
    /// Includes the threads that have ended.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl LinkRecords {
    /// Records the result of an attempt to link to the node at `address`.
    pub fn note_attempt<T>(&self, address: &str, result: &io::Result<T>) {
        self.refusals.note(address, result);
    }

    /// The text of the INFO field `refused_links`, if a link is refused.
    pub fn describe_refusals(&self) -> Option<String> {
        self.refusals.field()
    }

    /// Cuts or heals the links to `peers`, for DEBUG LINK.
    pub fn set_cut(&self, peers: &[NodeId], are_cut: bool) {
        self.cuts.set(peers, are_cut);
    }

    /// True if DEBUG LINK has cut the link to `peer`.
    pub fn is_cut(&self, peer: NodeId) -> bool {
        self.cuts.has(peer)
    }

    /// Keeps the thread of a new link until the node stops.
    pub fn add_thread(&self, thread: JoinHandle<()>) {
        self.threads.lock().push(thread);
    }

    /// Takes the threads of all links, to join them.
    pub fn take_threads(&self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut *self.threads.lock())
    }
}
