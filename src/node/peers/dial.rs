//! The bytes of a handshake with a peer, for the sender and the receiver.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nodesync_base::types::NodeId;
use nodesync_client::tls::Wire;
use nodesync_raft::wire::handshake::{self, HandshakeError};

use crate::links::contacts::Sign;
use crate::state::shared::Shared;

/// The longest time for one message of a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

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
    shared.contacts.tell(Sign::Refused(peer));
}
