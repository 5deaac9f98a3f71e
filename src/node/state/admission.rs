//! Decides whether a new socket may become a client, and creates that client's `Connection`.
//!
//! A node has descriptors for `maxclients` clients, and a few more for its peers, which must always
//! get in. Without a free one it closes silent connections, or lets the new one wait. Whether a
//! client may stay is decided at its login (`nodesync_protocol::server::client_slots`).
//!
//! The file also finds the names by which a TLS certificate logs a client in, and records wrong
//! passwords and failed handshakes.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nodesync_client::tls::Tls;
use nodesync_commands::table::excerpt;
use nodesync_protocol::{AuditEvent, AuditKind, ClientSlot, SlotRefusal, setting};
use nodesync_service::Connection;
use socket2::SockRef;

use super::shared::Shared;
use crate::clients::descriptors::RESERVED;
use crate::clients::registry::ConnectedClient;
use crate::clients::unauthenticated::{TOO_MANY_CLIENTS, UnauthenticatedGuard};

/// The time between two looks of a listener that waits for a free descriptor.
const ROOM_POLL: Duration = Duration::from_millis(2);

impl Shared {
    /// The number of clients that may be connected at a time.
    pub fn maxclients(&self) -> usize {
        self.server_info.config.read(setting::MAXCLIENTS) as usize
    }

    /// The number of slots that clients may take now. Links to other Raft groups need descriptors
    /// too, and their number is not known at the start. Redis also counts its cluster's links as
    /// clients.
    pub fn client_slots(&self) -> usize {
        self.maxclients().saturating_sub(self.groups.links.load(Ordering::Relaxed)).max(1)
    }

    /// The most connections of clients and peers at a time. It does not follow a lowered
    /// `maxclients`: the clients that stay would then shut peers and operators out.
    fn connections_max(&self) -> usize {
        let links = self.groups.links.load(Ordering::Relaxed);
        self.connections.limits().clients.saturating_sub(links).max(1) + RESERVED
    }

    /// The number of connections that the peers may have opened, with a predecessor of each.
    fn peer_connections(&self) -> usize {
        2 * self.config.peers.len()
    }

    /// True if a client needs a password.
    pub fn needs_login(&self) -> bool {
        self.config.password.is_some() || self.store.users().get().need_login(None)
    }

    /// Records a wrong password of a peer or client at this address.
    pub fn note_wrong_password(&self, address: IpAddr) {
        self.clients.wrong_passwords.fetch_add(1, Ordering::Relaxed);
        self.log_limiter.warn(&format!("Wrong password from a client at {address}"));
    }
}

/// Waits until the node can serve another connection. False if no connection is about to end.
///
/// Later connections wait in the listener's backlog meanwhile, where their time does not run.
pub fn await_room(shared: &Shared) -> bool {
    loop {
        // Read this first: a connection that ends in between then shows as free room.
        let transient = shared.connections.transient();
        if shared.clients.connections() < shared.connections_max()
            && shared.connections.has_room_for_login(shared.gauge.limit())
        {
            return true;
        }
        shared.connections.close_silent_for_room(Instant::now());
        if transient == 0 || shared.stop.wait_for(ROOM_POLL) {
            return false;
        }
    }
}

/// Tracks a client that has come without a guard as unauthenticated, unless it has a client slot.
pub fn guard_without_slot(
    shared: &Shared,
    connection: &Connection,
    address: SocketAddr,
) -> Option<UnauthenticatedGuard> {
    (!connection.profile().has_slot).then(|| shared.connections.await_login(address.ip()))
}

/// True if a new connection must be tracked as unauthenticated until it has logged in.
pub fn starts_unauthenticated(shared: &Shared) -> bool {
    shared.needs_login() || is_crowded(shared)
}

/// The names by which the certificate of a connection may log it in.
pub fn certified_names(shared: &Shared, tls: Option<&Tls>) -> Option<Vec<String>> {
    let tls = tls?;
    let names = tls.certified_names(shared.config.tls.user_field)?;
    (!shared.credentials.is_server_only(tls)).then_some(names)
}

/// True if a connection has finished its TLS handshake and needs no AUTH, so that it may stay
/// silent like any client.
pub fn may_stay_silent(shared: &Shared, tls: &Tls) -> bool {
    let is_certified = || {
        let names = certified_names(shared, Some(tls));
        names.is_some_and(|names| shared.store.users().get().first_enabled(&names).is_some())
    };
    !tls.is_handshaking() && !is_crowded(shared) && (!shared.needs_login() || is_certified())
}

/// Records a failed handshake in the audit log. `context` names its protocol.
pub fn audit_handshake(
    shared: &Shared,
    context: &'static str,
    address: SocketAddr,
    error: &io::Error,
) {
    let Some(client) = shared.server_info.access.audited(|| address.to_string()) else { return };
    let event = AuditEvent::new(client, shared.core.time(), AuditKind::Login, context);
    let args = vec![excerpt(error.to_string().as_bytes()).into_owned()];
    AuditEvent { args, result: "HANDSHAKE".into(), ..event }.record();
}

/// True if a new connection must send its first byte soon. Beyond `--maxclients`, the remaining
/// descriptors are for peers and operators, and silent connections must not take them.
pub fn is_crowded(shared: &Shared) -> bool {
    shared.clients.connections() > shared.client_slots() + shared.peer_connections()
}

/// True if a connection has come to `--sentinel-port`.
pub fn is_at_sentinel_port(shared: &Shared, socket: BorrowedFd<'_>) -> bool {
    let Some(port) = shared.config.sentinel_port else { return false };
    let local = SockRef::from(&socket).local_addr().ok();
    // In doubt, serve no data.
    local.is_none_or(|local| local.as_socket().is_some_and(|local| local.port() == port))
}

/// Registers the client of `socket` and returns its connection. If there are too many clients,
/// writes the error to `stream`.
pub fn admit(
    shared: &Shared,
    socket: BorrowedFd<'_>,
    stream: &mut impl Write,
    address: SocketAddr,
    certified_names: Option<Vec<String>>,
) -> Option<(Arc<ConnectedClient>, Connection)> {
    let client = shared.clients.enter(address, shared.connections_max());
    if client.is_none() {
        shared.clients.slots.refuse(&SlotRefusal::NodeFull);
        let _ = stream.write(TOO_MANY_CLIENTS);
    }
    client.map(|client| {
        client.note_socket(&socket, shared.config.unix_socket.unixsocket.as_deref());
        let connection =
            new_connection(shared, &client, is_at_sentinel_port(shared, socket), certified_names);
        (client, connection)
    })
}

/// The number of client slots, without those whose descriptors other connections hold: browsers,
/// and clients that need no login and have not sent a byte yet.
fn usable_client_slots(shared: &Shared) -> usize {
    if !is_crowded(shared) {
        return shared.client_slots();
    }
    let staying = shared.clients.connections().saturating_sub(shared.connections.transient());
    // The new client may be among them.
    let expected = shared.clients.slots.usage().taken + shared.peer_connections() + 1;
    shared.client_slots().saturating_sub(staying.saturating_sub(expected))
}

/// The connection of a newly registered client.
pub fn new_connection(
    shared: &Shared,
    client: &ConnectedClient,
    is_at_sentinel_port: bool,
    certified_names: Option<Vec<String>>,
) -> Connection {
    let mut connection =
        Connection::new(client.id, Arc::clone(&shared.server_info), shared.config.request_timeout);
    connection.set_sizes(Arc::clone(&shared.value_size));
    connection.state_mut().audit_as(|| client.peer_address());
    if is_at_sentinel_port {
        connection.state_mut().serve_only_sentinel();
    }
    if let Some(names) = certified_names {
        connection.state_mut().node.clock = shared.core.time();
        connection.state_mut().certify(names);
    }
    let slot = ClientSlot::new(&shared.clients.slots, usable_client_slots(shared));
    connection.state_mut().limit_by(slot);
    connection
}
