//! How an event loop takes on a connection: a new one from the listener, or a client that moves
//! here from a thread.
//!
//! The first bytes tell a client from a peer or a browser. The loop keeps a client, and gives the
//! others to a blocking thread of the pool. Until a connection has authenticated, it is registered
//! as unauthenticated, and may be closed to free its slot.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Instant;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use nodesync_client::tls::{Tls, Wire};

use super::ServingLoop;
use crate::clients::mailbox::{LoopMailbox, MovedClient, NewConnection};
use crate::clients::unauthenticated::{ConnectionHandle, UnauthenticatedGuard};
use crate::frontend::conn::{Conn, ConnClient, SocketStage};
use crate::frontend::connection::{Caller, FIRST_BYTE_TIMEOUT, caller, leave};
use crate::state::admission::{
    admit, certified_names, is_certified, is_crowded, starts_unauthenticated,
};
use crate::state::shared::Shared;

/// Registers a connection of a loop as unauthenticated.
fn login_guard(
    shared: &Shared,
    mailbox: &Arc<LoopMailbox>,
    key: usize,
    address: IpAddr,
) -> UnauthenticatedGuard {
    let place = ConnectionHandle::Loop { mailbox: Arc::clone(mailbox), key };
    shared.connections.await_login(Instant::now(), address, place)
}

impl ServingLoop<'_> {
    /// Adds a new connection.
    pub(super) fn take(&mut self, registry: &Registry, connection: NewConnection) {
        let NewConnection { stream, tls, address, counted } = connection;
        let is_crowded = is_crowded(self.shared);
        let until = is_crowded.then(|| Instant::now() + FIRST_BYTE_TIMEOUT);
        let mut stream = TcpStream::from_std(stream);
        let entry = self.conns.vacant_entry();
        let (key, both) = (entry.key(), Interest::READABLE | Interest::WRITABLE);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return;
        }
        let conn = entry.insert(Conn::new(stream, tls, address, counted, until));
        if starts_unauthenticated(self.shared) {
            conn.login_guard = Some(login_guard(self.shared, self.mailbox, key, address.ip()));
        }
        if is_crowded {
            self.watched.watch(key);
        }
    }

    /// Adds a client that moves here from its own thread.
    pub(super) fn adopt(&mut self, registry: &Registry, moved: MovedClient) {
        let MovedClient { connection, id, driver, held, is_unauthenticated, request } = moved;
        let client = self.shared.clients.get(id).expect("only its front end removes a client");
        let NewConnection { stream, tls, address, counted } = connection;
        let mut stream = TcpStream::from_std(stream);
        let (key, both) = (self.conns.vacant_key(), Interest::READABLE | Interest::WRITABLE);
        let mut client = ConnClient::new(&self.shared.clients, client, driver);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return leave(self.shared, &client.client, &mut client.driver);
        }
        drop(held);
        client.charge.update(&mut client.driver, false);
        client.client.set_place(self.mailbox, key);
        if let Some(request) = request {
            self.shared.coalescer.lock().adopt(self.client(key), request);
            client.requests = 1;
        }
        // A stop must wait for the replies that the client may still have.
        client.busy = Some(self.shared.clients.busy());
        let conn = self.conns.vacant_entry().insert(Conn::new(stream, tls, address, counted, None));
        if is_unauthenticated {
            // The time limit for AUTH still counts from the client's arrival.
            let place = ConnectionHandle::Loop { mailbox: Arc::clone(self.mailbox), key };
            let login_guard =
                self.shared.connections.await_login(client.client.since, address.ip(), place);
            login_guard.set_is_client(true);
            conn.login_guard = Some(login_guard);
        }
        conn.stage = SocketStage::Client(Box::new(client));
        // Try a read: the system does not report bytes that TLS has decrypted already.
        conn.is_readable = true;
        if conn.has_left_while_blocked() {
            return self.remove(key);
        }
        self.resume(key);
    }

    /// Detects the kind of a connection by its first bytes. Keeps a client, and gives any other
    /// kind to a thread of the pool.
    pub(super) fn identify(&mut self, registry: &Registry, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let caller =
            match caller::<TcpStream>(self.shared, &conn.stream, &mut conn.tls, conn.address) {
                Ok(Some(caller)) => caller,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    conn.is_readable = false;
                    // A handshake must end in time, also on a node without a password.
                    match conn.tls.as_ref().map(Tls::is_handshaking) {
                        Some(true) if conn.login_guard.is_none() => {
                            let ip = conn.address.ip();
                            conn.login_guard =
                                Some(login_guard(self.shared, self.mailbox, key, ip));
                        }
                        Some(false)
                            if !starts_unauthenticated(self.shared)
                                || is_certified(self.shared, conn.tls.as_ref()) =>
                        {
                            conn.login_guard = None
                        }
                        _ => {}
                    }
                    return;
                }
                Ok(None) => return self.linger(key),
                Err(_) => return self.remove(key),
            };
        if caller != Caller::Client {
            let conn = self.conns.remove(key);
            let address = conn.address.ip();
            if let Err(error) = conn.hand_to_the_pool(self.shared, registry, caller) {
                self.shared.log_limiter.warn(&format!("Cannot serve {address}: {error}"));
            }
            return;
        }
        let names = certified_names(self.shared, conn.tls.as_ref());
        let mut wire = Wire::new(&conn.stream, &mut conn.tls);
        match admit(self.shared, conn.stream.as_fd(), &mut wire, conn.address, names) {
            Some((client, driver)) => {
                client.set_place(self.mailbox, key);
                match &conn.login_guard {
                    Some(login_guard) if !driver.profile().is_authenticated => {
                        login_guard.set_is_client(true)
                    }
                    _ => conn.login_guard = None,
                }
                let clients = &self.shared.clients;
                conn.stage =
                    SocketStage::Client(Box::new(ConnClient::new(clients, client, driver)));
                self.ready.push(key);
            }
            None => self.linger(key),
        }
    }
}
