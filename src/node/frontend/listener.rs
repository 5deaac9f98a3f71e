//! Binds a node's TCP sockets, and runs the listener thread of each. That thread accepts
//! connections and gives them to a *front end*, the code that serves them: an event loop or a
//! thread.
//!
//! All connections of a socket pass through its thread, so it never reads. At the limit on
//! connections it waits for one to end. If none is about to, it closes the new one, after an error
//! line unless that connection may expect TLS.

use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use nodesync_protocol::SlotRefusal;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use super::socket_rules::{by_a_web_thread, by_the_pool, serve_own_web, speaks_first};
use super::threads;
use crate::clients::mailbox::NewSocket;
use crate::clients::unauthenticated::TOO_MANY_CLIENTS;
use crate::config::Io;
use crate::state::admission::{await_room, starts_unauthenticated};
use crate::state::shared::Shared;

/// The number of connections that the system queues for `accept`: the most that Linux allows by
/// default (`net.core.somaxconn`). After a failover all clients connect at once. Beyond the queue
/// they wait a second for the next SYN, or get a SYN cookie, which may end in a reset.
pub const BACKLOG: i32 = 4096;

/// After this time without traffic, the system probes whether the other end still exists.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// Binds and listens, but does not accept yet. Works even while connections of an earlier process
/// still linger on the address. Unless `is_one_of_several`, `::` includes IPv4.
///
/// # Errors
/// The errors of the system, such as an address in use.
pub fn bind(address: SocketAddr, is_one_of_several: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if is_one_of_several && address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// The socket of a node without TCP. It has port 0, and nobody can connect to it.
pub fn unbound() -> io::Result<TcpListener> {
    Socket::new(Domain::IPV4, Type::STREAM, None).map(TcpListener::from)
}

/// A function that gives a new connection to its front end.
pub type HandOver = fn(&Arc<Shared>, TcpStream, SocketAddr) -> io::Result<()>;

/// A listening socket.
pub trait Listener {
    /// Waits for a connection. It may give up with `WouldBlock`.
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)>;
}

impl Listener for TcpListener {
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        TcpListener::accept(self)
    }
}

/// Accepts until the node ends.
pub fn run(shared: &Arc<Shared>, listener: &dyn Listener, hand: HandOver) {
    while !shared.stop.is_set() {
        match listener.accept() {
            // This connection only wakes the thread, or it came too late.
            Ok((stream, _)) if shared.stop.is_set() => drop(stream),
            Ok((stream, address)) => admit(shared, stream, address, hand),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if is_about_one_connection(error.kind()) => {}
            Err(error) => {
                // Most likely there is no free descriptor. The connection stays in the backlog, so
                // a retry without a pause would use a whole processor. Clients that leave free
                // their descriptors.
                shared.log_limiter.warn(&format!("Cannot accept: {error}"));
                if shared.stop.wait_for(Duration::from_millis(100)) {
                    return;
                }
            }
        }
    }
}

/// True if only this connection has failed, not the listener.
fn is_about_one_connection(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted
    )
}

/// Gives a new connection to its front end, or refuses it.
fn admit(shared: &Arc<Shared>, stream: TcpStream, address: SocketAddr, hand: HandOver) {
    if !await_room(shared) {
        shared.clients.slots.refuse(&SlotRefusal::NodeFull);
        if speaks_first(shared) {
            refuse(&stream);
        }
        return;
    }
    // Replies are written when they are complete, so Nagle's algorithm (RFC 896) would only delay.
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
    if let Err(error) = hand(shared, stream, address) {
        shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
    }
}

/// Gives a new connection to the front end of `--io`.
///
/// # Errors
/// There is no thread for the connection.
pub fn hand_over(shared: &Arc<Shared>, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
    let counted = shared.clients.connect();
    let login_guard =
        starts_unauthenticated(shared).then(|| shared.connections.await_login(address.ip()));
    let new_socket = NewSocket { stream, tls: None, address, counted, login_guard };
    match shared.config.io {
        Io::Threads if shared.clients.connections() <= client_threads_max(shared) => {
            by_the_pool(shared, new_socket, threads::serve)
        }
        Io::Threads | Io::Poll => shared.loops.take(new_socket),
    }
}

/// The most connections that get a thread each. An event loop serves the rest.
fn client_threads_max(shared: &Shared) -> usize {
    // A thread's stack and its pages in the allocator keep about 200 KB resident, even while it is
    // idle.
    const PROCESS_BYTES_PER_THREAD: u64 = 2 << 20;
    let within_memory = shared.gauge.limit() / PROCESS_BYTES_PER_THREAD;
    shared
        .connections
        .limits()
        .client_threads
        .min(usize::try_from(within_memory).unwrap_or(usize::MAX))
}

/// Gives a new connection to a thread that speaks HTTP.
///
/// # Errors
/// There is no thread for the connection.
pub fn hand_to_web(shared: &Arc<Shared>, stream: TcpStream, address: SocketAddr) -> io::Result<()> {
    let counted = shared.clients.connect();
    let new_socket = NewSocket { stream, tls: None, address, counted, login_guard: None };
    by_a_web_thread(shared, new_socket, serve_own_web)
}

/// Tells the client why it is refused, and closes the connection. Never waits, because the listener
/// serves all connections. Only this refusal and that of `state/admission.rs:admit` bypass the
/// front ends.
fn refuse(stream: &TcpStream) {
    let _ = stream.set_nonblocking(true);
    let _ = (&*stream).write(TOO_MANY_CLIENTS);
}
