//! A blocking connection to one node: RESP2 or RESP3 over TCP or TLS.
//!
//! Every wait has a deadline. A reply takes at most [`Options::reply_bytes_max`] of memory and
//! [`DEPTH_MAX`] levels of depth, whatever lengths it announces.
//!
//! The parser follows the specification of RESP and shares no code with the server. So tests with
//! this client find bugs of the server's parser. It does not support streamed replies of RESP3.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::ClientConfig;

use super::ClientError;
use crate::tls::{Certificates, Files, Tls, TlsRequirement, Wire};

/// Most levels of nested arrays. COMMAND DOCS has 14.
const DEPTH_MAX: usize = 16;
/// Longest line with a length or a text.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Most bytes of one read from the socket.
const READ_BYTES: usize = 16 << 10;
/// The time without progress after which a sender of many requests reads replies, or sends again.
const STALL: Duration = Duration::from_millis(5);

/// Settings for a [`Connection`]: login, TLS, time-outs and limits.
///
/// ```
/// use std::time::Duration;
/// use nodesync::client::Options;
///
/// let options = Options { timeout: Duration::from_secs(3), ..Options::default() };
/// ```
#[derive(Clone)]
pub struct Options {
    /// The user who logs in. `None` means the user `default`.
    pub user: Option<String>,
    /// The password. Without one, the connection does not log in.
    pub password: Option<String>,
    /// The settings for TLS. `None` means clear text. [`Options::with_tls`] makes them from a file;
    /// a program that makes them itself also depends on `rustls` 0.23.
    pub tls: Option<Arc<ClientConfig>>,
    /// True for RESP3, with its maps, sets and other types.
    pub resp3: bool,
    /// The longest wait for a connection, for each IP address of the host.
    pub connect_timeout: Duration,
    /// The longest wait until the requests are sent and all their replies have come.
    pub timeout: Duration,
    /// The most memory that one reply may take, in bytes.
    pub reply_bytes_max: usize,
}

/// Hides the password, because programs log their settings.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { user, password, tls, resp3, connect_timeout, timeout, reply_bytes_max } =
            self;
        f.debug_struct("Options")
            .field("user", user)
            .field("password", &password.as_ref().map(|_| "…"))
            .field("tls", &tls.is_some())
            .field("resp3", resp3)
            .field("connect_timeout", connect_timeout)
            .field("timeout", timeout)
            .field("reply_bytes_max", reply_bytes_max)
            .finish()
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            user: None,
            password: None,
            tls: None,
            resp3: false,
            connect_timeout: Duration::from_secs(5),
            timeout: Duration::from_secs(15),
            // The longest value that a node stores, and its framing.
            reply_bytes_max: (512 << 20) + (1 << 20),
        }
    }
}

impl Options {
    /// Uses TLS, and trusts the certificate authorities in this PEM file.
    ///
    /// # Errors
    /// [`ClientError::Settings`](super::ClientError::Settings) if the file cannot be used.
    pub fn with_tls(self, authorities: impl AsRef<Path>) -> super::Result<Options> {
        let authorities = Some(authorities.as_ref().into());
        let tls = client_config(Files { authorities, ..Files::default() })?;
        Ok(Options { tls: Some(tls), ..self })
    }
}

/// Reads the settings for TLS from files.
pub(super) fn client_config(files: Files) -> super::Result<Arc<ClientConfig>> {
    let certificates = Certificates::load(files, TlsRequirement::No);
    let certificates = certificates.map_err(|e| ClientError::Settings(e.to_string()))?;
    certificates.client().ok_or_else(|| {
        let text = "a certificate needs the authorities of the nodes: see Builder::tls";
        ClientError::Settings(text.into())
    })
}

/// A reply as the node has sent it, with one variant for each type of RESP.
///
/// ```
/// use nodesync::client::Reply;
///
/// let reply = Reply::Error("WRONGTYPE Operation against a key".into());
/// assert_eq!(reply.error(), Some("WRONGTYPE Operation against a key"));
/// ```
///
/// A [`Client`](super::Client) converts replies to Rust's own types: see
/// [`FromReply`](super::FromReply).
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A short text such as `OK` (`+`).
    Simple(String),
    /// The text of an error (`-` and `!`). Its first word is the kind of the error.
    Error(String),
    /// A number (`:`).
    Integer(i64),
    /// Bytes, such as the value of a key (`$`), or a text without its format (`=`).
    Bulk(Vec<u8>),
    /// No value (`$-1`, `*-1` and `_`).
    Nil,
    /// A list (`*`), a set (`~`) or a message (`>`).
    Array(Vec<Reply>),
    /// Pairs of key and value (`%`).
    Map(Vec<(Reply, Reply)>),
    /// A floating-point number (`,`).
    Double(f64),
    /// A truth value (`#`).
    Boolean(bool),
    /// An integer of any size, as text (`(`).
    BigNumber(String),
}

impl Reply {
    /// True for `+OK`.
    pub fn is_ok(&self) -> bool {
        matches!(self, Reply::Simple(text) if text == "OK")
    }

    /// The text of an error.
    pub fn error(&self) -> Option<&str> {
        match self {
            Reply::Error(text) => Some(text),
            _ => None,
        }
    }
}

/// The reason why a [`Connection`] has no reply, and whether the request may be done.
///
/// ```no_run
/// use nodesync::client::{Connection, Error, Options};
///
/// let mut connection = Connection::connect("127.0.0.1:5000", &Options::default())?;
/// match connection.call(&["INCR", "visits"]) {
///     Ok(reply) => println!("{reply:?}"),
///     Err(Error::Lost(error)) => println!("may be done: {error}"),
///     Err(error) => println!("not done: {error}"),
/// }
/// # Ok::<(), Error>(())
/// ```
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// **Not done**: no byte of the request was sent.
    #[error("not sent: {0}")]
    NotSent(io::Error),
    /// **Not done**: the node refused the login or RESP3.
    #[error("refused: {0}")]
    Refused(String),
    /// **Perhaps done**: a part of the request was sent, and no reply came.
    #[error("no reply: {0}")]
    Lost(io::Error),
}

/// A connection to one node, which repeats nothing.
///
/// ```no_run
/// use nodesync::client::{Connection, Options};
///
/// let mut connection = Connection::connect("127.0.0.1:5000", &Options::default())?;
/// let reply = connection.call(&["PING"])?;
/// # Ok::<(), nodesync::client::Error>(())
/// ```
///
/// An error reply of the node is a [`Reply::Error`]. After an [`Error`] the connection stays
/// closed: make a new one.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    tls: Option<Tls>,
    timeout: Duration,
    reply_bytes_max: usize,
    /// Received bytes; those from `start` on are not parsed yet.
    buffer: Vec<u8>,
    start: usize,
    /// The deadline for all replies to the requests sent last.
    deadline: Instant,
    is_broken: bool,
}

impl Connection {
    /// Connects to `HOST:PORT`, and logs in if the options have a password.
    pub fn connect(address: &str, options: &Options) -> Result<Connection, Error> {
        let stream = dial(address, options.connect_timeout).map_err(Error::NotSent)?;
        let tls = |config: &Arc<ClientConfig>| Tls::dial(Arc::clone(config), host_of(address));
        let mut tls = options.tls.as_ref().map(tls).transpose().map_err(Error::NotSent)?;
        let shaken = stream.set_read_timeout(Some(options.connect_timeout));
        let shaken = shaken.and_then(|()| Wire::new(&stream, &mut tls).shake());
        shaken.map_err(|error| Error::NotSent(handshake_error(error)))?;
        Connection::over(stream, tls, options)
    }

    /// Connects with `CLIENT CAPA cancel-on-close`: once this connection is dropped, or this
    /// process ends, the node cancels its commands. A frozen node drops them when it wakes.
    #[cfg(feature = "server")]
    #[doc(hidden)] // For the node and its tools.
    pub fn connect_cancellable(address: &str, options: &Options) -> Result<Connection, Error> {
        let mut connection = Connection::connect(address, options)?;
        // Close with a reset. A FIN would wait behind the bytes that a frozen node has not taken.
        let socket = socket2::SockRef::from(&connection.stream);
        socket.set_linger(Some(Duration::ZERO)).map_err(Error::NotSent)?;
        match connection.greet(&["CLIENT", "CAPA", "cancel-on-close"]) {
            // An older server lacks the command, or the user the right. The error may also be the
            // reason why the server closes all connections, which the caller must get to see.
            Err(Error::Refused(_)) => Connection::connect(address, options),
            greeted => greeted.map(|()| connection),
        }
    }

    /// Takes a stream whose handshakes are over, and logs in if the options have a password.
    #[doc(hidden)] // For the node.
    pub fn over(
        stream: TcpStream,
        tls: Option<Tls>,
        options: &Options,
    ) -> Result<Connection, Error> {
        let mut client = Connection {
            stream,
            tls,
            timeout: options.timeout,
            reply_bytes_max: options.reply_bytes_max,
            buffer: Vec::new(),
            start: 0,
            deadline: Instant::now(),
            is_broken: false,
        };
        if let Some(password) = &options.password {
            match &options.user {
                Some(user) => client.greet(&["AUTH", user, password])?,
                None => client.greet(&["AUTH", password])?,
            }
        }
        if options.resp3 {
            client.greet(&["HELLO", "3"])?;
        }
        Ok(client)
    }

    /// Selects the database of a new connection.
    #[doc(hidden)] // For the node and its tools.
    pub fn select(mut self, database: u32) -> Result<Connection, Error> {
        if database > 0 {
            self.greet(&["SELECT", &database.to_string()])?;
        }
        Ok(self)
    }

    /// Sends a command that sets up the connection. It writes nothing, so it counts as not sent.
    fn greet(&mut self, words: &[&str]) -> Result<(), Error> {
        match self.call(words) {
            Ok(Reply::Error(text)) => Err(Error::Refused(text)),
            Ok(_) => Ok(()),
            Err(Error::Lost(error)) => Err(Error::NotSent(error)),
            Err(error) => Err(error),
        }
    }

    /// Sends a command and waits for its reply.
    pub fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Reply, Error> {
        let mut bytes = Vec::new();
        encode(words, &mut bytes);
        self.send(&bytes)?;
        self.receive()
    }

    /// Sends several commands together and waits for all their replies.
    ///
    /// To keep the replies that came before a failure, use [`Connection::send`] and
    /// [`Connection::receive`].
    pub fn pipeline<W: AsRef<[u8]>>(&mut self, requests: &[Vec<W>]) -> Result<Vec<Reply>, Error> {
        let mut bytes = Vec::new();
        requests.iter().for_each(|words| encode(words, &mut bytes));
        self.send(&bytes)?;
        requests.iter().map(|_| self.receive()).collect()
    }

    /// Sends commands that [`encode`] has written. [`Connection::receive`] returns their replies.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if self.is_broken {
            return Err(Error::NotSent(ErrorKind::NotConnected.into()));
        }
        self.deadline = after(self.timeout);
        let mut sent = 0;
        self.write_all(bytes, &mut sent)
            .or_else(|error| {
                // The node has closed the connection. Its last reply may say why.
                let _ = self.take_in_replies();
                if sent > 0 && self.start < self.buffer.len() { Ok(()) } else { Err(error) }
            })
            .map_err(|error| {
                self.is_broken = true;
                // TLS may have sent some records before its write failed.
                let is_unsent = sent == 0 && self.tls.is_none();
                if is_unsent { Error::NotSent(error) } else { Error::Lost(error) }
            })
    }

    /// Writes all bytes, and counts them in `sent`.
    fn write_all(&mut self, bytes: &[u8], sent: &mut usize) -> io::Result<()> {
        loop {
            self.stream.set_write_timeout(Some(self.remaining()?.min(STALL)))?;
            let mut wire = Wire::new(&self.stream, &mut self.tls);
            let is_last = *sent == bytes.len();
            let wrote =
                if is_last { wire.flush().map(|()| 0) } else { wire.write(&bytes[*sent..]) };
            match wrote {
                Ok(_) if is_last => return Ok(()),
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => *sent += len,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A node reads no more requests until we have read its replies.
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.take_in_replies()?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads replies into the buffer until none comes for [`STALL`].
    fn take_in_replies(&mut self) -> io::Result<()> {
        while self.buffer.len() < self.reply_bytes_max {
            self.stream.set_read_timeout(Some(self.remaining()?.min(STALL)))?;
            match self.read() {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads once into the buffer.
    fn read(&mut self) -> io::Result<usize> {
        let mut piece = [0; READ_BYTES];
        let len = Wire::new(&self.stream, &mut self.tls).read(&mut piece)?;
        self.buffer.extend_from_slice(&piece[..len]);
        Ok(len)
    }

    /// Waits for the next reply. The time-out began with [`Connection::send`].
    pub fn receive(&mut self) -> Result<Reply, Error> {
        if self.is_broken {
            return Err(Error::Lost(ErrorKind::NotConnected.into()));
        }
        let mut budget = self.reply_bytes_max;
        self.reply(DEPTH_MAX, &mut budget).map_err(|error| {
            self.is_broken = true;
            Error::Lost(error)
        })
    }

    /// Changes [`Options::timeout`] for the next requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Waits until a reply or a message of a channel begins.
    ///
    /// If true, [`Connection::receive`] returns it. False if none begins within `limit`: the
    /// connection stays usable.
    pub fn wait(&mut self, limit: Duration) -> Result<bool, Error> {
        if self.is_broken {
            return Err(Error::Lost(ErrorKind::NotConnected.into()));
        }
        let mut begun = Ok(());
        if self.start == self.buffer.len() {
            // A socket cannot wait for less than a millisecond.
            self.deadline = after(limit.max(Duration::from_millis(1)));
            begun = self.fill();
        }
        // The rest of the reply gets the whole time-out.
        self.deadline = after(self.timeout);
        match begun {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::TimedOut => Ok(false),
            Err(error) => {
                self.is_broken = true;
                Err(Error::Lost(error))
            }
        }
    }

    /// Moves bytes that [`Connection::wait`] has received to `out`, for a protocol that is not
    /// RESP. Returns their number.
    #[cfg(feature = "server")]
    #[doc(hidden)] // For the node and its tools.
    pub fn take_received(&mut self, out: &mut [u8]) -> usize {
        let len = out.len().min(self.buffer.len() - self.start);
        out[..len].copy_from_slice(&self.buffer[self.start..][..len]);
        self.start += len;
        len
    }

    /// True if the connection is open and no byte is left to read.
    ///
    /// Ask before you use a connection again after a pause: a request on a connection that the node
    /// has closed may end as [`Error::Lost`].
    pub fn is_idle(&mut self) -> bool {
        if self.is_broken || self.start < self.buffer.len() {
            return false;
        }
        let looked = self.stream.set_nonblocking(true).and_then(|()| {
            let read = Wire::new(&self.stream, &mut self.tls).read(&mut [0]);
            self.stream.set_nonblocking(false)?;
            read
        });
        let is_idle = looked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.is_broken = !is_idle;
        is_idle
    }

    fn reply(&mut self, depth: usize, budget: &mut usize) -> io::Result<Reply> {
        spend(budget, size_of::<Reply>())?;
        let line = self.line(budget)?;
        let (marker, rest) = line.split_first().ok_or_else(|| invalid("an empty line"))?;
        let text = || String::from_utf8_lossy(rest).into_owned();
        Ok(match marker {
            b'+' => Reply::Simple(text()),
            b'-' => Reply::Error(text()),
            b':' => Reply::Integer(integer(rest)?),
            b'(' => Reply::BigNumber(text()),
            b'_' => Reply::Nil,
            b',' => Reply::Double(text().parse().map_err(|_| invalid("not a double"))?),
            b'#' => match rest {
                b"t" => Reply::Boolean(true),
                b"f" => Reply::Boolean(false),
                _ => return Err(invalid("not a boolean")),
            },
            b'$' | b'=' | b'!' => match length(rest)? {
                None => Reply::Nil,
                Some(len) => self.blob(*marker, len, budget)?,
            },
            b'*' | b'~' | b'>' => match length(rest)? {
                None => Reply::Nil,
                Some(count) => Reply::Array(self.items(count, depth, budget)?),
            },
            b'%' => {
                let count = length(rest)?.ok_or_else(|| invalid("a map of length -1"))?;
                let count = count.checked_mul(2).ok_or_else(|| invalid("too large a map"))?;
                let mut items = self.items(count, depth, budget)?.into_iter();
                let pair = || Some((items.next()?, items.next()?));
                Reply::Map(std::iter::from_fn(pair).collect())
            }
            _ => return Err(invalid("an unknown kind of reply")),
        })
    }

    /// The items of an array. It reserves no memory for the announced length, which may be absurd.
    fn items(&mut self, count: usize, depth: usize, budget: &mut usize) -> io::Result<Vec<Reply>> {
        let depth = depth.checked_sub(1).ok_or_else(|| invalid("arrays are nested too deep"))?;
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(self.reply(depth, budget)?);
        }
        Ok(items)
    }

    fn blob(&mut self, marker: u8, len: usize, budget: &mut usize) -> io::Result<Reply> {
        spend(budget, len)?;
        while self.buffer.len() - self.start < len + 2 {
            self.fill()?;
        }
        let end = self.start + len;
        if &self.buffer[end..end + 2] != b"\r\n" {
            return Err(invalid("a text that does not end where it should"));
        }
        let bytes = self.buffer[self.start..end].to_vec();
        self.start = end + 2;
        Ok(match marker {
            b'$' => Reply::Bulk(bytes),
            b'!' => Reply::Error(String::from_utf8_lossy(&bytes).into_owned()),
            // A verbatim text (`=`) begins with three letters of format and a colon.
            _ => Reply::Bulk(bytes.get(4..).unwrap_or_default().to_vec()),
        })
    }

    /// The next line, without its end.
    fn line(&mut self, budget: &mut usize) -> io::Result<Vec<u8>> {
        let mut seen = 0;
        let len = loop {
            let unread = &self.buffer[self.start..];
            if let Some(at) = unread[seen..].iter().position(|byte| *byte == b'\n') {
                break seen + at;
            }
            seen = unread.len();
            if seen > LINE_BYTES_MAX {
                return Err(invalid("a line without an end"));
            }
            self.fill()?;
        };
        let line = &self.buffer[self.start..self.start + len];
        let line = line.strip_suffix(b"\r").ok_or_else(|| invalid("a line without \\r"))?.to_vec();
        self.start += len + 1;
        spend(budget, line.len())?;
        Ok(line)
    }

    /// Reads received bytes into the buffer; waits for them if there are none.
    fn fill(&mut self) -> io::Result<()> {
        if self.start > 0 && self.start * 2 >= self.buffer.len() {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        loop {
            self.stream.set_read_timeout(Some(self.remaining()?))?;
            match self.read() {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(ErrorKind::TimedOut.into());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The time until the deadline; an error once it has passed.
    fn remaining(&self) -> io::Result<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

/// Ends TLS in order: then the node knows that the client has closed, and the network has not.
impl Drop for Connection {
    fn drop(&mut self) {
        Wire::new(&self.stream, &mut self.tls).end();
    }
}

/// Appends a command to `out` as RESP, for [`Connection::send`].
///
/// ```
/// let mut out = Vec::new();
/// nodesync::client::encode(&["GET", "k"], &mut out);
/// assert_eq!(out, b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
/// ```
pub fn encode<W: AsRef<[u8]>>(words: &[W], out: &mut Vec<u8>) {
    // A vector takes all bytes.
    let _ = write!(out, "*{}\r\n", words.len());
    for word in words.iter().map(AsRef::as_ref) {
        let _ = write!(out, "${}\r\n", word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The host of `HOST:PORT` or `HOST`, without brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
    host.map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Connects to the first IP address of the host that accepts. Returns the last error if none does.
pub fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The instant after this time. `Duration::MAX` means for ever, and would overflow an `Instant`.
pub(super) fn after(time: Duration) -> Instant {
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
    Instant::now() + time.min(CENTURY)
}

/// Names the handshake in its error: a node without TLS just closes the connection.
fn handshake_error(error: io::Error) -> io::Error {
    match error.kind() {
        // A node that is silent has not refused anything.
        ErrorKind::WouldBlock | ErrorKind::TimedOut => ErrorKind::TimedOut.into(),
        kind => io::Error::new(kind, HandshakeFailed(error)),
    }
}

/// The cause of an [`Error::NotSent`] that arose in the TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("TLS handshake failed: {0}")]
pub struct HandshakeFailed(pub io::Error);

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

fn spend(budget: &mut usize, bytes: usize) -> io::Result<()> {
    *budget = budget.checked_sub(bytes).ok_or_else(|| invalid("a reply beyond the limit"))?;
    Ok(())
}

fn integer(text: &[u8]) -> io::Result<i64> {
    let text = std::str::from_utf8(text).ok();
    text.and_then(|text| text.parse().ok()).ok_or_else(|| invalid("not a number"))
}

/// A length; `None` for -1.
fn length(text: &[u8]) -> io::Result<Option<usize>> {
    match integer(text)? {
        -1 => Ok(None),
        length => length.try_into().map(Some).map_err(|_| invalid("a negative length")),
    }
}

impl From<Error> for ClientError {
    fn from(error: Error) -> ClientError {
        match error {
            Error::NotSent(error) => ClientError::Unavailable(error.to_string()),
            Error::Refused(text) => ClientError::from_reply(&text),
            Error::Lost(error) => ClientError::Unknown(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
