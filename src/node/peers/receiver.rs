//! Each Raft peer sends its messages over its own one-way TCP stream. `reader-p` is the pool thread
//! that serves the stream from peer p. It does the handshake, then decodes frames, and gives the
//! replica all messages of one read at once. It never writes after the handshake.
//!
//! A stream also carries snapshot chunks, which go to a file, and pub/sub messages, hints for
//! eviction and repair messages. A node of another Raft group, or one that joins, is handed on
//! after its handshake (`group_handshake.rs`).
//!
//! When the stream ends, the thread connects to the peer's port at once. If that is refused, the
//! peer's process is gone, and the election need not wait for the failure detector's time-out.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use nodesync_base::codec::fallible::NO_MEMORY;
use nodesync_base::platform::own_process::set_thread_name;
use nodesync_base::types::NodeId;
use nodesync_client::dial;
use nodesync_client::tls::{Tls, TlsRequirement, Wire};
use nodesync_raft::replica::{Envelope, Input};
use nodesync_raft::wal::is_full;
use nodesync_raft::wire::handshake::groups::{self, Purpose};
use nodesync_raft::wire::handshake::{self, Acceptor, HandshakeError, Secret};
use nodesync_raft::wire::{Frame, FrameError, FrameReader};

use super::dial::{HANDSHAKE_TIMEOUT, gone, nonce, read_message, refuse};
use super::group_handshake;
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::UnauthenticatedGuard;
use crate::config::{Http, NO_PEERS, PeerAddress};
use crate::links::link::LinkNote;
use crate::process::files::IncomingSnapshot;
use crate::state::admission::audit_handshake;
use crate::state::groups_thread::Linked;
use crate::state::pubsub;
use crate::state::queues::SnapshotWork;
use crate::state::shared::Shared;

/// A stream ends after this silence, because its peer has vanished or uses a newer stream. The time
/// is much longer than any pause in which a peer prepares a long message.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Within this time, a new member is among the node's known peers.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(1);

/// After the end of a stream, the time that a connection to the peer's port may take.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// The rest of a stream whose node has passed the handshake to ask for figures of the live page.
pub struct HttpFollows(pub Option<Tls>);

/// Serves a peer's stream until it ends, or until HTTP follows.
///
/// The connection counts as unauthenticated until its handshake is over.
#[must_use]
pub fn serve(
    shared: &Shared,
    (stream, mut tls): (&TcpStream, Option<Tls>),
    address: SocketAddr,
    login_guard: UnauthenticatedGuard,
) -> Option<HttpFollows> {
    let (wire, mut claimed) = (&mut Wire::new(stream, &mut tls), None);
    let (peer, secret) = match accept(shared, wire, &login_guard, &mut claimed) {
        Ok((AcceptedNode::Member(peer), secret)) => (peer, secret),
        Ok((AcceptedNode::Caller(Purpose::Commands), _))
            if shared.config.http != Http::Off && group_handshake::is_http_next(wire) =>
        {
            return Some(HttpFollows(tls));
        }
        Ok((AcceptedNode::Caller(purpose), secret)) => {
            let linked = stream.try_clone().map(|stream| Linked { stream, tls, secret });
            // Without a descriptor the stream closes, and its caller asks another member.
            let _ = linked
                .and_then(|linked| group_handshake::hand_over(shared, purpose, linked, address));
            return None;
        }
        Err(error) => {
            log_refusal(shared, address, claimed, &error);
            return None;
        }
    };
    drop(login_guard);
    // The peer is alive. So this node's own link to it need not wait for its back-off, and is
    // replaced if it is old.
    shared.contacts.dialled(shared.clock.now(), peer);
    if let Some(link) = shared.core.link(peer) {
        link.note(LinkNote::Reconnect);
    }
    let _name = ThreadName::set(&format!("reader-{peer}"));
    if let Err(error) = read_frames(shared, wire, peer, &secret)
        && !shared.stop.is_set()
    {
        shared.log_limiter.warn(&format!("Link from {peer} closed: {error}"));
    }
    probe(shared, peer);
    None
}

/// Renames the pool's thread while it reads from a peer, so that `ps -T` shows the thread map.
struct ThreadName;

impl ThreadName {
    fn set(name: &str) -> ThreadName {
        set_thread_name(name);
        ThreadName
    }
}

impl Drop for ThreadName {
    fn drop(&mut self) {
        set_thread_name(std::thread::current().name().unwrap_or("client"));
    }
}

/// Logs why a connection is refused, and the id that it claims. The line omits the port, because a
/// member with a wrong setting connects again and again, each time from another port.
fn log_refusal(shared: &Shared, address: SocketAddr, node: Option<NodeId>, error: &io::Error) {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<HandshakeError>());
    // The other causes concern versions and directories, and are no failed logins.
    if matches!(
        cause,
        Some(
            HandshakeError::Refused(_)
                | HandshakeError::Unsuitable(_)
                | HandshakeError::OtherSecret
        )
    ) {
        audit_handshake(shared, "peer", address, error);
    }
    let address = address.ip();
    let end = match node {
        Some(node) => format!("Node {node} at {address}"),
        None => format!("A connection of a peer from {address}"),
    };
    let reason = match error.kind() {
        ErrorKind::WouldBlock => "it fell silent".to_owned(),
        ErrorKind::UnexpectedEof => "it has closed within the handshake".to_owned(),
        _ => error.to_string(),
    };
    let line = format!("{end} was turned away: {reason}");
    // A node listens before it serves, so after a slow start it finds connections whose callers
    // have given up. A caller that closes before it has read the answer resets the connection.
    let kinds = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    if kinds.contains(&error.kind()) {
        shared.log_limiter.warn_routine(&line);
    } else {
        shared.log_limiter.warn(&line);
    }
}

/// The other end of a handshake that has succeeded.
enum AcceptedNode {
    /// A member of this node's group.
    Member(NodeId),
    /// A node of another group, or a node that joins.
    Caller(Purpose),
}

/// Does the handshake, and returns the other end with the secret that it has proved. Stores in
/// `node` the id that a member claims.
fn accept(
    shared: &Shared,
    wire: &mut Wire<'_, TcpStream>,
    login_guard: &UnauthenticatedGuard,
    node: &mut Option<NodeId>,
) -> io::Result<(AcceptedNode, Secret)> {
    wire.socket.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
    let hello = read_message(wire, HANDSHAKE_TIMEOUT)?;
    login_guard.advance(Progress::Handshaking);
    *node = handshake::claimed_node(&hello);
    if node.is_some_and(|node| shared.links.is_cut(node)) {
        return Err(io::Error::other("the link is cut (DEBUG LINK)"));
    }
    if shared.config.stays_single() {
        return refuse(wire, HandshakeError::Unsuitable(NO_PEERS.into()));
    }
    if let Some(objection) = objection_to_tls(shared.config.tls.peers, wire) {
        return refuse(wire, HandshakeError::Unsuitable(objection.into()));
    }
    if let Some(purpose) = groups::purpose(&hello) {
        return Ok((AcceptedNode::Caller(purpose), group_handshake::accept(shared, wire, &hello)?));
    }
    let accepted = Acceptor::hello(shared.handshake_identity(), nonce()?, &hello);
    let (acceptor, welcome) = accepted.or_else(|error| refuse(wire, error))?;
    wire.write_all(&welcome)?;
    let proof = read_message(wire, HANDSHAKE_TIMEOUT)?;
    let secret = acceptor.proof(&proof).or_else(|error| refuse(wire, error))?;
    if let Some(objection) = shared.core.meet(acceptor.peer(), acceptor.greeting()) {
        return refuse(wire, objection.into());
    }
    wire.write_all(&handshake::accepted())?;
    // Trust the address only now, after the peer has proved that it knows the secret.
    if let Ok(address) = acceptor.address().parse::<PeerAddress>() {
        shared.contacts.addresses.lock().own.insert(acceptor.peer(), address.address());
        shared.addresses.note_reached_at(address);
    }
    shared.contacts.advertises(acceptor.peer(), acceptor.advertised().parse().ok());
    wire.socket.set_read_timeout(Some(SILENCE_MAX))?;
    Ok((AcceptedNode::Member(acceptor.peer()), secret))
}

/// The reason to refuse a peer because it uses TLS, or does not.
fn objection_to_tls(
    requirement: TlsRequirement,
    wire: &Wire<'_, TcpStream>,
) -> Option<&'static str> {
    match &wire.tls {
        None if requirement == TlsRequirement::Yes => {
            Some("peers must use TLS here: see --tls-peers")
        }
        Some(tls) if !tls.has_certificate() => Some("a peer must show a certificate by TLS"),
        _ => None,
    }
}

/// Reads until the stream ends. A frame that cannot be decoded closes the stream, because the
/// beginning of the next frame is unknown.
fn read_frames(
    shared: &Shared,
    wire: &mut Wire<'_, TcpStream>,
    peer: NodeId,
    secret: &Secret,
) -> io::Result<()> {
    let mut frames =
        FrameReader::new(shared.frame_bytes_max(), &[]).within(shared.store.working_memory());
    let mut incoming: Option<IncomingSnapshot> = None;
    let mut inputs = Vec::new();
    let mut stepped_at = shared.clock.now();
    let accepted_at = stepped_at;
    loop {
        let len = match wire.read(frames.space()) {
            Ok(0) => return Ok(()),
            Ok(len) => len,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            // The detector logs silence.
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        if shared.links.is_cut(peer) {
            return Ok(());
        }
        shared.credentials.peer_secrets().check(secret)?;
        frames.filled(len);
        // Any byte proves that the peer is alive, even in the middle of a long frame.
        let now = shared.clock.now();
        shared.contacts.heard(now, peer);
        // The peer has left the cluster, and learns of that when it connects again.
        if now.since(accepted_at) > ROSTER_TIMEOUT && !shared.contacts.knows(peer) {
            return Err(io::Error::other("it is no member any more"));
        }
        while let Some(frame) = frames.next().map_err(frame_failure)? {
            match frame {
                Frame::Message(term, message) => {
                    let envelope = Envelope { from: peer, to: shared.id, term, message };
                    inputs.push(Input::Message(envelope));
                }
                Frame::Relayed(relayed) => pubsub::relayed(shared, peer, &relayed),
                Frame::AccessHints(batch) => {
                    shared.store.access_tracker().receive_hints(&batch, shared.core.time())
                }
                Frame::Repair(message) => shared.repair.receive(peer, message),
                Frame::Chunk(chunk) => {
                    let taken = IncomingSnapshot::take(
                        &mut incoming,
                        shared.files.snapshots(),
                        peer,
                        &chunk,
                    );
                    // A snapshot can be sent again. So a failed write, for example on a full disk,
                    // ends this attempt and not the link.
                    let complete = taken.unwrap_or_else(|error| {
                        shared
                            .log_limiter
                            .warn(&format!("Cannot store a snapshot's chunk: {error}"));
                        if is_full(&error) && !shared.files.reclaim_space() {
                            inputs.push(Input::NoSpaceForSnapshot(chunk.total));
                        }
                        incoming = None;
                        None
                    });
                    if let Some(part) = complete {
                        let work = SnapshotWork::Arrived { from: peer, meta: chunk.meta, part };
                        shared.files.submit(work);
                    }
                }
            }
        }
        if inputs.is_empty() && now.since(stepped_at) > shared.config.heartbeat_interval {
            inputs.push(Input::Heard(peer));
        }
        // Step the core (the replica behind its lock) once for all messages of a read.
        if !inputs.is_empty() {
            stepped_at = now;
            shared.core.step(inputs.drain(..));
        }
    }
}

fn frame_failure(error: FrameError) -> io::Error {
    match error {
        FrameError::Malformed(NO_MEMORY) => {
            io::Error::new(ErrorKind::OutOfMemory, "this node has no memory for a long message")
        }
        _ => io::Error::new(ErrorKind::InvalidData, error),
    }
}

/// Checks whether the peer's process has ended. Only a refused connection proves that. A time-out
/// or another error may come from the network.
fn probe(shared: &Shared, peer: NodeId) {
    if shared.stop.is_set() {
        return;
    }
    let Some(peer) = shared.address_of(peer) else { return };
    match dial(&peer.address(), PROBE_TIMEOUT) {
        Ok(stream) => drop(stream),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => gone(shared, peer.id),
        Err(_) => {}
    }
}
