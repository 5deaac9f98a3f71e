//! The peer links that an operator has cut with `DEBUG LINK`, to watch how the cluster handles a
//! network partition. Only a node with `--lab yes` allows the command.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::NodeId;
use parking_lot::Mutex;

/// The peers whose links are cut.
#[derive(Default)]
pub struct CutLinks {
    peers: Mutex<BTreeSet<NodeId>>,
    /// True if any link is cut. Every read from a peer checks this flag, without the lock.
    are_there: AtomicBool,
}

impl CutLinks {
    /// True if the link to this peer is cut.
    pub fn has(&self, peer: NodeId) -> bool {
        self.are_there.load(Ordering::Relaxed) && self.peers.lock().contains(&peer)
    }

    /// Cuts the links to these peers, or heals them.
    pub fn set(&self, changed: &[NodeId], are_cut: bool) {
        let mut peers = self.peers.lock();
        if are_cut {
            peers.extend(changed);
        } else {
            peers.retain(|peer| !changed.contains(peer));
        }
        self.are_there.store(!peers.is_empty(), Ordering::Relaxed);
    }
}
