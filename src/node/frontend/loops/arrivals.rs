//! How an event loop takes on a connection: a new one from the listener, or a client that moves
//! here from a thread.
//!
//! The first bytes tell a client from a peer or a browser. The loop keeps a client, and gives the
//! others to a blocking thread of the pool. Until a connection has authenticated, the loop reports
//! its progress, because silent connections may be closed. A *key* is a connection's index in the
//! loop.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Instant;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use nodesync_client::tls::Wire;

use super::ServingLoop;
use crate::clients::mailbox::{LoopMailbox, MovedClient, NewSocket, RequestInFlight};
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::{ConnectionHandle, UnauthenticatedGuard};
use crate::frontend::loop_socket::{LoopSocket, SocketClient, SocketStage};
use crate::frontend::socket_rules::{Caller, FIRST_BYTE_TIMEOUT, caller, leave};
use crate::state::admission::{
    admit, certified_names, guard_without_slot, is_crowded, may_stay_silent,
};

/// Records that this loop serves an unauthenticated connection under `key`.
fn place(
    login_guard: UnauthenticatedGuard,
    mailbox: &Arc<LoopMailbox>,
    key: usize,
) -> UnauthenticatedGuard {
    login_guard.set_handle(ConnectionHandle::Loop { mailbox: Arc::clone(mailbox) as _, key });
    login_guard
}

impl ServingLoop<'_> {
    /// Adds a new connection.
    pub(super) fn take(&mut self, registry: &Registry, new_socket: NewSocket) {
        let NewSocket { stream, tls, address, counted, login_guard } = new_socket;
        // Beyond `--maxclients` the slots are for peers, so a silent connection must not keep one.
        let is_crowded = is_crowded(self.shared);
        let until = is_crowded.then(|| Instant::now() + FIRST_BYTE_TIMEOUT);
        let mut stream = TcpStream::from_std(stream);
        let entry = self.sockets.vacant_entry();
        let (key, both) = (entry.key(), Interest::READABLE | Interest::WRITABLE);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return;
        }
        let socket = entry.insert(LoopSocket::new(stream, tls, address, counted, until));
        socket.login_guard = login_guard.map(|guard| place(guard, self.mailbox, key));
        if is_crowded {
            self.watched.watch(key);
        }
    }

    /// Adds a client that moves here from its own thread (`--io threads`), because it needs more
    /// than blocking I/O can do, such as push messages.
    pub(super) fn adopt(&mut self, registry: &Registry, moved: MovedClient) {
        let MovedClient { new_socket, id, connection, held, request } = moved;
        let client = self.shared.clients.get(id).expect("only its front end removes a client");
        let NewSocket { stream, tls, address, counted, login_guard } = new_socket;
        let mut stream = TcpStream::from_std(stream);
        let (key, both) = (self.sockets.vacant_key(), Interest::READABLE | Interest::WRITABLE);
        let mut client = SocketClient::new(&self.shared.clients, client, connection);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return leave(self.shared, &client.client, &mut client.connection);
        }
        drop(held);
        client.charge.update(&mut client.connection, false);
        client.client.set_place(self.mailbox, key);
        if let Some(RequestInFlight::Write(write)) = request {
            self.shared.coalescer.lock().adopt(self.client(key), write);
        }
        client.requests = usize::from(request.is_some());
        // A stop must wait for the replies that the client may still have.
        client.busy = Some(self.shared.clients.busy());
        let socket = self
            .sockets
            .vacant_entry()
            .insert(LoopSocket::new(stream, tls, address, counted, None));
        socket.login_guard = login_guard.map(|guard| place(guard, self.mailbox, key));
        socket.stage = SocketStage::Client(Box::new(client));
        socket.is_adopted = true;
        // Try a read: the system does not report bytes that TLS has decrypted already.
        socket.is_readable = true;
        if socket.has_left_while_blocked() {
            return self.remove(key);
        }
        self.resume(key);
    }

    /// Detects the kind of a connection by its first bytes. Keeps a client, and gives any other
    /// kind to a thread of the pool.
    pub(super) fn identify(&mut self, registry: &Registry, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let caller =
            match caller::<TcpStream>(self.shared, &socket.stream, &mut socket.tls, socket.address)
            {
                Ok(Some(caller)) => caller,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    socket.is_readable = false;
                    return self.follow_handshake(key);
                }
                Ok(None) => return self.linger(key),
                Err(_) => return self.remove(key),
            };
        if caller != Caller::Client {
            let socket = self.sockets.remove(key);
            let address = socket.address.ip();
            if let Err(error) = socket.hand_to_the_pool(self.shared, registry, caller) {
                self.shared.log_limiter.warn(&format!("Cannot serve {address}: {error}"));
            }
            return;
        }
        let names = certified_names(self.shared, socket.tls.as_ref());
        let mut wire = Wire::new(&socket.stream, &mut socket.tls);
        match admit(self.shared, socket.stream.as_fd(), &mut wire, socket.address, names) {
            Some((client, connection)) => {
                client.set_place(self.mailbox, key);
                let login_guard = socket.login_guard.take().or_else(|| {
                    let guard = guard_without_slot(self.shared, &connection, socket.address)?;
                    Some(place(guard, self.mailbox, key))
                });
                socket.login_guard =
                    login_guard.filter(|guard| !guard.follow_client(connection.profile()));
                let clients = &self.shared.clients;
                socket.stage =
                    SocketStage::Client(Box::new(SocketClient::new(clients, client, connection)));
                self.ready.push(key);
            }
            None => self.linger(key),
        }
    }

    /// Records the progress of a connection's TLS handshake, if it has begun one.
    fn follow_handshake(&mut self, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let Some(tls) = &socket.tls else { return };
        // The first byte has come, so its deadline is over.
        socket.stage = SocketStage::New(None);
        if may_stay_silent(self.shared, tls) {
            socket.login_guard = None;
            return;
        }
        // A handshake must end in time, also on a node without a password.
        let login_guard = socket.login_guard.get_or_insert_with(|| {
            place(self.shared.connections.await_login(socket.address.ip()), self.mailbox, key)
        });
        login_guard.advance(match (tls.has_hello(), tls.is_handshaking()) {
            (false, _) => Progress::HelloBegun,
            (true, true) => Progress::Handshaking,
            (true, false) => Progress::Secured,
        });
    }
}
