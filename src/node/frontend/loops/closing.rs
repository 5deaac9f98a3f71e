//! How an event loop closes a connection: after its last reply, to free its memory or its slot
//! among `--maxclients`, or at a deadline. A *key* is a connection's index in the loop.
//!
//! Closing a socket with unread input resets the connection, and the client loses its last replies.
//! So where there is time, the loop *lingers*: it ends its own direction, and discards input for a
//! while.

use std::mem;
use std::net::Shutdown;

use mio::Registry;
use nodesync_client::tls::Wire;

use super::ServingLoop;
use crate::clients::lingering::{LingerState, Lingering};
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::{CloseRequest, TOO_MANY_CLIENTS};
use crate::frontend::loop_socket::{Awaits, LoopSocket, SocketStage};
use crate::frontend::socket_rules::{leave, speaks_first};

/// The most reads from an unauthenticated connection before it is closed.
const EVICTED_READS: usize = 16;

impl ServingLoop<'_> {
    /// Closes a silent unauthenticated connection, and sends it the reason.
    ///
    /// There is no time to linger, because its slot is needed. But its input is read: unread bytes
    /// would turn the close into a reset, which loses the reason.
    pub(super) fn evict(&mut self, registry: &Registry, eviction: &CloseRequest) {
        let key = eviction.key;
        let is_meant = |socket: &LoopSocket| {
            socket.login_guard.as_ref().is_some_and(|guard| guard.number == eviction.number)
        };
        let Some(socket) = self.sockets.get(key).filter(|socket| is_meant(socket)) else { return };
        // In a crowd, the connection's next message may be waiting for this loop.
        if matches!(socket.stage, SocketStage::New(_)) {
            self.identify(registry, key);
        }
        self.read(registry, key);
        self.run_filled();
        let Some(socket) = self.sockets.get_mut(key).filter(|it| is_meant(it)) else { return };
        if socket.login_guard.as_ref().is_some_and(|guard| guard.confirm_close()) {
            let mut lingering = Lingering::begin();
            let mut drop_more = || lingering.read_on(&mut socket.stream) == LingerState::Readable;
            let _ = (0..EVICTED_READS).all(|_| drop_more());
            self.dismiss(key, eviction.reason);
        }
    }

    /// Closes a connection. First sends `reason`, unless the other end may be expecting TLS.
    fn dismiss(&mut self, key: usize, reason: &[u8]) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let is_silent = matches!(socket.stage, SocketStage::New(_)) && socket.tls.is_none();
        if !is_silent || speaks_first(self.shared) {
            Wire::new(&socket.stream, &mut socket.tls).end_with(reason);
        }
        self.remove(key);
    }

    /// Discards the input of a client that is being closed: many clients read replies only after
    /// they have sent their whole request.
    pub(super) fn drop_input(&mut self, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        let lingers = client.lingering.read_on(&mut socket.stream);
        socket.is_readable = lingers == LingerState::Readable;
        if socket.is_readable {
            self.ready.push(key);
        }
    }

    /// If `is_over`, closes clients, because all clients together take too much memory.
    pub(super) fn evict_excess(&mut self, is_over: bool) {
        if is_over {
            self.shared.clients.evict_excess();
            // Close them at once, because other clients of this turn will take more memory.
            self.close_evicted(self.mailbox.with_mail(|mail| mem::take(&mut mail.evicted)));
        }
    }

    /// Closes the clients of this loop that were marked for closing, for example for their memory
    /// or by CLIENT KILL.
    pub(super) fn close_evicted(&mut self, evicted: Vec<(usize, u64)>) {
        for (key, id) in evicted {
            let Some(socket) = self.sockets.get_mut(key) else { continue };
            socket.unpark_if(id, &self.shared.clients);
            let SocketStage::Client(client) = &mut socket.stage else { continue };
            // If the client has left, its key may belong to another client.
            if client.client.id != id {
                continue;
            }
            if client.requests > 0 && matches!(client.awaits, Awaits::Answer | Awaits::Runs) {
                // A request is in flight, so the client is closed only when `complete` gets the
                // answer. But its memory counts as free already.
                client.connection.drop_input();
            } else {
                self.remove(key);
            }
        }
    }

    /// Closes a connection whose deadline has passed.
    pub(super) fn time_out(&mut self, key: usize) {
        match self.sockets.get_mut(key) {
            // The first byte has come while this loop was busy.
            Some(LoopSocket { stage: SocketStage::New(until), stream, .. })
                if stream.peek(&mut [0]).is_ok() =>
            {
                *until = None;
            }
            Some(LoopSocket { stage: SocketStage::New(_), .. }) => {
                self.dismiss(key, TOO_MANY_CLIENTS)
            }
            _ => self.remove(key),
        }
    }

    /// Begins a lingering close, so that the client can read its last replies. An unauthenticated
    /// connection stays registered, because its slot may be needed meanwhile.
    pub(super) fn linger(&mut self, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let mut before =
            mem::replace(&mut socket.stage, SocketStage::Lingering(Lingering::begin()));
        socket.login_guard.iter().for_each(|guard| guard.advance(Progress::Closing));
        Wire::new(&socket.stream, &mut socket.tls).end();
        let has_shut_down = socket.stream.shutdown(Shutdown::Write).is_ok();
        self.leave(key, &mut before);
        if !has_shut_down {
            return self.remove(key);
        }
        self.ready.push(key);
        self.watched.watch(key);
    }

    /// Removes the client of a connection from the registry.
    fn leave(&mut self, key: usize, stage: &mut SocketStage) {
        if let SocketStage::Client(client) = stage {
            if client.requests > 0 {
                self.shared.coalescer.lock().forget(self.client(key));
            }
            client.publish(self.turn.instant);
            leave(self.shared, &client.client, &mut client.connection);
        }
    }

    pub(super) fn remove(&mut self, key: usize) {
        if let Some(mut socket) = self.sockets.try_remove(key) {
            socket.unpark(&self.shared.clients);
            Wire::new(&socket.stream, &mut socket.tls).end();
            self.leave(key, &mut socket.stage);
            if socket.is_adopted {
                self.removed_adopted.push(socket.stream);
            }
        }
    }

    /// Closes the adopted sockets that this turn has removed.
    ///
    /// Closing a descriptor is not enough while another thread has a duplicate. The client would
    /// see no end, and the socket's events would reach the next connection with its key (epoll(7)).
    pub(super) fn close_adopted(&mut self, registry: &Registry) {
        for mut stream in self.removed_adopted.drain(..) {
            let _ = registry.deregister(&mut stream);
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Removes all clients, because the node has stopped.
    pub(super) fn end(&mut self) {
        for (key, mut socket) in mem::take(&mut self.sockets) {
            socket.unpark(&self.shared.clients);
            Wire::new(&socket.stream, &mut socket.tls).end();
            self.leave(key, &mut socket.stage);
        }
    }
}
