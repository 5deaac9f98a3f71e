//! MIGRATE needs a blocking client connection to the server that receives its keys. This file is
//! that connection.
//!
//! The client chooses the time-out, which may be hours. So each wait is cut into short waits, and
//! ends when the node stops or the client has left.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nodesync_client::encode;
use nodesync_client::tls::{Tls, Wire};
use nodesync_protocol::{MigrateRequest, Reply};

use crate::clients::registry::ConnectedClient;
use crate::state::shared::Shared;

/// The longest wait for the socket between two checks of the node and the client.
const SLICE: Duration = Duration::from_millis(100);

/// The longest wait for `connect`, which cannot be cut into short waits.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Requests are gathered up to this length.
const UNSENT_BYTES: usize = 64 << 10;

/// The longest reply. Each is a status or an error.
const LINE_BYTES_MAX: usize = 4 << 10;

/// Redis's reply if the target has answered with an error.
pub fn refusal(text: &str) -> Reply {
    Reply::error(format!("ERR Target instance replied with error: {text}"))
}

/// Redis's reply if `reading` or `writing` has failed.
pub fn io_error(activity: &str) -> Reply {
    Reply::error(format!("IOERR error or timeout {activity} to target instance"))
}

/// A connection to the target server of MIGRATE.
pub struct TargetConnection<'a> {
    shared: &'a Shared,
    client: &'a ConnectedClient,
    stream: TcpStream,
    tls: Option<Tls>,
    /// The longest time without progress.
    timeout: Duration,
    unsent: Vec<u8>,
    received: Vec<u8>,
}

impl<'a> TargetConnection<'a> {
    /// Connects, logs in and selects the database. An error is the reply for MIGRATE's client.
    pub fn connect(
        shared: &'a Shared,
        client: &'a ConnectedClient,
        migration: &MigrateRequest,
    ) -> Result<TargetConnection<'a>, Reply> {
        let mut target = TargetConnection::dial(shared, client, migration).map_err(|error| {
            Reply::error(format!("IOERR error or timeout connecting to the target: {error}"))
        })?;
        // AUTH and SELECT each wait for their reply, so that no key reaches another user or another
        // database.
        if !migration.login.is_empty() {
            let login = migration.login.iter().map(Vec::as_slice);
            target.call(&[&b"AUTH"[..]].into_iter().chain(login).collect::<Vec<_>>())?;
        }
        if migration.database != 0 {
            target.call(&[b"SELECT", migration.database.to_string().as_bytes()])?;
        }
        Ok(target)
    }

    fn dial(
        shared: &'a Shared,
        client: &'a ConnectedClient,
        migration: &MigrateRequest,
    ) -> io::Result<TargetConnection<'a>> {
        let MigrateRequest { host, port, timeout, .. } = migration;
        let mut dialled = Err(ErrorKind::NotFound.into());
        for address in (host.as_str(), *port).to_socket_addrs()? {
            dialled = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT_MAX.min(*timeout));
            if dialled.is_ok() || shared.stop.is_set() {
                break;
            }
        }
        let stream: TcpStream = dialled?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SLICE.min(*timeout)))?;
        stream.set_write_timeout(Some(SLICE.min(*timeout)))?;
        // Like Redis with `tls-cluster`: a cluster that encrypts its own links sends no clear text.
        let (tls, unsent, received) =
            (shared.credentials.dial_peer_tls(host)?, Vec::new(), Vec::new());
        let mut target =
            TargetConnection { shared, client, stream, tls, timeout: *timeout, unsent, received };
        target.until_timeout(|wire| wire.shake())?;
        Ok(target)
    }

    fn call(&mut self, words: &[&[u8]]) -> Result<(), Reply> {
        encode(words, &mut self.unsent);
        self.flush().map_err(|_| io_error("writing"))?;
        self.receive().map_err(|_| io_error("reading"))?.map_err(|text| refusal(&text))
    }

    /// Reads a reply: `OK`, or the text of an error. Any other reply is an I/O error, because it
    /// confirms nothing.
    pub fn receive(&mut self) -> io::Result<Result<(), String>> {
        loop {
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                return match line.trim_ascii_end() {
                    b"+OK" => Ok(Ok(())),
                    [b'-', text @ ..] => Ok(Err(String::from_utf8_lossy(text).replace('\r', " "))),
                    _ => Err(ErrorKind::InvalidData.into()),
                };
            }
            if self.received.len() > LINE_BYTES_MAX {
                return Err(ErrorKind::InvalidData.into());
            }
            let mut piece = [0; 1 << 10];
            match self.until_timeout(|wire| wire.read(&mut piece))? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                len => self.received.extend_from_slice(&piece[..len]),
            }
        }
    }

    /// Repeats a call that has timed out, until the client's time-out.
    fn until_timeout<T>(
        &mut self,
        mut call: impl FnMut(&mut Wire<'_, TcpStream>) -> io::Result<T>,
    ) -> io::Result<T> {
        let since = Instant::now();
        loop {
            if self.shared.stop.is_set() || self.client.has_left.load(Ordering::Relaxed) {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            match call(&mut Wire::new(&self.stream, &mut self.tls)) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
                        && since.elapsed() < self.timeout => {}
                result => return result,
            }
        }
    }
}

/// Takes the bytes of requests, which may stay in a buffer until the next flush.
impl Write for TargetConnection<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsent.len() >= UNSENT_BYTES {
            self.flush()?;
        }
        self.unsent.write(&bytes[..bytes.len().min(UNSENT_BYTES)])
    }

    fn flush(&mut self) -> io::Result<()> {
        let unsent = std::mem::take(&mut self.unsent);
        let mut rest = &unsent[..];
        while !rest.is_empty() {
            match self.until_timeout(|wire| wire.write(rest))? {
                0 => return Err(ErrorKind::WriteZero.into()),
                len => rest = &rest[len..],
            }
        }
        self.until_timeout(|wire| wire.flush())
    }
}
