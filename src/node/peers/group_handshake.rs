//! Before a node serves calls (requests) from another Raft group, both nodes must prove that they
//! know the cluster's secret. This file has both ends of that handshake. The handshake blocks, so
//! threads of the pool do it. Then the stream goes to the thread `groups`.
//!
//! A node that joins speaks as a client. If its certificate is only valid for a server, it first
//! proves by this handshake that it is a node. Then the stream goes to an event loop for clients.
//! A node that asks for its live page does the same, and then speaks HTTP (`web/members.rs`).

use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;

use nodesync_client::tls::{Certificates, Tls, TlsRequirement, Wire};
use nodesync_client::{Connection, Error, Options};
use nodesync_raft::replica::Greeting;
use nodesync_raft::wire::handshake::groups::{self, Purpose};
use nodesync_raft::wire::handshake::{self, Credentials, Dialer, HandshakeError, Secret};

use super::dial::{HANDSHAKE_TIMEOUT, nonce, read_message, refuse};
use crate::clients::mailbox::{MovedClient, NewSocket};
use crate::clients::silence::Progress;
use crate::config::{Config, PeerAddress};
use crate::state::admission::{admit, guard_without_slot};
use crate::state::groups_thread::{LinkNews, Linked};
use crate::state::peer_secrets::PeerSecrets;
use crate::state::shared::Shared;

/// Lets a thread of the pool connect to a node. The result goes to the mailbox of the thread
/// `groups`.
pub fn dial(shared: &Arc<Shared>, address: &str) {
    let (for_the_task, name) = (Arc::clone(shared), address.to_owned());
    let task = move || {
        let shared = &for_the_task;
        let linked = name.parse().map_err(io::Error::other).and_then(|peer: PeerAddress| {
            let tls = shared.credentials.dial_peer_tls(peer.bare_host())?;
            connect(shared, &peer, tls, &shared.handshake_identity())
        });
        shared.links.note_attempt(&name, &linked);
        shared.groups.link(LinkNews::Dialled(name, linked));
    };
    if let Err(error) = shared.pool.run(Box::new(task)) {
        shared.groups.link(LinkNews::Dialled(address.to_owned(), Err(error)));
    }
}

/// Connects to a node for calls.
///
/// # Errors
/// The errors of the socket, and the reason of a refusal.
pub fn connect(
    shared: &Shared,
    peer: &PeerAddress,
    mut tls: Option<Tls>,
    own: &Credentials,
) -> io::Result<Linked> {
    let stream = Arc::new(super::dial::dial(shared, &peer.address())?);
    let _registered = shared.stop.register(&stream);
    let secret = shake_hands(&mut Wire::new(&*stream, &mut tls), own, Purpose::Calls)?;
    Ok(Linked { stream: stream.try_clone()?, tls, secret })
}

/// Connects to a member as a client, for a node that is no member yet.
///
/// # Errors
/// The errors of [`Connection::connect`].
pub fn connect_as_client(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
) -> Result<Connection, Error> {
    let tls = if config.tls.peers == TlsRequirement::No { None } else { certificates.client() };
    let options = Options { password: config.password.clone(), tls, ..Options::default() };
    let Some(settings) = options.tls.clone().filter(|_| certificates.lacks_client_auth()) else {
        return Connection::connect(&at.address(), &options);
    };
    let own = Credentials {
        cluster: config.cluster.clone(),
        founders: Vec::new(),
        node: config.id,
        advertised: String::new(),
        greeting: Greeting::default(),
        secrets: PeerSecrets::given(config),
    };
    let stream = nodesync_client::dial(&at.address(), HANDSHAKE_TIMEOUT).map_err(Error::NotSent)?;
    let mut tls = Some(Tls::dial(settings, at.bare_host()).map_err(Error::NotSent)?);
    shake_hands(&mut Wire::new(&stream, &mut tls), &own, Purpose::Commands)
        .map_err(Error::NotSent)?;
    Connection::over(stream, tls, &options)
}

/// Proves that this node belongs to the cluster, before it sends an HTTP request.
///
/// # Errors
/// The errors of the socket, and the reason of a refusal.
pub fn prove_membership(shared: &Shared, wire: &mut Wire<'_, TcpStream>) -> io::Result<()> {
    shake_hands(wire, &shared.handshake_identity(), Purpose::Commands).map(drop)
}

/// True if an HTTP request follows the handshake. A joining node sends RESP, which begins with `*`.
pub fn is_http_next(wire: &mut Wire<'_, TcpStream>) -> bool {
    let mut first = [0];
    let timed = wire.socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT));
    timed.and_then(|()| wire.peek(&mut first)).is_ok() && first == *b"G"
}

/// Does the dialer's part of the handshake. Returns the secret that both ends know.
fn shake_hands(
    wire: &mut Wire<'_, TcpStream>,
    own: &Credentials,
    purpose: Purpose,
) -> io::Result<Secret> {
    let refused = |error: HandshakeError| io::Error::new(ErrorKind::PermissionDenied, error);
    wire.socket.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
    wire.socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    wire.shake()?;
    let hello = groups::hello(own, purpose, nonce()?);
    wire.write_all(&hello)?;
    let welcome = read_message(wire, HANDSHAKE_TIMEOUT)?;
    let proof = groups::proof(own, &hello, &welcome).or_else(|error| refuse(wire, error))?;
    wire.write_all(&proof.message)?;
    Dialer::finish(&read_message(wire, HANDSHAKE_TIMEOUT)?).map_err(refused)?;
    Ok(proof.secret)
}

/// Does the acceptor's part of the handshake, after `hello`. Returns the secret that the dialer has
/// proved.
///
/// # Errors
/// The errors of the socket, and the reason of a refusal.
pub fn accept(shared: &Shared, wire: &mut Wire<'_, TcpStream>, hello: &[u8]) -> io::Result<Secret> {
    let (own, nonce) = (shared.handshake_identity(), nonce()?);
    let welcome = groups::welcome(&own, hello, nonce).or_else(|error| refuse(wire, error))?;
    wire.write_all(&welcome)?;
    let proof = read_message(wire, HANDSHAKE_TIMEOUT)?;
    let secret = groups::check(&own, hello, nonce, &proof).or_else(|error| refuse(wire, error))?;
    wire.write_all(&handshake::accepted())?;
    Ok(secret)
}

/// Gives an accepted stream to the thread that serves its purpose.
///
/// # Errors
/// The errors of the socket.
pub fn hand_over(
    shared: &Shared,
    purpose: Purpose,
    linked: Linked,
    address: SocketAddr,
) -> io::Result<()> {
    if purpose == Purpose::Calls {
        shared.groups.link(LinkNews::Accepted(linked));
        return Ok(());
    }
    let Linked { stream, mut tls, .. } = linked;
    stream.set_nonblocking(true)?;
    let wire = &mut Wire::new(&stream, &mut tls);
    if let Some((client, connection)) = admit(shared, stream.as_fd(), wire, address, None) {
        let login_guard = guard_without_slot(shared, &connection, address);
        // The node has just proved itself, so it gets the time of a handshake for its login.
        login_guard.iter().for_each(|guard| guard.advance(Progress::Secured));
        let (id, counted) = (client.id, shared.clients.connect());
        let new_socket = NewSocket { stream, tls, address, counted, login_guard };
        let (held, request) = (shared.clients.memory.hold(connection.own_bytes()), None);
        shared.loops.adopt(MovedClient { new_socket, id, connection, held, request });
    }
    Ok(())
}
