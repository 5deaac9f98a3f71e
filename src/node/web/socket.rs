//! The live page reads and writes data through `/socket`, a WebSocket (RFC 6455). The socket
//! carries a *session*: the commands and replies of an ordinary client, so there is no second
//! interface to the data.
//!
//! A browser lets every site open a WebSocket to any address, and sends the passwords that it knows
//! for that address. So this file decides who gets a session. `relay.rs` then moves the session's
//! bytes.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nodesync_base::types::Users;
use nodesync_client::host_of;
use nodesync_client::tls::Wire;
use nodesync_protocol::HttpAccess;
use sha1::{Digest, Sha1};

use super::relayed::RelayedClient;
use super::request::Request;
use super::{HttpConnection, LOADING, Response, relay, waiting};
use crate::config::Http;
use crate::server_commands::info::host_and_port;
use crate::state::shared::Shared;

/// The text that a server appends to the client's key (§1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Serves a session until either side ends it, or refuses it.
pub fn serve(http: &mut HttpConnection<'_>, request: &Request) -> io::Result<()> {
    let (shared, socket) = (http.shared, http.socket);
    let key = match check(shared, request, http.wire.tls.is_some()) {
        Ok(key) => key,
        Err(refusal) => return http.answer(Some(request), &refusal, false),
    };
    let session = RelayedClient::begin(shared, socket, socket.peer_addr()?)?;
    // The users may have changed since the check.
    if let Some(refusal) = needs_password(shared, request).filter(|_| session.began_open) {
        return http.answer(Some(request), &refusal, false);
    }
    let accept = BASE64_STANDARD.encode(Sha1::digest(format!("{key}{KEY_SUFFIX}")));
    let head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {accept}\r\n\r\n"
    );
    // Until its login, a session has the time limit and the slot of an HTTP connection that waits
    // for a request.
    let login_guard =
        (!session.began_with_slot).then(|| waiting(shared, socket, http.address.ip()));
    http.wire.write_all(head.as_bytes())?;
    http.wire.flush()?;
    socket.set_nonblocking(true)?;
    let wire = Wire { socket: &**socket, tls: http.wire.tls.as_deref_mut() };
    http.waiting = login_guard;
    relay::run(wire, &session, hello(request), &mut http.waiting)?;
    socket.set_nonblocking(false)
}

/// The key of the handshake, if this request may have a session.
fn check<'a>(shared: &Shared, request: &'a Request, has_tls: bool) -> Result<&'a str, Response> {
    // These refusals come first: JavaScript cannot read why a handshake has failed, so the page
    // asks again with a plain request.
    refuse_data(shared, request).map_or(Ok(()), Err)?;
    let Some(key) = &request.socket_key else {
        return Err(Response::text("400 Bad Request", "this path needs a WebSocket, version 13\n"));
    };
    // A page in clear text may have been changed on its way, so it gets no session with TLS. The
    // opposite case is allowed: it is a proxy that terminates TLS.
    let origin = request.origin.as_deref().unwrap_or_default();
    let clear = origin.strip_prefix("http://").filter(|_| !has_tls);
    let site = origin.strip_prefix("https://").or(clear);
    if site.is_none_or(|site| !site.eq_ignore_ascii_case(&request.authority)) {
        return Err(Response::text("403 Forbidden", "only this node's own page gets a session\n"));
    }
    Ok(key)
}

/// The refusal of a request that must see no keys or values, whoever its user is.
pub fn refuse_data(shared: &Shared, request: &Request) -> Option<Response> {
    match HttpAccess::without_login(&shared.server_info) {
        HttpAccess::Loading => Some(Response::text("503 Service Unavailable", LOADING)),
        HttpAccess::Unauthenticated => None,
        _ => needs_password(shared, request),
    }
}

/// The refusal of a request that must not get a session without a password.
fn needs_password(shared: &Shared, request: &Request) -> Option<Response> {
    let own = host_and_port(shared, shared.id);
    // Another site can let its own name lead to this node (DNS rebinding), and then its page has
    // the right origin. It cannot do that with an IP address, or with the name of the node.
    let is_own_name = request.is_direct() || request.host.eq_ignore_ascii_case(host_of(&own));
    let text = match shared.config.http {
        // That address may be open to more hosts than the port of the clients is.
        Http::At(_) => "without a password, the address of --http shows no data\n",
        _ if !is_own_name => "without a password, open this page by the node's IP address\n",
        _ => return None,
    };
    Some(Response::text("403 Forbidden", text))
}

/// Encodes HELLO, the first request of every session. It has the login that the browser has sent,
/// so that the user logs in only once. The page gets the reply.
fn hello(request: &Request) -> Vec<u8> {
    let mut words: Vec<&[u8]> = vec![b"HELLO", b"3", b"SETNAME", b"live-page"];
    if let Some((name, password)) = &request.login {
        let name = if name.is_empty() { Users::DEFAULT.as_bytes() } else { name };
        words.extend([&b"AUTH"[..], name, password]);
    }
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}
