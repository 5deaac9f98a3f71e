//! The connections of the HTTP client. ureq's own would not notice an [`Interrupt`], and would read
//! certificates differently from the rest of the program.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use mio::net::TcpStream;
use nodesync_client::tls::{Certificates, Demand, Files};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, Error};

use crate::archive::objects::store::Interrupt;

/// The time-out for looking up a host, and for connecting to one of its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A transfer fails after this time without progress. A slow one may take any time.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval at which a waiting thread asks its [`Interrupt`].
pub const LOOK_INTERVAL: Duration = Duration::from_millis(50);

const BUFFER_BYTES: usize = 128 << 10;

/// An HTTP client that trusts the certificate authorities in this file.
pub fn agent(authorities: Option<PathBuf>, interrupt: Interrupt) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        // A redirect would lead to a host that the operator has not named.
        .max_redirects(0)
        .proxy(None)
        .timeout_resolve(Some(CONNECT_TIMEOUT))
        .user_agent(concat!("nodesync/", env!("CARGO_PKG_VERSION")))
        .build();
    Agent::with_parts(config, Dialer { authorities, interrupt }, DefaultResolver::default())
}

struct Dialer {
    authorities: Option<PathBuf>,
    interrupt: Interrupt,
}

impl Dialer {
    fn dial(&self, address: SocketAddr) -> io::Result<Socket> {
        let (stream, interrupt) = (TcpStream::connect(address)?, self.interrupt.clone());
        let socket = Socket { stream, interrupt, timeout: CONNECT_TIMEOUT };
        socket.wait(PollFlags::OUT)?;
        if let Some(error) = socket.stream.take_error()? {
            return Err(error);
        }
        socket.stream.set_nodelay(true)?;
        Ok(socket)
    }

    /// Reads the authorities anew, because connections last long and the file may be replaced.
    fn begin_tls(&self, host: &str) -> io::Result<ClientConnection> {
        let files = Files { authorities: self.authorities.clone(), ..Files::default() };
        let certificates = Certificates::load(files, Demand::No).map_err(io::Error::other)?;
        let missing = "no certificate authorities: install ca-certificates, or set AWS_CA_BUNDLE";
        let config = certificates.client().ok_or_else(|| io::Error::other(missing))?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        ClientConnection::new(config, name.map_err(io::Error::other)?).map_err(io::Error::other)
    }
}

impl Connector for Dialer {
    type Out = Connection;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Connection>, Error> {
        let host = details.uri.host().unwrap_or_default();
        let tls = details.needs_tls().then(|| self.begin_tls(host)).transpose()?;
        let mut failure = Error::HostNotFound;
        for address in &details.addrs {
            match self.dial(*address) {
                Ok(socket) => {
                    let buffers = LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES);
                    return Ok(Some(Connection { socket, tls, buffers }));
                }
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }
}

/// A socket that blocks until its time-out or its interrupt.
struct Socket {
    stream: TcpStream,
    interrupt: Interrupt,
    timeout: Duration,
}

impl Socket {
    fn wait(&self, event: PollFlags) -> io::Result<()> {
        let interval = Timespec::try_from(LOOK_INTERVAL).expect("it is short");
        for _ in 0..=self.timeout.as_millis() / LOOK_INTERVAL.as_millis() {
            let mut sockets = [PollFd::new(&self.stream, event)];
            if retry_on_intr(|| poll(&mut sockets, Some(&interval)))? > 0 {
                return Ok(());
            }
            if (self.interrupt)() {
                // Not `ErrorKind::Interrupted`, after which callers try again.
                return Err(io::Error::other("interrupted"));
            }
        }
        Err(ErrorKind::TimedOut.into())
    }
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.stream.read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.wait(PollFlags::IN)?,
                read => return read,
            }
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.stream.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.wait(PollFlags::OUT)?,
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Connection {
    socket: Socket,
    tls: Option<ClientConnection>,
    buffers: LazyBuffers,
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, len: usize, _: NextTimeout) -> Result<(), Error> {
        self.socket.timeout = STALL_TIMEOUT;
        let bytes = &self.buffers.output()[..len];
        let Some(tls) = &mut self.tls else { return Ok(self.socket.write_all(bytes)?) };
        let mut stream = rustls::Stream::new(tls, &mut self.socket);
        stream.write_all(bytes)?;
        Ok(stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        // ureq waits only briefly for `100 Continue`, and goes on after its own kind of time-out.
        self.socket.timeout = STALL_TIMEOUT.min(*timeout.after);
        let is_brief = self.socket.timeout < STALL_TIMEOUT;
        let free = self.buffers.input_append_buf();
        let read = match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.socket).read(free),
            None => self.socket.read(free),
        };
        let len = read.map_err(|error| match error.kind() {
            ErrorKind::TimedOut if is_brief => Error::Timeout(timeout.reason),
            _ => Error::Io(error),
        })?;
        self.buffers.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        // Between requests a server sends nothing but the end of the connection.
        self.socket.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    fn is_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connection")
    }
}
