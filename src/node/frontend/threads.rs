//! `--io threads`: one blocking thread of the pool serves one client. It reads, runs the client's
//! commands, waits for the answer of the *core* (the node's Raft state machine), and writes the
//! replies. If the first bytes show a peer or a browser, the thread serves that instead.
//!
//! A blocking thread can wait for only one thing. So a client moves to an event loop when it needs
//! more:
//!
//! - It subscribes to channels. A thread that sleeps in `read` cannot write push messages.
//! - It has taken no byte of its replies for [`STUCK_AFTER`]. It may want to send a whole pipeline
//!   before it reads, and a thread that sleeps in `write` cannot read.
//! - It blocks on keys, perhaps for ever. A sleeping thread would not see that it has left.
//! - It *overlaps* its requests: it sends more while one is in flight. A thread cannot wait for an
//!   answer and for bytes at once.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_client::tls::{Tls, Wire};
use nodesync_service::{
    CancellableInbox, Connection, Inbox, LoopClient, Next, NodeState, ReplyTo, Request,
    RequestHandle, SharedInbox,
};
use rustix::event::{PollFd, PollFlags, Timespec};

use super::socket_rules::{
    Caller, FIRST_BYTE_TIMEOUT, STUCK_AFTER, caller, leave, shake_hands, speaks_first,
};
use super::view::{ClientView, TurnTime};
use crate::clients::eviction::ClientReservation;
use crate::clients::lingering::close_gently;
use crate::clients::mailbox::{MovedClient, NewSocket};
use crate::clients::registry::ConnectedClient;
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::{ConnectionHandle, TOO_MANY_CLIENTS, UnauthenticatedGuard};
use crate::peers::receiver;
use crate::state::admission::{
    admit, certified_names, guard_without_slot, is_crowded, may_stay_silent,
};
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;
use crate::web;

/// While a request is in flight, the thread checks the socket for further requests at this
/// interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The thread also checks the socket after a wait of at least this time. After a shorter wait, the
/// check is not worth the system call.
const LONG_WAIT: Duration = Duration::from_millis(1);

/// Serves a client or a peer until either side ends the connection.
pub fn serve(shared: &Shared, new_socket: NewSocket) {
    let NewSocket { stream, mut tls, address, counted: _counted, mut login_guard } = new_socket;
    let socket = Arc::new(stream);
    // Register the socket, so that a stop ends a read or a write of this thread.
    let _registered = shared.stop.register(&socket);
    let stream = &*socket;
    if is_crowded(shared) {
        let _ = stream.set_read_timeout(Some(FIRST_BYTE_TIMEOUT));
    }
    let handle = |tell| ConnectionHandle::Socket { stream: Arc::downgrade(&socket), tell };
    login_guard.iter().for_each(|guard| guard.set_handle(handle(speaks_first(shared))));
    let shaken = shake_hands(shared, &socket, &mut tls, address, &mut login_guard);
    login_guard.take_if(|_| tls.as_ref().is_some_and(|tls| may_stay_silent(shared, tls)));
    let Some(caller) = greet(shared, stream, &mut tls, address, shaken) else { return };
    match caller {
        Caller::Client => {}
        Caller::Peer => {
            let guard = login_guard.unwrap_or_else(|| shared.connections.await_login(address.ip()));
            guard.set_handle(handle(false));
            return receiver::serve(shared, (stream, tls), address, guard);
        }
        Caller::Web => {
            drop(login_guard);
            return web::serve(shared, &socket, tls, address);
        }
    }
    let names = certified_names(shared, tls.as_ref());
    let mut wire = Wire::new(&*socket, &mut tls);
    let Some((client, connection)) = admit(shared, stream.as_fd(), &mut wire, address, names)
    else {
        wire.end();
        let _ = close_gently(&socket);
        return;
    };
    login_guard = login_guard.or_else(|| guard_without_slot(shared, &connection, address));
    login_guard.take_if(|guard| guard.follow_client(connection.profile()));
    login_guard.iter().for_each(|guard| guard.set_handle(handle(wire.tls.is_none())));
    client.set_thread(Arc::downgrade(&socket));
    let charge = ClientReservation::new(&shared.clients, &client);
    let (client, waiter) = (&client, Arc::<Waiter>::default());
    let inbox = Arc::new(SharedInbox(Arc::clone(&waiter) as Arc<dyn Inbox>));
    let in_flight = None;
    let mut thread =
        ClientThread { shared, client, connection, charge, waiter, inbox, in_flight, login_guard };
    let ready = stream.set_read_timeout(None);
    let ready = ready.and_then(|()| stream.set_write_timeout(Some(STUCK_AFTER)));
    let ended = match ready.and_then(|()| thread.run(&mut wire)) {
        Ok(ThreadExit::Closed) => Ok(()),
        Ok(ThreadExit::NeedsLoop) => return thread.move_to_a_loop(&socket, tls),
        // Only a write can block here, because a read has no time limit.
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            return thread.move_to_a_loop(&socket, tls);
        }
        Err(error) => Err(error),
    };
    leave(shared, client, &mut thread.connection);
    let ClientThread { connection, charge, login_guard, .. } = thread;
    // The client may take a while to see the end. Free its memory before that.
    drop((connection, charge));
    login_guard.iter().for_each(|guard| guard.advance(Progress::Closing));
    wire.end();
    if let Err(error) = ended.and_then(|()| close_gently(&socket)) {
        log::debug!(target: "NodeSync", "Client {address}: {error}");
    }
    drop(login_guard);
}

/// Waits for the first bytes, and detects by them the kind of the connection. `None` if the
/// connection has ended. `shaken` is the result of [`shake_hands`].
fn greet(
    shared: &Shared,
    mut stream: &TcpStream,
    tls: &mut Option<Tls>,
    address: SocketAddr,
    shaken: io::Result<()>,
) -> Option<Caller> {
    match shaken.and_then(|()| caller::<TcpStream>(shared, stream, tls, address)) {
        Ok(Some(caller)) => return Some(caller),
        Ok(None) => {
            Wire::new(stream, tls).end();
            let _ = close_gently(stream);
        }
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            if tls.is_none() && speaks_first(shared) {
                let _ = stream.write(TOO_MANY_CLIENTS);
            }
        }
        Err(_) => {}
    }
    None
}

/// True if a read from the socket would not block.
fn is_readable(socket: &TcpStream) -> bool {
    let mut readable = [PollFd::new(socket, PollFlags::IN)];
    rustix::event::poll(&mut readable, Some(&Timespec::default())) == Ok(1)
}

/// Why a thread no longer serves a client.
enum ThreadExit {
    /// The connection is closed.
    Closed,
    /// The client subscribes to channels, blocks on keys or overlaps its requests.
    NeedsLoop,
}

/// A client with the thread that serves it.
struct ClientThread<'a> {
    shared: &'a Shared,
    client: &'a Arc<ConnectedClient>,
    connection: Connection,
    charge: ClientReservation,
    waiter: Arc<Waiter>,
    /// The waiter, wrapped so that the connection sees refused commands in its answers, as it does
    /// in an event loop.
    inbox: Arc<dyn Inbox>,
    /// The request that is in flight when the client moves to an event loop, and its deadline.
    in_flight: Option<(RequestHandle, Now)>,
    /// Set until the client has a client slot.
    login_guard: Option<UnauthenticatedGuard>,
}

impl ClientThread<'_> {
    fn run(&mut self, wire: &mut Wire<'_, TcpStream>) -> io::Result<ThreadExit> {
        loop {
            let Some(len_max) = self.await_turn() else { return Ok(ThreadExit::Closed) };
            let space = self.connection.space();
            let len_max = len_max.min(space.len());
            let len = match wire.read(&mut space[..len_max]) {
                Ok(0) if self.connection.end_input() => 0,
                Ok(0) => return Ok(ThreadExit::Closed),
                Ok(len) => len,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            self.filled(len);
            self.client.rests.store(false, Ordering::Relaxed);
            // A stop waits for busy clients until their replies are written.
            let busy = self.shared.clients.busy();
            let ended = self.execute(wire)?;
            // With a request in flight, leave the write to the event loop: a failure here would
            // abandon the request.
            if self.in_flight.is_none() {
                self.flush(wire)?;
            }
            drop(busy);
            if let Some(ended) = ended {
                return Ok(ended);
            }
            self.client.rests.store(true, Ordering::Relaxed);
            if self.charge.rest(&mut self.connection) {
                self.shared.clients.evict_excess();
            }
            // Push messages may also wait because another client redirects its invalidations to
            // this client.
            if self.connection.listens() || self.client.pushes.are_waiting() {
                return Ok(ThreadExit::NeedsLoop);
            }
        }
    }

    /// Waits until client memory allows a read. Returns the most bytes to read, or `None` if the
    /// client is evicted.
    fn await_turn(&mut self) -> Option<usize> {
        loop {
            match self.charge.read_len_max(&mut self.connection) {
                None if !self.client.is_evicted() => thread::park(),
                len_max => return len_max,
            }
        }
    }

    /// Moves the client to an event loop, with the bytes that it has sent and that are not parsed
    /// yet.
    fn move_to_a_loop(self, socket: &TcpStream, tls: Option<Tls>) {
        let ClientThread {
            shared,
            client,
            mut connection,
            charge,
            login_guard,
            waiter,
            in_flight,
            ..
        } = self;
        login_guard.iter().for_each(|guard| guard.set_awaits_bytes(false));
        // The loop makes its own memory reservation.
        let held = shared.clients.memory.hold(connection.own_bytes());
        drop(charge);
        let stream = socket.try_clone().and_then(|stream| {
            stream.set_nonblocking(true)?;
            Ok(stream)
        });
        let (tag, request) =
            (connection.requester(LoopClient::default()).tag, in_flight.map(|(handle, _)| handle));
        let mailbox = match stream {
            Ok(stream) => {
                let (address, counted) = (client.address, shared.clients.connect());
                let new_socket = NewSocket { stream, tls, address, counted, login_guard };
                let moved = MovedClient { new_socket, id: client.id, connection, held, request };
                Some(shared.loops.adopt(moved))
            }
            Err(error) => {
                shared.log_limiter.warn(&format!("Cannot serve {}: {error}", client.address.ip()));
                leave(shared, client, &mut connection);
                None
            }
        };
        if let Some((handle, deadline)) = in_flight {
            let answer = shared.core.await_answer(handle, &waiter, deadline);
            if let Some(mailbox) = mailbox {
                mailbox.post(|mail| mail.relayed.push((client.id, tag, answer)));
            }
        }
    }

    /// Executes all commands that have arrived. Returns `None` if the thread should read on.
    fn execute(&mut self, wire: &mut Wire<'_, TcpStream>) -> io::Result<Option<ThreadExit>> {
        let turn = TurnTime::begin(self.shared);
        let mut view = ClientView { shared: self.shared, client: self.client, turn };
        loop {
            let next = self.connection.next(&view);
            self.login_guard.take_if(|guard| guard.follow_client(self.connection.profile()));
            if self.connection.profile().cancels_on_close {
                self.client.watch_socket(wire.socket)?;
            }
            match next {
                Next::Read => {
                    self.connection.rest(&view);
                    return Ok(None);
                }
                Next::Close => return Ok(Some(ThreadExit::Closed)),
                Next::WaitWhileOpen(_) => return Ok(Some(ThreadExit::NeedsLoop)),
                // Other clients have threads of their own, so there is no need to yield. But a stop
                // must not wait for a client that never ends.
                Next::Yield if self.shared.stop.is_set() => return Ok(Some(ThreadExit::Closed)),
                Next::Yield => {}
                Next::Flush => self.flush(wire)?,
                Next::ReadFor(_) if !self.charge.may_read_ahead(&mut self.connection) => {}
                Next::ReadFor(time) => {
                    self.read_for(wire, time)?;
                    view.turn = TurnTime::begin(self.shared);
                }
                // `wait_for` is true if the node stops. A stop does not wait for a client with a
                // wrong password.
                Next::Delay(delay) if self.shared.stop.wait_for(delay) => {
                    return Ok(Some(ThreadExit::Closed));
                }
                Next::Delay(_) => {}
                // A stop does not wait for a pipeline with more requests either, because their
                // answers are no longer certain.
                Next::Ask(_) if self.shared.stop.is_set() => return Ok(Some(ThreadExit::Closed)),
                Next::Ask(request) => {
                    if !self.ask(&view, wire.socket, request) {
                        return Ok(Some(ThreadExit::NeedsLoop));
                    }
                    view.turn = TurnTime::begin(self.shared);
                }
                Next::Wait(_) if self.client.is_evicted() => return Ok(Some(ThreadExit::Closed)),
                Next::Wait(until) => {
                    if !self.sleep(&view, wire.socket, until) {
                        return Ok(Some(ThreadExit::NeedsLoop));
                    }
                    view.turn = TurnTime::begin(self.shared);
                }
            }
        }
    }

    /// Reads once, if bytes come within this time.
    fn read_for(&mut self, wire: &mut Wire<'_, TcpStream>, time: Duration) -> io::Result<()> {
        wire.socket.set_read_timeout(Some(time))?;
        match wire.read(self.connection.space()) {
            Ok(0) => _ = self.connection.end_input(),
            Ok(len) => self.filled(len),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        wire.socket.set_read_timeout(None)
    }

    fn filled(&mut self, len: usize) {
        self.connection.filled(len);
        self.client.add_received(len);
        self.shared.clients.traffic.of_threads.add_input(len);
    }

    /// True if the client may move to an event loop for further requests. A client with a read turn
    /// (the right to send a long request while memory is tight) stays: the move would end it early.
    fn may_overlap(&self) -> bool {
        self.connection.wants_input() && !self.charge.takes_turn()
    }

    /// Submits a request, and waits for its answer. Returns false if the client overlaps its
    /// requests, and so needs an event loop.
    fn ask(&mut self, view: &ClientView<'_>, socket: &TcpStream, request: Request) -> bool {
        let (shared, start) = (self.shared, view.now());
        let deadline = start + shared.config.request_timeout;
        let mut inbox = Arc::clone(&self.inbox);
        if self.connection.profile().cancels_on_close {
            inbox = Arc::new(CancellableInbox { inbox, token: Arc::clone(self.client) as _ });
        }
        let reply_to = ReplyTo { inbox, ..self.waiter.open(deadline) };
        let handle = shared.core.ask_one(request, reply_to);
        let may_overlap = self.may_overlap();
        let (mut now, mut overlaps) = (start, may_overlap && self.connection.has_later_requests());
        let mut answer = loop {
            if overlaps {
                self.in_flight = Some((handle, deadline));
                return false;
            }
            if !may_overlap || now + LOOK_INTERVAL >= deadline {
                break shared.core.await_answer(handle, &self.waiter, deadline);
            }
            let answer = self.waiter.wait_until(shared.clock.instant(now + LOOK_INTERVAL));
            now = view.now();
            overlaps = now >= start + LONG_WAIT && is_readable(socket);
            if let Some(answer) = answer {
                break answer;
            }
        };
        self.connection.complete(view, answer.for_one_client());
        !overlaps
    }

    /// Sleeps until the node wakes the client. Returns false if the client sends more requests
    /// meanwhile, and so needs an event loop.
    fn sleep(&mut self, view: &ClientView<'_>, socket: &TcpStream, until: Now) -> bool {
        self.shared.scripts.call();
        let (start, may_overlap) = (view.now(), self.may_overlap());
        if may_overlap && self.connection.has_later_requests() {
            return false;
        }
        self.client.publish(self.shared.clock.instant(start), self.connection.profile());
        let until = if may_overlap { until.min(start + LOOK_INTERVAL) } else { until };
        thread::park_timeout(until.since(start));
        !(may_overlap && view.now() >= start + LONG_WAIT && is_readable(socket))
    }

    fn flush(&mut self, wire: &mut Wire<'_, TcpStream>) -> io::Result<()> {
        // Count the output as client memory first, because the write may wait for the client.
        if !self.connection.output().is_empty() && self.charge.update(&mut self.connection, true) {
            self.shared.clients.evict_excess();
        }
        let output = self.connection.output();
        while !output.is_empty() {
            match output.write_to(wire) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                written => self.shared.clients.traffic.of_threads.add_output(written?),
            }
        }
        self.charge.note_written(&mut self.connection);
        wire.flush()
    }
}
