//! Before this node stops, tells the clients that have asked for it (`CLIENT MAINT_NOTIFICATIONS`)
//! to connect to another node.
//!
//! Such clients, including some standard libraries, connect to the other node before their next
//! command. So no request meets a closed connection. Some clients read the notice only when they
//! send a command, so the node keeps serving for a while, until they have left.
//!
//! A client replaces its configured address by the one in the notice. So the notice has only an
//! address that the operator has listed for clients
//! ([`Endpoints`](nodesync_base::types::Endpoints)), or no address at all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{EndpointKind, NodeId};
use nodesync_protocol::{MoveNotice, Push};

use crate::clients::pushes::SharedPush;
use crate::clients::registry::ConnectedClient;
use crate::state::shared::Shared;

/// The time that a client has to leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// For this time, a client uses the other address, also for new connections. By then, this node is
/// back, or another node has its name.
const ABSENCE: Duration = Duration::from_secs(60);

/// Sends the notice, and waits until the clients have left or their time is over.
pub fn notify_clients(shared: &Shared) {
    let others = other_nodes(shared);
    if others.is_empty() {
        return;
    }
    let listed = shared.clients.list();
    let number = (wall_micros() / 1_000).cast_signed();
    let notices = EndpointKind::ALL.map(MoveNotice::Address);
    let mut told: Vec<&Arc<ConnectedClient>> = Vec::new();
    for notice in notices.into_iter().chain([MoveNotice::WithoutAddress]) {
        let wants_it = |client: &&Arc<ConnectedClient>| client.latest().1.move_notice == notice;
        let clients: Vec<_> = listed.iter().filter(wants_it).collect();
        let (address, time) = match notice {
            _ if clients.is_empty() => continue,
            MoveNotice::Address(kind) => match shared.config.endpoints.first(kind, &others) {
                Some(endpoint) => (Some(endpoint.to_string()), ABSENCE),
                // No live node has an address of this kind. These clients just see their connection
                // close.
                None => continue,
            },
            MoveNotice::None | MoveNotice::WithoutAddress => (None, LEAVE_TIMEOUT),
        };
        let goal = address.as_deref().unwrap_or("the address that they have");
        log::info!(target: "NodeSync", "{} clients are told to go to {goal}", clients.len());
        let said = SharedPush::new(Push::moving(number, time, address), &shared.clients.memory);
        for client in &clients {
            client.tell(&said, shared.server_info.limits.push_bytes_max);
        }
        told.extend(clients);
    }
    let deadline = Instant::now() + LEAVE_TIMEOUT;
    let are_there = || told.iter().any(|client| !client.has_left.load(Ordering::Relaxed));
    while are_there() && Instant::now() < deadline && !shared.stop.has_failed() {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The members that can serve the clients, the best one first: the leader, then live voters.
fn other_nodes(shared: &Shared) -> Vec<NodeId> {
    let status = shared.core.status();
    let alive = status.peers.iter().filter(|peer| peer.alive);
    let mut peers: Vec<_> = alive.filter(|peer| peer.voter).collect();
    peers.sort_by_key(|peer| {
        (status.leader == Some(peer.id), peer.should_lead(), !peer.is_standby, peer.id)
    });
    peers.iter().rev().map(|peer| peer.id).collect()
}
