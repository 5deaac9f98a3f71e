//! The replica needs to know which peers are alive. The detector thread owns the
//! [`FailureDetector`], which suspects a peer after a silence, and tells the replica and the log
//! which peers are suspected, down or back. Signs of life reach the thread through
//! `links/contacts.rs`.

use crossbeam_channel::{Receiver, RecvTimeoutError};

use log::Level;
use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;
use nodesync_raft::replica::Input;
use nodesync_raft::replica::detector::{FailureDetector, Liveness};

use crate::links::contacts::DetectorMessage;
use crate::state::shared::Shared;

/// Runs the thread until the node stops.
pub fn run(shared: &Shared, mut detector: FailureDetector, signs: &Receiver<DetectorMessage>) {
    loop {
        let sign = match detector.deadline() {
            Some(at) => signs.recv_deadline(shared.clock.instant(at)),
            None => signs.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        match sign {
            Ok(DetectorMessage::Heard(peer)) => recovered(shared, &mut detector, peer),
            Ok(DetectorMessage::Refused(peer)) => {
                // Every attempt to connect is refused again. Only the first refusal is news.
                if detector.refused(peer) {
                    shared.contacts.suspect(peer, true);
                    let text = format!("Node {peer} is down: connection refused");
                    shared.core.journal.peer(Level::Warn, "peer_gone", peer, &text);
                }
                // The detector sends this, not the thread that was refused. So all news about a
                // peer comes from one thread, and reaches the core in order.
                shared.core.step([Input::PeerGone(peer)]);
            }
            Ok(DetectorMessage::Peers(peers)) => detector.follow(shared.clock.now(), peers),
            Ok(DetectorMessage::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => check_table(shared, &mut detector),
        }
    }
}

fn recovered(shared: &Shared, detector: &mut FailureDetector, peer: NodeId) {
    shared.contacts.suspect(peer, false);
    if detector.heard(shared.clock.now(), peer) {
        let text = format!("Node {peer} is alive");
        shared.core.journal.peer(Level::Info, "peer_alive", peer, &text);
        shared.core.step([Input::Peer { peer, liveness: Liveness::Alive }]);
    }
}

/// Reads when each peer was last heard, and suspects the peers that are overdue.
fn check_table(shared: &Shared, detector: &mut FailureDetector) {
    detector.set_timeout(shared.core.timeouts().election);
    let heard: Vec<(NodeId, Now)> = shared.contacts.all();
    for (peer, at) in heard {
        // A suspected peer only returns by `DetectorMessage::Heard`, because its time in the table
        // may be older than the suspicion.
        if detector.counts_as_alive(peer) {
            detector.heard(at, peer);
        }
    }
    // A suspicion proves nothing, because the peer may just be slow. Elections are safe anyway
    // (§5.2).
    for peer in detector.overdue(shared.clock.now()) {
        shared.contacts.suspect(peer, true);
        let text = format!("Node {peer} is suspected: it is silent");
        shared.core.journal.peer(Level::Warn, "peer_suspected", peer, &text);
        shared.core.step([Input::Peer { peer, liveness: Liveness::Suspected }]);
    }
}
