//! Every member of a Raft group holds a copy of each write, so the members take turns
//! in admitting such requests. A member that wants a turn announces a *ticket* in its heartbeats.
//! This file passes the tickets between the heartbeats and the node's queue of long requests.

use nodesync_protocol::Limits;
use nodesync_raft::replica::{RoleName, Status};

/// Gives the peers' tickets to the queue, at each heartbeat. Returns the ticket to announce.
pub fn exchange_request_tickets(status: &Status, limits: &Limits) -> Option<u64> {
    // A dead member would keep its turn for ever.
    let live = status.peers.iter().filter(|peer| peer.alive);
    // A standby takes part only for its own clients, and never makes the voters wait for its log.
    let live = live.filter(|peer| !peer.is_standby || peer.request_ticket.is_some());
    let peers: Vec<_> = live.map(|peer| (peer.request_ticket, peer.id)).collect();
    let is_behind =
        status.role != RoleName::Standby && status.is_freeing_log(limits.working_memory.max());
    limits.long_requests.exchange_tickets(status.id, &peers, is_behind)
}
