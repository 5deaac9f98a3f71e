//! The socket operations that all handshakes between nodes share: connecting quickly after a
//! network failure, reading a handshake message within a deadline, and refusing a peer with a
//! reason. `nodesync_raft::wire::handshake` defines the messages.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use nodesync_base::types::NodeId;
use nodesync_client::tls::Wire;
use nodesync_raft::wire::handshake::{self, HandshakeError};

use crate::links::contacts::DetectorMessage;
use crate::state::shared::Shared;

/// The longest time for connecting, and for one message of a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to another node.
///
/// The system repeats a lost SYN only after a second (RFC 6298 §2.1), so short attempts find a
/// repaired network sooner. But no short attempt succeeds on a link with a long round trip, so one
/// long attempt runs beside them.
pub fn dial(shared: &Shared, address: &str) -> io::Result<TcpStream> {
    let (step, deadline) = (shared.config.election_timeout / 2, Instant::now() + HANDSHAKE_TIMEOUT);
    let mut long_attempts: Vec<TcpStream> = Vec::new();
    loop {
        let timed_out = match nodesync_client::dial(address, step) {
            Err(error) if error.kind() == ErrorKind::TimedOut => error,
            result => return result,
        };
        if let Some(stream) = take_connected(&mut long_attempts)? {
            return Ok(stream);
        }
        if Instant::now() >= deadline || shared.stop.is_set() {
            return Err(timed_out);
        }
        if long_attempts.is_empty() {
            long_attempts.extend(address.to_socket_addrs()?.flat_map(begin_connecting));
        }
    }
}

fn begin_connecting(address: SocketAddr) -> io::Result<TcpStream> {
    mio::net::TcpStream::connect(address).map(TcpStream::from)
}

/// Takes an attempt that has connected, and drops the failed attempts. Returns an error once the
/// last attempt has failed.
fn take_connected(attempts: &mut Vec<TcpStream>) -> io::Result<Option<TcpStream>> {
    let mut failure = None;
    for stream in std::mem::take(attempts) {
        if stream.peer_addr().is_ok() {
            stream.set_nonblocking(false)?;
            stream.set_nodelay(true)?;
            return Ok(Some(stream));
        }
        match stream.take_error()? {
            Some(error) => failure = Some(error),
            None => attempts.push(stream),
        }
    }
    failure.filter(|_| attempts.is_empty()).map_or(Ok(None), Err)
}

/// Random bytes for one handshake, so that a recorded handshake cannot be replayed.
pub fn nonce() -> io::Result<[u8; 16]> {
    let mut nonce = [0; 16];
    getrandom::fill(&mut nonce).map_err(io::Error::other)?;
    Ok(nonce)
}

/// Reads one message of a handshake. `timeout` is for the whole message.
pub fn read_message(wire: &mut Wire<'_, TcpStream>, timeout: Duration) -> io::Result<Vec<u8>> {
    let deadline = Instant::now() + timeout;
    let mut head = [0; handshake::HEAD_LEN];
    read_by(wire, &mut head, deadline)?;
    let invalid = |error| io::Error::new(ErrorKind::InvalidData, error);
    let len = handshake::message_len(&head).map_err(invalid)?;
    let mut message = head.to_vec();
    message.resize(len, 0);
    read_by(wire, &mut message[handshake::HEAD_LEN..], deadline)?;
    Ok(message)
}

/// Fills `bytes` before `deadline`. Each read only gets the remaining time, so a peer that sends
/// single bytes gains nothing.
fn read_by(
    wire: &mut Wire<'_, TcpStream>,
    mut bytes: &mut [u8],
    deadline: Instant,
) -> io::Result<()> {
    while !bytes.is_empty() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            // The same error as for a time-out of the socket.
            return Err(ErrorKind::WouldBlock.into());
        }
        wire.socket.set_read_timeout(Some(left))?;
        match wire.read(bytes) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(len) => bytes = &mut bytes[len..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Tells the peer why its handshake fails.
pub fn refuse<T>(wire: &mut Wire<'_, TcpStream>, error: HandshakeError) -> io::Result<T> {
    let _ = wire.write_all(&handshake::refusal(&error));
    Err(io::Error::new(ErrorKind::PermissionDenied, error))
}

/// Reports to the detector that a peer's port refuses connections.
pub fn gone(shared: &Shared, peer: NodeId) {
    shared.contacts.tell(DetectorMessage::Refused(peer));
}
