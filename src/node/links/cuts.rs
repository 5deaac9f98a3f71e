//! Links that an operator has cut on purpose, to watch the cluster (`DEBUG LINK`). Only a node with
//! `--lab yes` allows that.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::NodeId;
use parking_lot::Mutex;

/// The peers whose links are cut.
#[derive(Default)]
pub struct Cuts {
    peers: Mutex<BTreeSet<NodeId>>,
    /// True if any link is cut. It is read without the lock for every read from a peer.
    are_there: AtomicBool,
}

impl Cuts {
    /// True if the link to this peer is cut.
    pub fn has(&self, peer: NodeId) -> bool {
        self.are_there.load(Ordering::Relaxed) && self.peers.lock().contains(&peer)
    }

    /// Cuts the links to these peers, or heals them.
    pub fn set(&self, changed: &[NodeId], are_cut: bool) {
        let mut peers = self.peers.lock();
        match are_cut {
            true => peers.extend(changed),
            false => peers.retain(|peer| !changed.contains(peer)),
        }
        self.are_there.store(!peers.is_empty(), Ordering::Relaxed);
    }
}
