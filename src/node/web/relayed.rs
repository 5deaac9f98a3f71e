//! The live page sends Redis commands over a WebSocket (`socket.rs`), which the node's event loops
//! do not speak. So another thread unwraps the frames, and relays the bytes through a pair of local
//! sockets. This file creates that pair, and registers its far end as a client.
//!
//! An event loop serves the far end as it serves any other client. So login, rights, limits, waits
//! and messages need no second implementation, and the loops pay nothing for a protocol that few
//! clients speak.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use crate::clients::counted::CountGuard;
use crate::clients::mailbox::{MovedClient, NewSocket};
use crate::clients::registry::ConnectedClient;
use crate::state::admission::admit;
use crate::state::shared::Shared;

/// The relay's end of the socket pair. Dropping it closes the client's connection.
pub struct RelayedClient {
    /// Takes requests and gives replies. It never blocks.
    pub stream: UnixStream,
    /// `None` if there are too many clients. Then `stream` has the refusal, and ends.
    client: Option<Arc<ConnectedClient>>,
    /// True if the client was logged in without a password.
    pub began_open: bool,
    /// True if the client has also got a client slot at once.
    pub began_with_slot: bool,
    /// Each end of the pair takes a descriptor, so each counts as a connection.
    _counted: CountGuard,
}

impl RelayedClient {
    /// Registers a client for the browser at the other end of `socket`.
    ///
    /// # Errors
    /// The system has no descriptors for the socket pair.
    pub fn begin(
        shared: &Shared,
        socket: &TcpStream,
        address: SocketAddr,
    ) -> io::Result<RelayedClient> {
        let (stream, mut far) = UnixStream::pair()?;
        stream.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        let _counted = shared.clients.connect();
        // A browser presents its certificate on behalf of any site, so a certificate is no login
        // here.
        let Some((client, connection)) = admit(shared, socket.as_fd(), &mut far, address, None)
        else {
            let (began_open, began_with_slot) = (false, false);
            return Ok(RelayedClient {
                stream,
                client: None,
                began_open,
                began_with_slot,
                _counted,
            });
        };
        let began_open = connection.profile().is_authenticated;
        let began_with_slot = connection.profile().has_slot;
        // A loop only reads, writes, peeks and shuts down, which every stream socket can do.
        let far = TcpStream::from(OwnedFd::from(far));
        let counted = shared.clients.connect();
        // An adopted client is never taken for a peer or a browser, whatever its first bytes are.
        // Until its login, the relay itself counts as an unauthenticated connection.
        let new_socket = NewSocket { stream: far, tls: None, address, counted, login_guard: None };
        let (held, request) = (shared.clients.memory.hold(connection.own_bytes()), None);
        shared.loops.adopt(MovedClient { new_socket, id: client.id, connection, held, request });
        Ok(RelayedClient { stream, client: Some(client), began_open, began_with_slot, _counted })
    }

    /// True if the client had a client slot when its connection last waited.
    pub fn has_slot(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.latest().1.has_slot)
    }
}
