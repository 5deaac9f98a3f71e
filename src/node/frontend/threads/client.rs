//! The steps of serving a thread's client that both its own thread and the thread `reply` take:
//! writing its replies, letting it rest, and moving it to an event loop.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;

use nodesync_base::platform::sockets::send_without_waiting;
use nodesync_client::tls::Wire;
use nodesync_service::{Connection, LoopClient};

use crate::clients::eviction::ClientReservation;
use crate::clients::mailbox::{MovedClient, NewSocket, RequestInFlight};
use crate::frontend::socket_rules::leave;
use crate::state::reply_thread::{Relay, ThreadClient};
use crate::state::shared::Shared;

impl ThreadClient {
    /// Writes all replies. `WouldBlock` if the client takes none for the socket's write time-out.
    pub(super) fn flush(&mut self, shared: &Shared) -> io::Result<()> {
        let wire = &mut Wire::new(&*self.socket, &mut self.tls);
        write_output(shared, &mut self.connection, &mut self.charge, wire)
    }

    /// Writes all replies. `WouldBlock` if the socket does not take them at once.
    pub(super) fn flush_without_waiting(&mut self, shared: &Shared) -> io::Result<()> {
        let socket = NeverWaiting(&self.socket);
        let wire = &mut Wire::new(&socket, &mut self.tls);
        write_output(shared, &mut self.connection, &mut self.charge, wire)
    }

    /// Notes that the client has all its replies. Returns false if it needs an event loop.
    pub(super) fn rest(&mut self, shared: &Shared) -> bool {
        self.busy = None;
        self.client.rests.store(true, Ordering::Relaxed);
        if self.charge.rest(&mut self.connection) {
            shared.clients.evict_excess();
        }
        // Push messages may also wait because another client redirects its invalidations to this
        // client.
        !self.connection.listens() && !self.client.pushes.are_waiting()
    }

    /// Moves the client to an event loop, with its unparsed bytes and its unwritten replies.
    /// Returns the address for the answer to `request`, or `None` if the client had to be closed.
    pub(super) fn move_to_a_loop(
        self: Box<Self>,
        shared: &Shared,
        request: Option<RequestInFlight>,
    ) -> Option<Relay> {
        let ThreadClient { socket, tls, client, mut connection, charge, login_guard, .. } = *self;
        login_guard.iter().for_each(|guard| guard.set_awaits_bytes(false));
        // The loop makes its own memory reservation.
        let held = shared.clients.memory.hold(connection.own_bytes());
        drop(charge);
        let stream = socket.try_clone().and_then(|stream| {
            stream.set_nonblocking(true)?;
            Ok(stream)
        });
        let stream = match stream {
            Ok(stream) => stream,
            Err(error) => {
                shared.log_limiter.warn(&format!("Cannot serve {}: {error}", client.address.ip()));
                leave(shared, &client, &mut connection);
                return None;
            }
        };
        let (id, tag) = (client.id, connection.requester(LoopClient::default()).tag);
        let (address, counted) = (client.address, shared.clients.connect());
        let new_socket = NewSocket { stream, tls, address, counted, login_guard };
        let mailbox = shared.loops.adopt(MovedClient { new_socket, id, connection, held, request });
        Some(Relay { mailbox, id, tag })
    }
}

fn write_output(
    shared: &Shared,
    connection: &mut Connection,
    charge: &mut ClientReservation,
    wire: &mut impl Write,
) -> io::Result<()> {
    // Count the output as client memory first, because the write may wait for the client.
    if !connection.output().is_empty() && charge.update(connection, true) {
        shared.clients.evict_excess();
    }
    let output = connection.output();
    while !output.is_empty() {
        match output.write_to(wire) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            written => shared.clients.traffic.of_threads.add_output(written?),
        }
    }
    charge.note_written(connection);
    wire.flush()
}

/// A blocking socket, used without blocking. Its mode cannot change, because the client's thread
/// sleeps in a read of the same socket.
struct NeverWaiting<'a>(&'a TcpStream);

impl Write for &NeverWaiting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        send_without_waiting(self.0, bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Only the client's own thread reads. TLS needs no read to write a reply.
impl Read for &NeverWaiting<'_> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}
