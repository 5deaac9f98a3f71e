//! Before this node stops, tells the clients that have asked for it (`CLIENT MAINT_NOTIFICATIONS`)
//! to connect to another node.
//!
//! Such clients, some stock ones among them, connect to the other node before their next command.
//! So no request meets a closed connection. Some only read a message when they send a command. So
//! the node continues to serve for a while, until they have left.
//!
//! A client replaces its configured address by the one that it is told. So it gets only an address
//! that the operator has listed for it ([`Endpoints`](nodesync_base::types::Endpoints)), or none at
//! all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{EndpointKind, NodeId};
use nodesync_protocol::{MoveNotice, Push};

use crate::clients::pushes::Said;
use crate::clients::registry::ConnectedClient;
use crate::state::shared::Shared;

/// The time that a client has to leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// For this time, a client uses the other address, also for new connections. Until then, the node
/// is back, or another one has its name.
const ABSENCE: Duration = Duration::from_secs(60);

/// Tells the clients, and waits until they have left or their time is over.
pub fn say(shared: &Shared) {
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
                // There is no such address of a live node: these clients just see their connection
                // close.
                None => continue,
            },
            MoveNotice::None | MoveNotice::WithoutAddress => (None, LEAVE_TIMEOUT),
        };
        let goal = address.as_deref().unwrap_or("the address that they have");
        log::info!(target: "NodeSync", "{} clients are told to go to {goal}", clients.len());
        let said = Said::new(Push::moving(number, time, address), &shared.clients.memory);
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
    peers.sort_by_key(|it| (status.leader == Some(it.id), it.should_lead(), !it.is_standby, it.id));
    peers.iter().rev().map(|peer| peer.id).collect()
}
