//! Both ends of the handshake with a node of another group. Threads of the pool do it, because it
//! waits; then the stream goes to the thread `groups`.

use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;

use nodesync_client::tls::{Tls, Wire};
use nodesync_raft::wire::handshake::{self, Dialer, HandshakeError, groups};

use super::dial::{HANDSHAKE_TIMEOUT, nonce, read_message, refuse};
use crate::config::PeerAddress;
use crate::state::groups_thread::{LinkNews, Linked};
use crate::state::shared::Shared;

/// Lets a thread of the pool connect to a node. The result comes as mail.
pub fn dial(shared: &Arc<Shared>, address: &str) {
    let (for_the_task, name) = (Arc::clone(shared), address.to_owned());
    let task = move || {
        let linked = connect(&for_the_task, &name);
        for_the_task.groups.link(LinkNews::Dialled(name, linked));
    };
    if let Err(error) = shared.pool.run(Box::new(task)) {
        shared.groups.link(LinkNews::Dialled(address.to_owned(), Err(error)));
    }
}

fn connect(shared: &Shared, address: &str) -> io::Result<Linked> {
    let refused = |error: HandshakeError| io::Error::new(ErrorKind::PermissionDenied, error);
    let peer: PeerAddress = address.parse().map_err(io::Error::other)?;
    let stream = Arc::new(super::dial::dial(shared, &peer.address())?);
    let _registered = shared.stop.register(&stream);
    stream.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    let mut tls = shared.call_by_tls(peer.bare_host())?;
    let (mut wire, own) = (Wire::new(&*stream, &mut tls), shared.handshake_identity());
    wire.shake()?;
    let hello = groups::hello(&own, nonce()?);
    wire.write_all(&hello)?;
    let welcome = read_message(&mut wire, HANDSHAKE_TIMEOUT)?;
    let proof = groups::proof(&own, &hello, &welcome).or_else(|error| refuse(&mut wire, error))?;
    wire.write_all(&proof)?;
    Dialer::finish(&read_message(&mut wire, HANDSHAKE_TIMEOUT)?).map_err(refused)?;
    Ok((stream.try_clone()?, tls))
}

/// Answers the hello of a node that wants to make calls.
///
/// # Errors
/// The errors of the socket, and the reason of a refusal.
pub fn accept(shared: &Shared, wire: &mut Wire<'_, TcpStream>, hello: &[u8]) -> io::Result<()> {
    let (own, nonce) = (shared.handshake_identity(), nonce()?);
    let welcome = groups::welcome(&own, hello, nonce).or_else(|error| refuse(wire, error))?;
    wire.write_all(&welcome)?;
    let proof = read_message(wire, HANDSHAKE_TIMEOUT)?;
    groups::check(&own, hello, nonce, &proof).or_else(|error| refuse(wire, error))?;
    wire.write_all(&handshake::accepted())
}

/// Gives the stream of a caller that was accepted to the thread `groups`.
///
/// # Errors
/// The system has no descriptor for it.
pub fn hand_over(shared: &Shared, stream: &TcpStream, tls: Option<Tls>) -> io::Result<()> {
    stream.try_clone().map(|stream| shared.groups.link(LinkNews::Accepted((stream, tls))))
}
