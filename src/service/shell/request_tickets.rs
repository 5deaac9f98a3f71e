//! A very long request takes memory at every member of a Raft group, because each member holds a
//! copy of each write. So the members take turns in admitting long requests. A member that wants a
//! turn announces a numbered *ticket* in its heartbeats. This file passes the tickets between the
//! heartbeats and the node's queue of long requests.

use nodesync_protocol::Limits;
use nodesync_raft::replica::{RoleName, Status};

/// Gives the peers' tickets to the queue, at each heartbeat. Returns the ticket to announce.
pub fn exchange_request_tickets(status: &Status, limits: &Limits) -> Option<u64> {
    // A dead member would keep its turn for ever.
    let live = status.peers.iter().filter(|peer| peer.alive);
    // A standby (a member without a vote) takes part only for its own clients, and never makes the
    // voters wait for its log.
    let live = live.filter(|peer| !peer.is_standby || peer.request_ticket.is_some());
    let peers: Vec<_> = live.map(|peer| (peer.request_ticket, peer.id)).collect();
    // While a snapshot is about to free this node's long log, the peers' long requests wait.
    let is_behind =
        status.role != RoleName::Standby && status.is_freeing_log(limits.working_memory.max());
    limits.long_requests.exchange_tickets(status.id, &peers, is_behind)
}
