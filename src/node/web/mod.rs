//! Browsers, Prometheus and health probes speak HTTP. This module is a small HTTP server for them,
//! on the clients' port or on a separate port (`--http`). This file checks the rights of each
//! request, and routes it.
//!
//! If the first line of a connection is `GET … HTTP/1.x`, the connection moves from its front end
//! to a thread of the pool, because such requests are rare and short. From then on the connection
//! only speaks HTTP: nothing that it sends is a command, except in the frames of `/socket`.
//!
//! | path | file | content |
//! |---|---|---|
//! | `/` | `page` | the live page of the cluster |
//! | `/events` | `events` | what happens on this node, as server-sent events |
//! | `/events/members` | `member_events`, `members` | the same events of other members |
//! | `/socket` | `socket`, `relay`, `relayed`, `frames` | the page's session, as a WebSocket |
//! | `/api/status` | `report` | this node's view of the cluster, as JSON |
//! | `/api/sample` | `key_sample`, `members` | the largest keys, and the memory by key prefix |
//! | `/metrics` | `metrics` | figures for Prometheus |
//! | `/livez`, `/readyz` | `health` | whether the node works, and whether it serves |
//! | `/lab/…` | `lab` | kill, pause, cut, on nodes that were started with `--lab yes` |
//!
//! All pages but the health checks show the content of INFO, so they need a user with the right to
//! INFO (Basic, or Bearer with the password of `default`). Pages of other sites cannot read the
//! responses, because only the pages of members get a CORS header. A session of `/socket` logs in
//! as any client does, and has the rights of its user. `/api/sample` names keys, so it needs the
//! rights to those keys instead of INFO.
//!
//! A connection that waits for a request uses a thread without having shown any right. So the
//! number of such connections is limited ([`WAITING_MAX`]), and the oldest is closed for a new one.
//!
//! Not supported: all methods but GET and HEAD, and bodies of requests.

mod events;
mod frames;
mod health;
mod key_sample;
mod lab;
mod member_events;
mod members;
mod metrics;
mod page;
mod receive;
mod relay;
mod relayed;
mod report;
mod request;
mod socket;

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::UnixTime;
use nodesync_client::tls::{Tls, Wire};
use nodesync_protocol::HttpAccess;
use nodesync_service::wrong_password_delay;

use crate::clients::lingering::close_gently;
use crate::clients::unauthenticated::{ConnectionHandle, UnauthenticatedGuard};
use crate::monitoring::watchers::HttpConnectionGuard;
use crate::server_commands::info::groups::{GroupView, groups};
use crate::server_commands::info::host_and_port;
use crate::state::shared::Shared;
use members::Visitor;
pub use receive::DeadlineSocket;
use receive::{HttpRequests, NextRequest};
use request::{HttpError, Request};

/// The most connections that are served at a time, not counting health checks.
const CONNECTIONS_MAX: usize = 64;

/// The most connections that wait for a request at a time.
pub const WAITING_MAX: usize = 64;

/// A connection is closed if its client has taken no byte for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP response.
struct Response {
    status: &'static str,
    kind: &'static str,
    body: Vec<u8>,
    /// The Content Security Policy.
    policy: &'static str,
}

impl Response {
    fn new(status: &'static str, kind: &'static str, body: impl Into<Vec<u8>>) -> Response {
        Response { status, kind, body: body.into(), policy: STRICT_POLICY }
    }

    fn text(status: &'static str, text: impl Into<Vec<u8>>) -> Response {
        Response::new(status, "text/plain; charset=utf-8", text)
    }
}

/// Registers a connection that waits for a request. If too many wait, closes the oldest.
pub fn waiting(shared: &Shared, socket: &Arc<TcpStream>, address: IpAddr) -> UnauthenticatedGuard {
    let place = ConnectionHandle::Socket { stream: Arc::downgrade(socket), tell: false };
    shared.connections.await_http_request(address, place)
}

/// Serves a connection until either side ends it.
pub fn serve(shared: &Shared, socket: &Arc<TcpStream>, mut tls: Option<Tls>, address: SocketAddr) {
    let timed = DeadlineSocket::new(socket);
    let wire = Wire::new(&timed, &mut tls);
    let is_authorized = !shared.needs_login();
    let (waiting, connection) = (None, None);
    let mut http =
        HttpConnection { shared, wire, socket, address, is_authorized, waiting, connection };
    let ready = socket.set_write_timeout(Some(WRITE_TIMEOUT));
    let served = ready.and_then(|()| http.run());
    if let Err(error) = served.and_then(|()| http.end()) {
        log::debug!(target: "NodeSync", "Web client {address}: {error}");
    }
}

/// An HTTP connection, on the thread that serves it.
struct HttpConnection<'a> {
    shared: &'a Shared,
    wire: Wire<'a, DeadlineSocket<'a>>,
    socket: &'a Arc<TcpStream>,
    address: SocketAddr,
    /// True if the client has shown a password, or needs none.
    is_authorized: bool,
    /// Set while the connection waits for a request.
    waiting: Option<UnauthenticatedGuard>,
    /// Set while the connection counts against [`CONNECTIONS_MAX`].
    connection: Option<HttpConnectionGuard>,
}

impl HttpConnection<'_> {
    fn run(&mut self) -> io::Result<()> {
        let mut requests = HttpRequests::default();
        while !self.shared.stop.is_set() {
            self.waiting = Some(waiting(self.shared, self.socket, self.address.ip()));
            match requests.next(&mut self.wire)? {
                NextRequest::End => return Ok(()),
                NextRequest::Bad(HttpError { status, reason }) => {
                    return self.answer(None, &Response::text(status, reason), false);
                }
                NextRequest::Request(request) => {
                    self.waiting = None;
                    if !self.respond(&request)? {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends the connection gently, because the client may still be sending a refused body. A
    /// connection that was closed in favour of a newer one is still in `waiting`, and must not take
    /// a slot again.
    fn end(&mut self) -> io::Result<()> {
        self.connection = None;
        let register = || waiting(self.shared, self.socket, self.address.ip());
        self.waiting.get_or_insert_with(register);
        self.wire.end();
        close_gently(self.socket)
    }

    /// Responds to a request. False if the connection ends after it.
    fn respond(&mut self, request: &Request) -> io::Result<bool> {
        let shared = self.shared;
        // Read the revision before the rights are checked. Then a later change of users ends the
        // stream of `/events`.
        let users = shared.store.users().revision();
        let visitor = Visitor { request, has_tls: self.wire.tls.is_some() };
        let response = match request.path.as_str() {
            "/livez" => health::live(),
            "/readyz" => health::ready(shared, request.has("verbose")),
            "/socket" => return socket::serve(self, request).map(|()| false),
            path if let Some(refusal) = self.refuse(path, request) => refusal,
            _ if !self.try_admit() => {
                Response::text("503 Service Unavailable", "too many HTTP connections\n")
            }
            "/" | "/index.html" => page::page(),
            "/metrics" => metrics::metrics(shared),
            "/api/status" => report::status(shared, request),
            "/api/sample" => match socket::refuse_data(shared, request) {
                Some(refusal) => refusal,
                None => key_sample::respond(shared, visitor),
            },
            "/events/members" => {
                return member_events::stream(shared, &mut self.wire, visitor, users)
                    .map(|()| false);
            }
            "/events" => {
                return events::stream(shared, &mut self.wire, request, users).map(|()| false);
            }
            path => match path.strip_prefix("/lab/") {
                Some(action) => lab::act(shared, action, request),
                None => Response::text("404 Not Found", "there is no such page\n"),
            },
        };
        // Without a password, a client must not keep a thread: it can connect again.
        let stays = request.keeps_alive && self.is_authorized;
        self.answer(Some(request), &response, stays)?;
        self.connection = None;
        Ok(stays)
    }

    /// The refusal of a request whose user lacks the right to this page.
    fn refuse(&mut self, path: &str, request: &Request) -> Option<Response> {
        let command = match path {
            // The buttons of a lab can do more than SHUTDOWN.
            _ if path.starts_with("/lab/") => "shutdown",
            // Every user may call HELLO, so this checks only the login. `key_sample` does the rest.
            "/api/sample" => "hello",
            // The other pages show the content of INFO.
            _ => "info",
        };
        let login = request.login.as_ref().map(|(name, password)| (&name[..], &password[..]));
        let now = UnixTime(wall_micros() / 1000);
        match HttpAccess::judge(
            &self.shared.server_info,
            login,
            command,
            now,
            &self.address.to_string(),
        ) {
            HttpAccess::Allowed => {
                self.is_authorized = true;
                return None;
            }
            HttpAccess::Loading => return Some(Response::text("503 Service Unavailable", LOADING)),
            HttpAccess::Denied => {
                let text = format!("this user may not call {}\n", command.to_uppercase());
                return Some(Response::text("403 Forbidden", text));
            }
            HttpAccess::Unauthenticated => {}
            // Delay the response after a wrong password, as AUTH does: it slows down guessing.
            HttpAccess::WrongPassword => {
                self.shared.note_wrong_password(self.address.ip());
                self.shared.stop.wait_for(wrong_password_delay(1));
            }
        }
        Some(Response::text("401 Unauthorized", "authentication required\n"))
    }

    /// Counts the connection against [`CONNECTIONS_MAX`]. False if there are too many.
    fn try_admit(&mut self) -> bool {
        let watchers = &self.shared.core.journal.watchers;
        let connection = self.connection.get_or_insert_with(|| watchers.connect());
        connection.number <= CONNECTIONS_MAX
    }

    fn answer(
        &mut self,
        request: Option<&Request>,
        response: &Response,
        stays: bool,
    ) -> io::Result<()> {
        let Response { status, kind, body, policy } = response;
        let connection = if stays { "keep-alive" } else { "close" };
        let mut out = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\
             Connection: {connection}\r\nContent-Security-Policy: {policy}\r\n{COMMON_HEADERS}",
            body.len()
        );
        if status.starts_with("401") {
            // For Basic, a browser asks its user. The page of another node must not cause that
            // question, because its own node relays the events.
            out += if request.is_some_and(|request| request.origin.is_some()) {
                "WWW-Authenticate: Bearer realm=\"NodeSync\"\r\n"
            } else {
                "WWW-Authenticate: Basic realm=\"NodeSync\", charset=\"UTF-8\"\r\n"
            };
        }
        if status.starts_with("405") {
            out += "Allow: GET, HEAD\r\n";
        }
        if let Some(origin) = request.and_then(|request| allowed_origin(self.shared, request)) {
            out += &allow(&origin);
        }
        let mut out = (out + "\r\n").into_bytes();
        if request.is_none_or(|request| !request.is_head) {
            out.extend_from_slice(body);
        }
        self.wire.write_all(&out)?;
        self.wire.flush()
    }
}

/// The response text while a node does not know its users.
const LOADING: &str = "the node does not know the cluster's users yet\n";

/// Headers of every response.
const COMMON_HEADERS: &str = "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n";

/// The Content Security Policy of every response but the live page: no script runs, and no other
/// site can embed the response.
const STRICT_POLICY: &str = "default-src 'none'; frame-ancestors 'none'";

/// The headers that let the page of another member read a response.
fn allow(origin: &str) -> String {
    format!(
        "Access-Control-Allow-Origin: {origin}\r\nAccess-Control-Allow-Credentials: true\r\n\
         Vary: Origin\r\n"
    )
}

/// The origin of the requesting page, if that is a page of a member of any group.
fn allowed_origin(shared: &Shared, request: &Request) -> Option<String> {
    let origin = request.origin.as_ref()?;
    let address = origin
        .strip_prefix("https://")
        .or_else(|| origin.strip_prefix("http://"))?
        .replace("localhost:", "127.0.0.1:");
    let members = shared.core.members();
    let is_member = members.ids().any(|id| host_and_port(shared, id) == address);
    let has_it = |group: &GroupView| group.members.iter().any(|(_, own)| *own == address);
    (is_member || groups(shared).iter().any(has_it)).then(|| origin.clone())
}
