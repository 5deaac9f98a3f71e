//! Connects a node's queue of long requests to the tickets in the heartbeats of its group.

use crate::protocol::Limits;
use crate::replica::Status;

/// Gives the peers' tickets to the queue, at each heartbeat. Returns the ticket to announce.
pub fn exchange_request_tickets(status: &Status, limits: &Limits) -> Option<u64> {
    // A dead member would keep its turn for ever.
    let live = status.peers.iter().filter(|peer| peer.alive);
    let peers: Vec<_> = live.map(|peer| (peer.request_ticket, peer.id)).collect();
    let is_behind = status.is_freeing_log(limits.working_memory.max());
    limits.long_requests.exchange_tickets(status.id, &peers, is_behind)
}
