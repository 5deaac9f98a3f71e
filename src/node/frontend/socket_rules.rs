//! The handling of a connection that both front ends, event loops and threads, have in common.
//!
//! Clients, peers and browsers all use one port, with or without TLS. So [`caller`] peeks at the
//! first bytes to tell them apart, and refuses a client that breaks the rules for TLS. Peers and
//! browsers then get a thread of the pool, as do connections to a separate `--http` address. This
//! file also has the time-outs for slow clients, and the clean-up when a client leaves.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::error_replies::TLS_ONLY;
use nodesync_client::tls::{self, Peek, Tls, TlsRequirement, Wire};
use nodesync_raft::wire::handshake;
use nodesync_service::Connection;

use super::view::{ClientView, TurnTime};
use crate::clients::lingering::close_gently;
use crate::clients::mailbox::NewSocket;
use crate::clients::registry::{ConnectedClient, UNIX_PEER};
use crate::clients::silence::Progress;
use crate::clients::unauthenticated::{ConnectionHandle, UnauthenticatedGuard};
use crate::config::Http;
use crate::peers::receiver::{self, HttpFollows};
use crate::state::admission::{audit_handshake, is_at_sentinel_port};
use crate::state::shared::Shared;
use crate::state::threads::PanicWatch;
use crate::web::{self, DeadlineSocket};

/// A client is closed if it has taken no byte of its replies for this long and sends nothing.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client that has taken no byte of its replies for this long, but sends more, may want to send a
/// whole pipeline before it reads.
pub const STUCK_AFTER: Duration = Duration::from_millis(100);

/// If a client leaves more replies unread than the node keeps, and still sends, it has this long to
/// take a byte. The client may just be slow, so it is not closed earlier.
pub const UNREAD_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection beyond `--maxclients` must send its first byte within this time.
pub const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The most threads that serve HTTP. Only few connections may wait for a request. But a thread
/// whose connection was closed for a newer one takes a moment to end, and a flood can outrun it.
const WEB_THREADS_MAX: usize = 512;

/// The reply to a client that has presented the certificate of a server.
const NO_CLIENT_AUTH: &str =
    "ERR the certificate of a client needs clientAuth in its extendedKeyUsage";

/// Serves a connection until either side ends it.
pub trait Serve: FnOnce(&Shared, NewSocket) + Send + 'static {}

impl<F: FnOnce(&Shared, NewSocket) + Send + 'static> Serve for F {}

/// Runs `serve` on a thread of the pool. If that thread panics, the node stops.
///
/// # Errors
/// There is no thread for the connection.
pub fn by_the_pool(
    shared: &Arc<Shared>,
    new_socket: NewSocket,
    serve: impl Serve,
) -> io::Result<()> {
    let for_the_task = Arc::clone(shared);
    let task = move || {
        let watch = PanicWatch(&for_the_task);
        serve(watch.0, new_socket);
    };
    shared.pool.run_within(shared.connections.limits().threads, Box::new(task))
}

/// Runs `serve` on one of the pool's threads for HTTP.
///
/// # Errors
/// There is no thread for the connection.
pub fn by_a_web_thread(
    shared: &Arc<Shared>,
    new_socket: NewSocket,
    serve: impl Serve,
) -> io::Result<()> {
    // The other half of a small pool remains for peers.
    let max = WEB_THREADS_MAX.min(shared.connections.limits().threads / 2);
    let too_many = || io::Error::other(format!("{max} connections speak HTTP already"));
    let counted = shared.clients.web_thread(max).ok_or_else(too_many)?;
    by_the_pool(shared, new_socket, move |shared: &Shared, new_socket| {
        serve(shared, new_socket);
        drop(counted);
    })
}

/// Serves a peer until its stream ends.
pub fn serve_peer(shared: &Shared, new_socket: NewSocket) {
    let NewSocket { stream, tls, address, counted: _counted, login_guard } = new_socket;
    let stream = Arc::new(stream);
    let _registered = shared.stop.register(&stream);
    serve_node(shared, &stream, tls, address, login_guard);
}

/// Serves a registered stream that begins with the handshake between nodes.
pub fn serve_node(
    shared: &Shared,
    stream: &Arc<TcpStream>,
    tls: Option<Tls>,
    address: SocketAddr,
    login_guard: Option<UnauthenticatedGuard>,
) {
    let guard = login_guard.unwrap_or_else(|| shared.connections.await_login(address.ip()));
    guard.set_handle(ConnectionHandle::Socket { stream: Arc::downgrade(stream), tell: false });
    if let Some(HttpFollows(tls)) = receiver::serve(shared, (stream, tls), address, guard) {
        // HTTP has its own limits, and checks the login of each request.
        web::serve(shared, stream, tls, address);
    }
}

/// Serves a browser or a scraper until its stream ends.
pub fn serve_web(shared: &Shared, new_socket: NewSocket) {
    let NewSocket { stream, tls, address, counted: _counted, login_guard } = new_socket;
    // HTTP has its own limits.
    drop(login_guard);
    let stream = Arc::new(stream);
    let _registered = shared.stop.register(&stream);
    web::serve(shared, &stream, tls, address);
}

/// The reason to refuse a client or a browser for its TLS, or for its lack of TLS.
fn objection_to_client(shared: &Shared, tls: Option<&Tls>) -> Option<&'static str> {
    let Some(tls) = tls else { return shared.config.tls.only.then_some(TLS_ONLY) };
    // The TLS handshake accepts a server's certificate, because it may be a peer's. Where clients
    // need no certificate, it counts as no certificate.
    let is_needed = shared.config.tls.asks == TlsRequirement::Yes;
    (is_needed && shared.credentials.is_server_only(tls)).then_some(NO_CLIENT_AUTH)
}

/// True if the node can send clear text before the client has sent a byte. A node with a
/// certificate cannot, because the client may expect TLS.
pub fn speaks_first(shared: &Shared) -> bool {
    shared.config.tls.files.certificate.is_none()
}

/// Serves a connection to the address of `--http`.
pub fn serve_own_web(shared: &Shared, new_socket: NewSocket) {
    let NewSocket { stream, mut tls, address, counted: _counted, .. } = new_socket;
    let stream = Arc::new(stream);
    let _registered = shared.stop.register(&stream);
    let waiting = web::waiting(shared, &stream, address.ip());
    // The first byte and the TLS handshake must come in time.
    let Ok(1..) = look::<DeadlineSocket<'_>>(
        shared,
        &DeadlineSocket::new(&stream),
        &mut tls,
        address,
        &mut [0],
    ) else {
        return;
    };
    if let Some(objection) = objection_to_client(shared, tls.as_ref()) {
        let reply = format!("-{objection}\r\n");
        let written = Wire::new(&*stream, &mut tls).write(reply.as_bytes());
        let _ = written.and_then(|_| close_gently(&stream));
        return;
    }
    drop(waiting);
    web::serve(shared, &stream, tls, address);
}

/// The kind of the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Another node of the cluster.
    Peer,
    /// A client that sends commands.
    Client,
    /// A client that speaks HTTP: a browser, a scraper, a health check.
    Web,
}

/// Reads the first bytes without removing them. Returns their number, or 0 if the other end has
/// closed. If they begin TLS, sets `tls`, and `first` gets the decrypted bytes.
///
/// # Errors
/// The errors of the socket, such as `WouldBlock` before the first byte has come.
fn look<'a, S: Peek>(
    shared: &Shared,
    socket: &'a S,
    tls: &'a mut Option<Tls>,
    address: SocketAddr,
    first: &mut [u8],
) -> io::Result<usize>
where
    for<'b> &'b S: Read + Write,
{
    loop {
        match Wire::new(socket, tls).peek(first) {
            Ok(len) if len > 0 && first[0] == tls::FIRST_BYTE && tls.is_none() => {
                *tls = Some(shared.credentials.accept_tls()?);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            seen => return seen.inspect_err(|error| note_refusal(shared, address, error)),
        }
    }
}

fn note_refusal(shared: &Shared, address: SocketAddr, error: &io::Error) {
    if error.kind() == ErrorKind::InvalidData {
        shared.log_limiter.warn(&format!("A connection by TLS was turned away: {error}"));
        audit_handshake(shared, "tls", address, error);
    }
}

/// A blocking socket that reports the progress of a TLS handshake. Thousands of threads may compute
/// handshakes at once, and the wait for a processor is not the client's silence.
struct HandshakeSocket<'a> {
    socket: &'a TcpStream,
    login_guard: &'a UnauthenticatedGuard,
}

impl Read for &HandshakeSocket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.login_guard.set_awaits_bytes(true);
        let result = { self.socket }.read(bytes);
        self.login_guard.set_awaits_bytes(false);
        result
    }
}

impl Write for &HandshakeSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        // The node writes nothing before it has the whole hello.
        self.login_guard.advance(Progress::Handshaking);
        { self.socket }.write_vectored(records)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits for the first byte, and performs the TLS handshake if that byte begins one. The socket
/// must be blocking.
///
/// # Errors
/// The errors of the socket.
pub fn shake_hands(
    shared: &Shared,
    socket: &Arc<TcpStream>,
    tls: &mut Option<Tls>,
    address: SocketAddr,
    login_guard: &mut Option<UnauthenticatedGuard>,
) -> io::Result<()> {
    let mut first = [0];
    while let Err(error) = socket.peek(&mut first) {
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    if first[0] != tls::FIRST_BYTE {
        return Ok(());
    }
    socket.set_read_timeout(None)?;
    *tls = Some(shared.credentials.accept_tls()?);
    // A handshake must end in time, also on a node without a password.
    let login_guard =
        &*login_guard.get_or_insert_with(|| shared.connections.await_login(address.ip()));
    login_guard
        .set_handle(ConnectionHandle::Socket { stream: Arc::downgrade(socket), tell: false });
    login_guard.advance(Progress::HelloBegun);
    let shaken = Wire::new(&HandshakeSocket { socket, login_guard }, tls).shake();
    login_guard.advance(if shaken.is_ok() { Progress::Secured } else { Progress::Closing });
    login_guard.set_awaits_bytes(true);
    shaken.inspect_err(|error| note_refusal(shared, address, error))
}

/// Detects by the first bytes whether a client, a peer or a browser has connected. If the bytes
/// begin TLS, sets `tls`, and the decrypted bytes decide.
///
/// Returns `None` if the other end has closed, or was refused. The caller must then close the
/// connection with a lingering close.
///
/// # Errors
/// The errors of the socket, such as `WouldBlock` before the first byte has come.
pub fn caller<'a, S: Peek + AsFd>(
    shared: &Shared,
    socket: &'a S,
    tls: &'a mut Option<Tls>,
    address: SocketAddr,
) -> io::Result<Option<Caller>>
where
    for<'b> &'b S: Read + Write,
{
    // HTTP needs its whole first line, because `GET key` is a command. A first line that comes in
    // pieces, or is longer than this buffer, counts as a command. If it is HTTP after all, the
    // connection is closed when the line is parsed.
    let mut first = [0; 1024];
    let len = look::<S>(shared, socket, tls, address, &mut first)?;
    let caller = match first[0] {
        _ if len == 0 => return Ok(None),
        // As in Redis, the Unix socket serves only commands, and needs no TLS: no byte leaves the
        // machine.
        _ if address == UNIX_PEER => return Ok(Some(Caller::Client)),
        // The Sentinel port serves only commands too: a firewall may open it to hosts that must
        // reach neither peers nor the page.
        _ if is_at_sentinel_port(shared, socket.as_fd()) => Caller::Client,
        handshake::MAGIC_BYTE => Caller::Peer,
        _ if shared.config.http == Http::On && is_http(&first[..len]) => Caller::Web,
        _ => Caller::Client,
    };
    // A peer in clear text gets its refusal in the handshake.
    if caller != Caller::Peer
        && let Some(objection) = objection_to_client(shared, tls.as_ref())
    {
        let _ = Wire::<S>::new(socket, tls).write(format!("-{objection}\r\n").as_bytes());
        return Ok(None);
    }
    Ok(Some(caller))
}

/// True if the first line is that of an HTTP request.
fn is_http(bytes: &[u8]) -> bool {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return false };
    let line = bytes[..end].trim_ascii_end();
    (line.starts_with(b"GET ") || line.starts_with(b"HEAD "))
        && (line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0"))
}

/// Removes a client that has left from the registry, and ends its subscriptions, its key tracking
/// and its wait.
pub fn leave(shared: &Shared, client: &Arc<ConnectedClient>, connection: &mut Connection) {
    connection.leave(&ClientView { shared, client, turn: TurnTime::begin(shared) });
    let listening = connection.unsubscribe_all_change();
    shared.pubsub.listen(client, &listening, &shared.clients.memory);
    if listening.ends_tracking {
        shared.core.caches.track(client, None, None);
    }
    if client.is_blocked() {
        shared.core.waits.remove(client);
    }
    shared.clients.leave(client.id);
}
