//! One non-blocking connection of the load generator, with buffers that it keeps for its whole
//! life.
//!
//! It sends bytes and knows the operations that wait for replies; the caller evaluates the replies.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use nodesync_client::tls::{Tls, Wire};
use rustls::ClientConfig;
use socket2::{Domain, Socket, Type};

use crate::tools::bench::request::Greeting;
use crate::tools::bench::scan::{Scanner, WireProtocol};

/// The address of a node.
#[derive(Clone, Debug)]
pub struct NodeAddress {
    /// Its IP address and port.
    pub socket: SocketAddr,
    /// With TLS: the settings, and the host that its certificate must name.
    pub tls: Option<(Arc<ClientConfig>, String)>,
}

/// An operation in flight.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    /// Its start; in an open loop its intended start.
    pub start: u64,
    /// True for a GET.
    pub read: bool,
}

/// A client's connection, open or not.
#[derive(Debug)]
pub struct LoadConnection {
    stream: Option<TcpStream>,
    tls: Option<Tls>,
    /// The node at its other end, by its place in the list.
    pub node: usize,
    /// Bytes to send, of which `sent` have left.
    pub out: Vec<u8>,
    sent: usize,
    /// True while the poll watches for a writable socket.
    watches_writable: bool,
    /// The place in the stream of replies.
    pub scanner: Scanner,
    /// Number of missing replies to the greeting.
    pub greeting: usize,
    /// The batch in flight.
    pub operations: Vec<InFlight>,
    /// Number of answered operations of the batch.
    pub answered: usize,
    /// Number of replies that are due before that of WAIT, which answers the whole batch.
    pub before_wait: usize,
    /// The time of its last answer, since when it has nothing in flight.
    pub idle_since: u64,
    /// Number of attempts to connect.
    pub attempts: usize,
    /// True once its greeting was answered for the first time.
    pub was_ready: bool,
}

impl LoadConnection {
    /// A closed connection.
    pub fn new(protocol: WireProtocol, pipeline: usize) -> LoadConnection {
        LoadConnection {
            stream: None,
            tls: None,
            node: 0,
            out: Vec::new(),
            sent: 0,
            watches_writable: false,
            scanner: Scanner::new(protocol),
            greeting: 0,
            operations: Vec::with_capacity(pipeline),
            answered: 0,
            before_wait: 0,
            idle_since: 0,
            attempts: 0,
            was_ready: false,
        }
    }

    /// Starts to connect. Its events carry `token`.
    pub fn open(
        &mut self,
        registry: &Registry,
        token: Token,
        (node, address): (usize, &NodeAddress),
        (protocol, greeting): (WireProtocol, &Greeting),
    ) -> io::Result<()> {
        self.close();
        self.node = node;
        // The handshake needs no step of its own: TLS holds the greeting back until it is done.
        let tls = address.tls.as_ref().map(|(config, host)| Tls::dial(Arc::clone(config), host));
        self.tls = tls.transpose()?;
        let socket = Socket::new(Domain::for_address(address.socket), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&address.socket.into()) {
            Err(error) if !is_under_way(&error) => return Err(error),
            _ => {}
        }
        let mut stream = TcpStream::from_std(socket.into());
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        self.stream = Some(stream);
        self.scanner = Scanner::new(protocol);
        self.out.extend_from_slice(&greeting.bytes);
        self.greeting = greeting.replies;
        self.watches_writable = true;
        Ok(())
    }

    /// Closes the connection and forgets the operations in flight.
    pub fn close(&mut self) {
        // A closed socket leaves the poll without a call.
        self.stream = None;
        self.out.clear();
        self.sent = 0;
        self.operations.clear();
        self.answered = 0;
        self.before_wait = 0;
        self.greeting = 0;
    }

    /// True if there is a socket, connected or still connecting.
    pub fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    /// True if it speaks TLS.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Operations that wait for a reply.
    pub fn waiting(&self) -> &[InFlight] {
        &self.operations[self.answered..]
    }

    /// Sends as many bytes as the socket takes, and watches for a writable socket if some are left.
    pub fn flush(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        let mut wire = Wire::new(&*stream, &mut self.tls);
        while self.sent < self.out.len() {
            match wire.write(&self.out[self.sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => self.sent += len,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        // TLS may have taken all bytes, and hold records for which the socket has no space.
        let full = match wire.flush() {
            Ok(()) => self.sent < self.out.len(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => true,
            Err(error) => return Err(error),
        };
        self.watch_writable(registry, token, full)?;
        if !full {
            self.out.clear();
            self.sent = 0;
        }
        Ok(())
    }

    /// Asks the poll to report a writable socket, or no longer to.
    pub fn watch_writable(
        &mut self,
        registry: &Registry,
        token: Token,
        watches: bool,
    ) -> io::Result<()> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        if watches != self.watches_writable {
            let both = Interest::READABLE | Interest::WRITABLE;
            registry.reregister(stream, token, if watches { both } else { Interest::READABLE })?;
            self.watches_writable = watches;
        }
        Ok(())
    }

    /// True while bytes wait for space in the socket, or for the connection.
    pub fn is_blocked(&self) -> bool {
        self.watches_writable
    }

    /// Reads received bytes into `buffer`. Returns their number, 0 if there are none.
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(stream) = &self.stream else { return Ok(0) };
        loop {
            match Wire::new(stream, &mut self.tls).read(buffer) {
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "closed")),
                Ok(len) => return Ok(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(0),
                Err(error) => return Err(error),
            }
        }
    }
}

fn is_under_way(error: &io::Error) -> bool {
    error.kind() == ErrorKind::WouldBlock
        || error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error())
}
