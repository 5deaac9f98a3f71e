//! Decides whether a new socket may become a client, and creates that client's `Connection`.
//!
//! A node has connection slots for `maxclients` clients, and a few more for its peers, which must
//! always get in. When the slots are taken, an unauthenticated connection is closed for the new
//! one, or the new one is refused.
//!
//! The file also finds the names by which a TLS certificate logs a client in, and records wrong
//! passwords and failed handshakes.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use nodesync_client::tls::Tls;
use nodesync_commands::table::excerpt;
use nodesync_protocol::{AuditEvent, AuditKind, setting};
use nodesync_service::Connection;
use socket2::SockRef;

use super::shared::Shared;
use crate::clients::descriptors::RESERVED;
use crate::clients::registry::ConnectedClient;
use crate::clients::unauthenticated::TOO_MANY_CLIENTS;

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

/// True if a connection's certificate will log it in, so that it may stay silent like any client.
pub fn is_certified(shared: &Shared, tls: Option<&Tls>) -> bool {
    let Some(names) = certified_names(shared, tls) else { return false };
    shared.store.users().get().first_enabled(&names).is_some() && !is_crowded(shared)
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
/// slots are for peers, and silent connections must not take them.
pub fn is_crowded(shared: &Shared) -> bool {
    shared.clients.connections() > shared.client_slots()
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
    let max = shared.client_slots();
    // Slots beyond `max` are for peers, which have up to two connections each. Unauthenticated
    // connections are closed when a peer needs a slot, but other connections stay. So if the
    // staying ones use the peers' slots, admit no client, even if fewer than `max` are registered.
    let giving_way = shared.connections.unauthenticated();
    let staying = shared.clients.connections().saturating_sub(giving_way);
    let is_full = staying > max + 2 * shared.config.peers.len();
    let max = if is_full { 0 } else { max };
    let mut client = shared.clients.enter(address, max);
    // Close a client that has not authenticated, and give its slot to the new client. The closed
    // one leaves in a moment.
    if client.is_none() && !is_full && shared.connections.evict_for_a_client() {
        client = shared.clients.enter(address, max + RESERVED);
    }
    if client.is_none() {
        shared.clients.refused.fetch_add(1, Ordering::Relaxed);
        let _ = stream.write(TOO_MANY_CLIENTS);
    }
    client.map(|client| {
        client.note_socket(&socket, shared.config.unix_socket.unixsocket.as_deref());
        let connection =
            new_connection(shared, &client, is_at_sentinel_port(shared, socket), certified_names);
        (client, connection)
    })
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
    connection
}
