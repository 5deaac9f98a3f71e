//! `--io threads`: one blocking thread of the pool serves one client. It reads, runs the client's
//! commands, waits for the answer of the *core* (the node's Raft state machine), and writes the
//! replies. If the first bytes show a peer or a browser, the thread serves that instead.
//!
//! The thread does not wait for the commit of a write. The writes of all clients share their log
//! entries, and one further thread writes their replies (`threads/replies.rs`).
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
//! - The reply to its write is long, or the socket does not take it at once.

mod client;
pub mod replies;

use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_client::tls::{Tls, Wire};
use nodesync_service::{
    CancellableInbox, Inbox, Next, ReplyTo, Request, RequestHandle, SharedInbox,
};
use rustix::event::{PollFd, PollFlags, Timespec};

use self::replies::Registration;
use super::socket_rules::{
    Caller, FIRST_BYTE_TIMEOUT, STUCK_AFTER, caller, leave, serve_node, shake_hands, speaks_first,
};
use super::view::{ClientView, TurnTime};
use crate::clients::eviction::ClientReservation;
use crate::clients::lingering::close_gently;
use crate::clients::mailbox::NewSocket;
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::{ConnectionHandle, TOO_MANY_CLIENTS};
use crate::state::admission::{
    admit, certified_names, guard_without_slot, is_crowded, may_stay_silent,
};
use crate::state::reply_thread::ThreadClient;
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;
use crate::web;

/// While a request is in flight, the thread checks the socket for further requests at this
/// interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The thread also checks the socket after a wait of at least this time. After a shorter wait, the
/// check is not worth the system call.
const LONG_WAIT: Duration = Duration::from_millis(1);

/// The longest sleep on a socket while the thread `reply` has the client. If that thread moves the
/// client to an event loop, the client's own thread ends after this time at the latest.
pub(super) const HANDED_OVER_SLEEP_MAX: Duration = Duration::from_secs(1);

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
        Caller::Peer => return serve_node(shared, &socket, tls, address, login_guard),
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
    let socket = Arc::clone(&socket);
    let served = ThreadClient { socket, tls, client, connection, charge, login_guard, busy: None };
    ClientThread::new(shared, stream).run(Box::new(served));
}

/// Ends a client that has left, has asked for the end, or whose socket has failed.
fn close(shared: &Shared, mut served: Box<ThreadClient>, ended: io::Result<()>) {
    leave(shared, &served.client, &mut served.connection);
    let ThreadClient { socket, mut tls, client, connection, charge, login_guard, busy } = *served;
    // The client may take a while to see the end. Free its memory before that.
    drop((connection, charge, busy));
    login_guard.iter().for_each(|guard| guard.advance(Progress::Closing));
    Wire::new(&*socket, &mut tls).end();
    if let Err(error) = ended.and_then(|()| close_gently(&socket)) {
        log::debug!(target: "NodeSync", "Client {}: {error}", client.address);
    }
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

/// Why a thread stops to serve its client.
enum ThreadExit {
    /// The connection is closed.
    Closed,
    /// The client subscribes to channels, blocks on keys or overlaps its requests.
    NeedsLoop,
    /// The client needs an event loop while this request is in flight, with this deadline.
    Overlaps(RequestHandle, Now),
    /// The client waits only for this write, whose reply the thread `reply` can write.
    AwaitsWrite(Request),
}

/// The state of the thread that serves a client.
struct ClientThread<'a> {
    shared: &'a Shared,
    socket: &'a TcpStream,
    waiter: Arc<Waiter>,
    /// The waiter, wrapped so that the connection sees refused commands in its answers, as it does
    /// in an event loop.
    inbox: Arc<dyn Inbox>,
    /// Set from the client's first write on.
    registration: Option<Registration<'a>>,
    /// The socket's present time-out for reads.
    read_timeout: Option<Duration>,
    /// False if the latest read has taken all bytes that had arrived, also those within TLS.
    may_have_more: bool,
}

impl<'a> ClientThread<'a> {
    fn new(shared: &'a Shared, socket: &'a TcpStream) -> ClientThread<'a> {
        let waiter = Arc::<Waiter>::default();
        let inbox = Arc::new(SharedInbox(Arc::clone(&waiter) as Arc<dyn Inbox>));
        let (registration, read_timeout, may_have_more) = (None, None, false);
        ClientThread { shared, socket, waiter, inbox, registration, read_timeout, may_have_more }
    }

    /// Serves the client until it ends or moves to an event loop.
    fn run(mut self, mut served: Box<ThreadClient>) {
        let (shared, socket) = (self.shared, self.socket);
        let ready = socket.set_read_timeout(None);
        if let Err(error) = ready.and_then(|()| socket.set_write_timeout(Some(STUCK_AFTER))) {
            return close(shared, served, Err(error));
        }
        loop {
            match self.serve_requests(&mut served) {
                Ok(ThreadExit::AwaitsWrite(write)) => {
                    let registration =
                        self.registration.get_or_insert_with(|| Registration::new(shared));
                    registration.submit(served, write);
                    let Some(answered) = registration.take_back(socket) else { return };
                    served = answered;
                }
                Ok(ThreadExit::Closed) => return close(shared, served, Ok(())),
                Ok(ThreadExit::NeedsLoop) => return drop(served.move_to_a_loop(shared, None)),
                Ok(ThreadExit::Overlaps(handle, deadline)) => {
                    let relay = served.move_to_a_loop(shared, Some(handle.into()));
                    let answer = shared.core.await_answer(handle, &self.waiter, deadline);
                    if let Some(relay) = relay {
                        relay.deliver(answer);
                    }
                    return;
                }
                // A write has timed out: the client takes none of its replies.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return drop(served.move_to_a_loop(shared, None));
                }
                Err(error) => return close(shared, served, Err(error)),
            }
        }
    }

    fn serve_requests(&mut self, served: &mut ThreadClient) -> io::Result<ThreadExit> {
        loop {
            let Some(len_max) = await_turn(served) else { return Ok(ThreadExit::Closed) };
            match self.read(served, len_max) {
                Ok(0) if !served.connection.end_input() => return Ok(ThreadExit::Closed),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // The client has been idle since a write. It must not wake this thread again.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.set_read_timeout(None)?;
                    continue;
                }
                Err(error) => return Err(error),
            }
            served.client.rests.store(false, Ordering::Relaxed);
            served.busy = Some(self.shared.clients.busy());
            let exit = self.execute(served)?;
            // With a request in flight, leave the output to the next owner of the client: a failed
            // write would abandon the request here.
            if !matches!(exit, Some(ThreadExit::Overlaps(..) | ThreadExit::AwaitsWrite(_))) {
                served.flush(self.shared)?;
            }
            match exit {
                Some(exit) => return Ok(exit),
                None if served.rest(self.shared) => {}
                None => return Ok(ThreadExit::NeedsLoop),
            }
        }
    }

    /// Executes all commands that have arrived. Returns `None` if the thread should read on.
    fn execute(&mut self, served: &mut ThreadClient) -> io::Result<Option<ThreadExit>> {
        let shared = self.shared;
        let mut turn = TurnTime::begin(shared);
        loop {
            let ThreadClient { client, connection, charge, login_guard, .. } = served;
            let view = ClientView { shared, client, turn };
            let next = connection.next(&view);
            login_guard.take_if(|guard| guard.follow_client(connection.profile()));
            if connection.profile().cancels_on_close {
                client.watch_socket(self.socket)?;
            }
            match next {
                Next::Read => {
                    connection.rest(&view);
                    return Ok(None);
                }
                Next::Close => return Ok(Some(ThreadExit::Closed)),
                Next::WaitWhileOpen(_) => return Ok(Some(ThreadExit::NeedsLoop)),
                // Other clients have threads of their own, so there is no need to yield. But a stop
                // must not wait for a client that never ends.
                Next::Yield if shared.stop.is_set() => return Ok(Some(ThreadExit::Closed)),
                Next::Yield => {}
                Next::Flush => served.flush(shared)?,
                Next::ReadFor(_) if !charge.may_read_ahead(connection) => {}
                Next::ReadFor(time) => {
                    self.read_for(served, time)?;
                    turn = TurnTime::begin(shared);
                }
                // `wait_for` is true if the node stops. A stop does not wait for a client with a
                // wrong password.
                Next::Delay(delay) if shared.stop.wait_for(delay) => {
                    return Ok(Some(ThreadExit::Closed));
                }
                Next::Delay(_) => {}
                // A stop does not wait for a pipeline with more requests either, because their
                // answers are no longer certain.
                Next::Ask(_) if shared.stop.is_set() => return Ok(Some(ThreadExit::Closed)),
                Next::Ask(request) if self.may_hand_over(served) => {
                    self.set_read_timeout(Some(HANDED_OVER_SLEEP_MAX))?;
                    return Ok(Some(ThreadExit::AwaitsWrite(request)));
                }
                Next::Ask(request) => {
                    if let Some(exit) = self.ask(served, turn, request) {
                        return Ok(Some(exit));
                    }
                    turn = TurnTime::begin(shared);
                }
                Next::Wait(_) if served.client.is_evicted() => return Ok(Some(ThreadExit::Closed)),
                Next::Wait(until) => {
                    if !self.sleep(served, until) {
                        return Ok(Some(ThreadExit::NeedsLoop));
                    }
                    turn = TurnTime::begin(shared);
                }
            }
        }
    }

    /// Reads at most `len_max` bytes into the connection, and returns their number.
    fn read(&mut self, served: &mut ThreadClient, len_max: usize) -> io::Result<usize> {
        let space = served.connection.space();
        let len_max = len_max.min(space.len());
        let mut wire = Wire::new(self.socket, &mut served.tls);
        let (len, may_have_more) = wire.read_arrived(&mut space[..len_max])?;
        self.may_have_more = may_have_more;
        served.connection.filled(len);
        served.client.add_received(len);
        self.shared.clients.traffic.of_threads.add_input(len);
        Ok(len)
    }

    /// Reads once, if bytes come within this time.
    fn read_for(&mut self, served: &mut ThreadClient, time: Duration) -> io::Result<()> {
        self.set_read_timeout(Some(time))?;
        match self.read(served, usize::MAX) {
            Ok(0) => _ = served.connection.end_input(),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        self.set_read_timeout(None)
    }

    /// Sets the socket's time-out for reads. A client that writes on pays no system call for it.
    fn set_read_timeout(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        if self.read_timeout != timeout {
            self.socket.set_read_timeout(timeout)?;
            self.read_timeout = timeout;
        }
        Ok(())
    }

    /// True if the thread `reply` can finish the client's latest request. A write that its client
    /// can cancel needs a log entry of its own.
    fn may_hand_over(&self, served: &ThreadClient) -> bool {
        let ThreadClient { connection, login_guard, .. } = served;
        connection.only_awaits_write()
            && !self.may_have_more
            && may_overlap(served)
            && login_guard.is_none()
            && !connection.profile().cancels_on_close
    }

    /// Submits a request, and waits for its answer. Returns an exit if the client overlaps its
    /// requests, and so needs an event loop.
    fn ask(
        &mut self,
        served: &mut ThreadClient,
        turn: TurnTime,
        request: Request,
    ) -> Option<ThreadExit> {
        let (shared, start) = (self.shared, self.shared.clock.now());
        let deadline = start + shared.config.request_timeout;
        let mut inbox = Arc::clone(&self.inbox);
        if served.connection.profile().cancels_on_close {
            inbox = Arc::new(CancellableInbox { inbox, token: Arc::clone(&served.client) as _ });
        }
        let reply_to = ReplyTo { inbox, ..self.waiter.open(deadline) };
        let handle = shared.core.ask_one(request, reply_to);
        let may_overlap = may_overlap(served);
        let mut overlaps = may_overlap && served.connection.has_later_requests();
        let mut now = start;
        let mut answer = loop {
            if overlaps {
                return Some(ThreadExit::Overlaps(handle, deadline));
            }
            if !may_overlap || now + LOOK_INTERVAL >= deadline {
                break shared.core.await_answer(handle, &self.waiter, deadline);
            }
            let answer = self.waiter.wait_until(shared.clock.instant(now + LOOK_INTERVAL));
            now = shared.clock.now();
            overlaps = now >= start + LONG_WAIT && is_readable(self.socket);
            if let Some(answer) = answer {
                break answer;
            }
        };
        let view = ClientView { shared, client: &served.client, turn };
        served.connection.complete(&view, answer.for_one_client());
        overlaps.then_some(ThreadExit::NeedsLoop)
    }

    /// Sleeps until the node wakes the client. Returns false if the client sends more requests
    /// meanwhile, and so needs an event loop.
    fn sleep(&self, served: &ThreadClient, until: Now) -> bool {
        let Shared { scripts, clock, .. } = self.shared;
        scripts.call();
        let (start, may_overlap) = (clock.now(), may_overlap(served));
        if may_overlap && served.connection.has_later_requests() {
            return false;
        }
        served.client.publish(clock.instant(start), served.connection.profile());
        let until = if may_overlap { until.min(start + LOOK_INTERVAL) } else { until };
        thread::park_timeout(until.since(start));
        !(may_overlap && clock.now() >= start + LONG_WAIT && is_readable(self.socket))
    }
}

/// Waits until client memory allows a read. Returns the most bytes to read, or `None` if the client
/// is evicted.
fn await_turn(served: &mut ThreadClient) -> Option<usize> {
    loop {
        match served.charge.read_len_max(&mut served.connection) {
            None if !served.client.is_evicted() => thread::park(),
            len_max => return len_max,
        }
    }
}

/// True if the client may move to an event loop for further requests. A client with a read turn
/// (the right to send a long request while memory is tight) stays: the move would end it early.
fn may_overlap(served: &ThreadClient) -> bool {
    served.connection.wants_input() && !served.charge.takes_turn()
}
