//! A browser logs in at each address separately, and may not reach all members. So the node that
//! has served the page asks the other members for it. This file sends such a request.
//!
//! As with `nodesync status`, each member gets the user's own login and checks it. The request goes
//! to an ordinary route, so members of older releases answer too.
//!
//! The browser names a member by its id, and never by an address. Only members that this node hears
//! are asked. So a dead member costs no connection, and the next owner of its address gets no
//! password.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nodesync_client::tls::{Tls, Wire};

use super::request::Request;
use crate::clients::counted::CountGuard;
use crate::config::{Http, PeerAddress};
use crate::peers::dial::dial;
use crate::peers::group_handshake;
use crate::server_commands::info::groups::groups;
use crate::state::shared::Shared;

/// The longest time from a request to the end of its response, or to the start of its stream.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bytes of a response, or of one event of a stream. The history is the longest event.
const RECEIVED_BYTES_MAX: usize = 8 << 20;

/// The members that this node hears, by name. The name is `ID` in this node's group, and `GROUP/ID`
/// in another group.
pub fn heard(shared: &Shared) -> BTreeMap<String, PeerAddress> {
    let mut heard = BTreeMap::new();
    for peer in shared.core.status().peers.iter().filter(|peer| peer.alive) {
        heard.extend(shared.address_of(peer.id).map(|address| (peer.id.to_string(), address)));
    }
    for group in groups(shared).iter().filter(|group| !group.is_own && group.state != "silent") {
        for (id, address) in group.members.iter().filter(|(id, _)| !group.away.contains(id)) {
            let name = format!("{}/{id}", group.number.0);
            heard.extend(address.parse().ok().map(|address| (name, address)));
        }
    }
    heard
}

/// The browser for which this node asks.
#[derive(Clone, Copy)]
pub struct Visitor<'a> {
    pub request: &'a Request,
    /// True if the browser has sent its login by TLS.
    pub has_tls: bool,
}

/// A member's response, whose body may still be arriving.
pub struct MemberResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The bytes of the body that have arrived, and that the caller has not removed.
    pub received: Vec<u8>,
    stream: Arc<TcpStream>,
    tls: Option<Tls>,
    deadline: Instant,
    /// The socket takes a descriptor, so it counts as a connection.
    _counted: CountGuard,
}

impl MemberResponse {
    /// Sends a GET with this `Host`, and waits for the head of the response.
    ///
    /// # Errors
    /// The errors of the socket, of TLS and of the handshake; a time-out; a response without HTTP.
    pub fn get(
        shared: &Shared,
        visitor: Visitor<'_>,
        member: &PeerAddress,
        host: &str,
        target: &str,
    ) -> io::Result<MemberResponse> {
        // A password that has come encrypted must not go on in clear text.
        let mut tls = if visitor.has_tls {
            Some(shared.credentials.dial_source_tls(member.bare_host())?)
        } else {
            shared.credentials.dial_peer_tls(member.bare_host())?
        };
        // The member's settings are taken to equal this node's. Its port then refuses HTTP if
        // `--http` names another address, or if the certificate is only valid for a server.
        let needs_handshake = shared.config.http != Http::On
            || (tls.is_some() && shared.credentials.certificates().lacks_client_auth());
        let _counted = shared.clients.connect();
        let stream = Arc::new(dial(shared, &member.address())?);
        let _registered = shared.stop.register(&stream);
        stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let mut wire = Wire::new(&*stream, &mut tls);
        if needs_handshake {
            group_handshake::prove_membership(shared, &mut wire)?;
        }
        wire.shake()?;
        wire.write_all(head(visitor.request, host, target).as_bytes())?;
        wire.flush()?;
        let mut response =
            MemberResponse { status: 0, received: Vec::new(), stream, tls, deadline, _counted };
        response.read_head()?;
        Ok(response)
    }

    fn read_head(&mut self) -> io::Result<()> {
        while self.receive_in_time()? > 0 {
            let mut headers = [httparse::EMPTY_HEADER; 32];
            let mut head = httparse::Response::new(&mut headers);
            let parsed = head.parse(&self.received).map_err(io::Error::other)?;
            if let httparse::Status::Complete(len) = parsed {
                self.status = head.code.unwrap_or_default();
                self.received.drain(..len);
                return Ok(());
            }
        }
        Err(ErrorKind::UnexpectedEof.into())
    }

    /// Waits for the whole body.
    ///
    /// # Errors
    /// The errors of the socket; a time-out; a body that is too long.
    pub fn body(mut self, shared: &Shared) -> io::Result<Vec<u8>> {
        let _registered = shared.stop.register(&self.stream);
        while self.receive_in_time()? > 0 {}
        Ok(self.received)
    }

    /// Prepares for [`MemberResponse::receive_arrived`].
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn set_nonblocking(&self) -> io::Result<()> {
        self.stream.set_nonblocking(true)
    }

    /// Appends the bytes that have arrived to `received`, and returns their number.
    ///
    /// # Errors
    /// The errors of the socket; the stream has ended; `received` is too long.
    pub fn receive_arrived(&mut self) -> io::Result<usize> {
        let known = self.received.len();
        loop {
            match self.receive() {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Ok(self.received.len() - known);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads once. Returns the number of bytes, which is 0 at the end.
    fn receive(&mut self) -> io::Result<usize> {
        if self.received.len() > RECEIVED_BYTES_MAX {
            return Err(io::Error::other("the response is too long"));
        }
        let mut buffer = [0; 16 << 10];
        let len = Wire::new(&*self.stream, &mut self.tls).read(&mut buffer)?;
        self.received.extend_from_slice(&buffer[..len]);
        Ok(len)
    }

    fn receive_in_time(&mut self) -> io::Result<usize> {
        match self.deadline.saturating_duration_since(Instant::now()) {
            Duration::ZERO => return Err(ErrorKind::TimedOut.into()),
            left => self.stream.set_read_timeout(Some(left))?,
        }
        self.receive()
    }
}

/// The head of a request to a member, with the login of the browser's `request`.
fn head(request: &Request, host: &str, target: &str) -> String {
    let login = request.login.as_ref().map_or(String::new(), |(name, password)| {
        let pair = BASE64_STANDARD.encode([name, &b":"[..], password].concat());
        format!("Authorization: Basic {pair}\r\n")
    });
    format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{login}\r\n")
}
