//! TLS (RFC 8446, and RFC 5246 for old clients), with the crate `rustls`.
//!
//! [`Tls`] is one end of a connection. It converts between bytes and records, and owns no socket.
//! [`Wire`] joins it to a socket for one read or write; without TLS, a wire is just the socket. So
//! the same code serves clear text and TLS, on blocking and on non-blocking sockets.
//!
//! [`Certificates`] reads the files, and replaces them while connections stay open.
//!
//! Not supported: revocation lists, the authorities of the system, resumption across nodes.

mod certificates;
mod chain;
mod files;
mod pem;
mod protocols;
mod server_only;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod text;
mod user_field;

use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

pub use certificates::Certificates;
#[doc(hidden)] // For the node.
pub use certificates::Peers;
pub use chain::NotAfter;
pub use files::{Files, TlsFileError, TlsRequirement};
// `Config` has exposed these types under their released names.
#[doc(hidden)] // For the node.
pub use files::{Stamp, stamp};
#[doc(hidden)]
pub use files::{TlsFileError as Unfit, TlsRequirement as Demand};
pub use protocols::Protocols;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
pub use text::as_utf8;
pub use user_field::UserField;

/// The first byte of a TLS connection: the record type of a handshake (RFC 8446 §5.1). No
/// clear-text request begins with it.
pub const FIRST_BYTE: u8 = 0x16;

/// One end of a TLS connection.
#[derive(Debug)]
pub struct Tls(Box<Connection>);

impl Tls {
    /// The end that has accepted the connection.
    ///
    /// # Errors
    /// `rustls` refuses the settings.
    pub fn accept(config: Arc<ServerConfig>) -> io::Result<Tls> {
        let connection = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Tls(Box::new(connection.into())))
    }

    /// The end that has connected to `host`, a name or an IP address. The other end must present a
    /// certificate for it.
    ///
    /// # Errors
    /// `host` cannot be in a certificate.
    pub fn dial(config: Arc<ClientConfig>, host: &str) -> io::Result<Tls> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Tls(Box::new(connection.into())))
    }

    /// True if the other end has presented a certificate. A wrong certificate would have ended the
    /// connection.
    pub fn has_certificate(&self) -> bool {
        self.0.peer_certificates().is_some()
    }

    /// The certificates that the other end has presented.
    #[doc(hidden)] // For the node.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        self.0.peer_certificates().unwrap_or_default()
    }

    /// The names in a field of the other end's certificate, if it has one and the field is set.
    pub fn certified_names(&self, field: UserField) -> Option<Vec<String>> {
        // Only the end of the handshake proves that the other end has the certificate's key.
        if field == UserField::Off || self.is_handshaking() {
            return None;
        }
        Some(field.names(self.0.peer_certificates()?.first()?))
    }

    /// True until the handshake is complete. Before that, no data can be sent.
    pub fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// True once the other end's whole hello has arrived.
    #[doc(hidden)] // For the node.
    pub fn has_hello(&self) -> bool {
        self.0.protocol_version().is_some()
    }

    /// Encrypts `bytes` and appends the records to `out`, for a caller that writes to the socket
    /// itself.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn seal(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.0.writer().write(bytes)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                len => bytes = &bytes[len..],
            }
            while self.0.wants_write() {
                self.0.write_tls(out)?;
            }
        }
        Ok(())
    }

    /// Writes the records that are ready.
    fn write_on(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.0.wants_write() {
            match self.0.write_tls(&mut RecordWriter(&mut *socket)) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits for data. Empty at the end of the stream. A cut connection counts as its end too (RFC
    /// 8446 §6.1): all protocols here have lengths, so they notice a missing part.
    fn received<S: Read + Write>(&mut self, socket: &mut S) -> io::Result<&[u8]> {
        loop {
            match self.0.reader().fill_buf().map(<[u8]>::is_empty) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(&[]),
                Err(error) => return Err(error),
                Ok(_) => return self.0.reader().into_first_chunk(),
            }
            self.take_in(socket)?;
        }
    }

    /// Reads from the socket once, and decrypts.
    fn take_in<S: Read + Write>(&mut self, socket: &mut S) -> io::Result<()> {
        // The other end may still wait for our part of the handshake.
        match self.write_on(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        let len = self.0.read_tls(socket)?;
        if let Err(error) = self.0.process_new_packets() {
            // Send the alert, which tells the other end the reason.
            let _ = self.write_on(socket);
            return Err(match files::worthless(&error) {
                Some(why) => io::Error::new(ErrorKind::InvalidData, why),
                None => io::Error::new(ErrorKind::InvalidData, error),
            });
        }
        if len == 0 && self.0.is_handshaking() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }
}

/// A socket whose next bytes can be read without removing them.
pub trait Peek {
    /// See [`TcpStream::peek`].
    ///
    /// # Errors
    /// The errors of the socket.
    fn peek(&self, bytes: &mut [u8]) -> io::Result<usize>;
}

impl Peek for TcpStream {
    fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        TcpStream::peek(self, bytes)
    }
}

#[cfg(feature = "server")]
impl Peek for mio::net::TcpStream {
    fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        mio::net::TcpStream::peek(self, bytes)
    }
}

/// Sends a lone record by `send`. `rustls` always writes vectors, and `writev` takes a longer way
/// through the kernel.
struct RecordWriter<'a>(&'a mut dyn Write);

impl Write for RecordWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        match records {
            [record] => self.0.write(record),
            _ => self.0.write_vectored(records),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A socket that notes whether its latest read was short, and so has taken all that had arrived.
struct Draining<S> {
    socket: S,
    is_drained: bool,
}

impl<S: Read> Read for Draining<S> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.socket.read(bytes)?;
        self.is_drained = len < bytes.len();
        Ok(len)
    }
}

impl<S: Write> Write for Draining<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.socket.write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

/// A socket, with or without TLS.
pub struct Wire<'a, S> {
    /// The socket.
    pub socket: &'a S,
    /// `None` for clear text.
    pub tls: Option<&'a mut Tls>,
}

// No bounds: with them, inferring `S` overflows on macOS, where a library implements `Read` for
// references to its own generic wrapper. For that reason callers of `look` and `caller` name `S`.
impl<'a, S> Wire<'a, S> {
    /// Joins a socket to its TLS, if it has any.
    pub fn new(socket: &'a S, tls: &'a mut Option<Tls>) -> Wire<'a, S> {
        Wire { socket, tls: tls.as_mut() }
    }
}

impl<'a, S> Wire<'a, S>
where
    &'a S: Read + Write,
{
    /// Reads bytes without removing them: the next read returns them again.
    ///
    /// # Errors
    /// The errors of the socket; `InvalidData` if the handshake fails.
    pub fn peek(&mut self, bytes: &mut [u8]) -> io::Result<usize>
    where
        S: Peek,
    {
        let Some(tls) = &mut self.tls else { return self.socket.peek(bytes) };
        let received = tls.received(&mut { self.socket })?;
        let len = received.len().min(bytes.len());
        bytes[..len].copy_from_slice(&received[..len]);
        Ok(len)
    }

    /// Reads once from a socket that does not block. The flag is false if nothing more has arrived,
    /// which spares the caller a read in vain.
    ///
    /// # Errors
    /// As for `read`.
    pub fn read_arrived(&mut self, bytes: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut socket = Draining { socket: self.socket, is_drained: false };
        let Some(tls) = &mut self.tls else {
            return Ok((socket.read(bytes)?, !socket.is_drained));
        };
        // Decrypted bytes may be waiting. Then this leaves the socket alone, which may hold more.
        if tls.received(&mut socket)?.is_empty() {
            return Ok((0, true));
        }
        let len = tls.0.reader().read(bytes)?;
        let is_used_up =
            tls.0.reader().fill_buf().is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
        Ok((len, !(is_used_up && socket.is_drained)))
    }

    /// Finishes the handshake, for the end that has connected. The socket must block.
    ///
    /// # Errors
    /// The errors of the socket; `InvalidData` if either end refuses the other.
    pub fn shake(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        while tls.0.is_handshaking() {
            tls.take_in(&mut { self.socket })?;
        }
        tls.write_on(&mut { self.socket })
    }

    /// Sends a last text and ends the connection. During the handshake it sends no text, because
    /// the other end would take it for a damaged record.
    pub fn end_with(&mut self, text: &[u8]) {
        if self.tls.as_ref().is_none_or(|tls| !tls.is_handshaking()) {
            let _ = self.write(text);
        }
        self.end();
    }

    /// Sends `close_notify`, so that the other end can tell an orderly end from a cut connection
    /// (RFC 8446 §6.1).
    pub fn end(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.0.send_close_notify();
            let _ = tls.write_on(&mut { self.socket });
        }
    }
}

impl<'a, S> Read for Wire<'a, S>
where
    &'a S: Read + Write,
{
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return { self.socket }.read(bytes) };
        if tls.received(&mut { self.socket })?.is_empty() {
            return Ok(0);
        }
        tls.0.reader().read(bytes)
    }
}

/// A write may return before the socket has taken all records: call `flush` after the last one.
impl<'a, S> Write for Wire<'a, S>
where
    &'a S: Read + Write,
{
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tls.is_none() {
            return { self.socket }.write(bytes);
        }
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return { self.socket }.write_vectored(pieces) };
        // Send earlier records first. If the reader is slow, this blocks or returns `WouldBlock`.
        tls.write_on(&mut { self.socket })?;
        let len = tls.0.writer().write_vectored(pieces)?;
        match tls.write_on(&mut { self.socket }) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(len),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.write_on(&mut { self.socket }),
            None => Ok(()),
        }
    }
}
