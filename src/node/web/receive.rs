//! Receives the HTTP requests of a connection, each within a time limit.
//!
//! A thread waits for each request, and a client could occupy it for ever by sending single bytes.
//! So the whole head (request line and headers) has one deadline, also within TLS records.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nodesync_client::tls::{Peek, Wire};

use super::request::{HttpError, Request, parse};

/// A connection is closed after this time without another request.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The longest time from the beginning of a request's head to its end.
const HEAD_MAX: Duration = Duration::from_secs(10);

/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A blocking socket whose reads all end at one deadline.
pub struct DeadlineSocket<'a> {
    socket: &'a TcpStream,
    deadline: Cell<Instant>,
}

impl DeadlineSocket<'_> {
    /// Wraps a socket, with the deadline for the first request's head.
    pub fn new(socket: &TcpStream) -> DeadlineSocket<'_> {
        DeadlineSocket { socket, deadline: Cell::new(Instant::now() + HEAD_MAX) }
    }

    fn allow(&self, time: Duration) {
        self.deadline.set(Instant::now() + time);
    }

    /// Sets the time-out of the socket for the next read.
    ///
    /// # Errors
    /// `WouldBlock` after the deadline, as for a time-out of the socket.
    fn limit(&self) -> io::Result<()> {
        match self.deadline.get().saturating_duration_since(Instant::now()) {
            Duration::ZERO => Err(ErrorKind::WouldBlock.into()),
            left => self.socket.set_read_timeout(Some(left)),
        }
    }
}

impl Peek for DeadlineSocket<'_> {
    fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        self.limit()?;
        self.socket.peek(bytes)
    }
}

impl Read for &DeadlineSocket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.limit()?;
        { self.socket }.read(bytes)
    }
}

impl Write for &DeadlineSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        { self.socket }.write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        { self.socket }.write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The result of waiting for a request.
#[derive(Debug)]
pub enum NextRequest {
    Request(Request),
    /// An invalid or incomplete request.
    Bad(HttpError),
    /// The other end has closed, or has been silent for too long.
    End,
}

/// Reads the HTTP requests of one connection.
pub struct HttpRequests {
    received: Vec<u8>,
    /// True after the first request.
    is_further: bool,
    head_max: Duration,
}

impl Default for HttpRequests {
    fn default() -> HttpRequests {
        HttpRequests { received: Vec::new(), is_further: false, head_max: HEAD_MAX }
    }
}

impl HttpRequests {
    /// Waits for the next request.
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn next(&mut self, wire: &mut Wire<'_, DeadlineSocket<'_>>) -> io::Result<NextRequest> {
        // The first request is never idle: its first bytes have already come.
        let is_idle = std::mem::replace(&mut self.is_further, true) && self.received.is_empty();
        wire.socket.allow(if is_idle { IDLE_MAX } else { self.head_max });
        loop {
            match parse(&self.received) {
                Ok(Some((request, len))) => {
                    self.received.drain(..len);
                    return Ok(NextRequest::Request(request));
                }
                Ok(None) if self.received.len() >= HEAD_BYTES_MAX => {
                    let has_line = self.received.contains(&b'\n');
                    return Ok(self.refuse(if has_line { LONG_HEAD } else { LONG_TARGET }));
                }
                Ok(None) => {}
                Err(refusal) => return Ok(self.refuse(refusal)),
            }
            let mut bytes = [0; 4096];
            match wire.read(&mut bytes) {
                Ok(0) => return Ok(NextRequest::End),
                Ok(len) => {
                    // The first byte of a further request: its own deadline begins.
                    if is_idle && self.received.is_empty() {
                        wire.socket.allow(self.head_max);
                    }
                    self.received.extend_from_slice(&bytes[..len]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let is_silent = self.received.is_empty();
                    return Ok(if is_silent { NextRequest::End } else { self.refuse(LATE) });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Builds a refusal. A response to HEAD has no body, even with an error (RFC 9110 §9.3.2).
    fn refuse(&self, refusal: HttpError) -> NextRequest {
        let is_head = self.received.starts_with(b"HEAD ");
        NextRequest::Bad(if is_head { HttpError { reason: "", ..refusal } } else { refusal })
    }
}

const LATE: HttpError =
    HttpError { status: "408 Request Timeout", reason: "the request took too long to arrive\n" };
const LONG_TARGET: HttpError =
    HttpError { status: "414 URI Too Long", reason: "the request line is longer than 16 KB\n" };
const LONG_HEAD: HttpError = HttpError {
    status: "431 Request Header Fields Too Large",
    reason: "the headers are longer than 16 KB\n",
};

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::tests::time::in_time;

    /// The result if these bytes have come, and those of `dripping` come one by one without end.
    fn arrival(received: &'static [u8], dripping: &'static [u8]) -> NextRequest {
        in_time("a dripping request ends", move || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let near = listener.accept().unwrap().0;
            let drip = std::thread::spawn(move || {
                for byte in dripping.iter().cycle() {
                    if (&far).write(&[*byte]).is_err() {
                        break;
                    }
                    std::thread::sleep(Duration::from_millis(20));
                }
                far
            });
            let (timed, mut no_tls) = (DeadlineSocket::new(&near), None);
            let mut wire = Wire::new(&timed, &mut no_tls);
            let (received, head_max) = (received.to_vec(), Duration::from_millis(200));
            let mut requests = HttpRequests { received, head_max, ..HttpRequests::default() };
            let arrival = requests.next(&mut wire).unwrap();
            drop(near);
            drip.join().unwrap();
            arrival
        })
    }

    #[test]
    fn a_head_that_drips_ends_at_one_deadline() {
        let dripped = arrival(b"GET / HTTP/1.1\r\nHost: ", b"node");
        assert!(matches!(dripped, NextRequest::Bad(refusal) if refusal == LATE));
        assert!(matches!(arrival(b"", b""), NextRequest::End));
    }

    #[test]
    fn a_head_that_is_too_long_is_refused_by_its_part() {
        let long = |text: &str| {
            let mut received = text.as_bytes().to_vec();
            received.resize(HEAD_BYTES_MAX, b'a');
            let mut requests = HttpRequests { received, ..HttpRequests::default() };
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            match requests.next(&mut Wire::new(&DeadlineSocket::new(&socket), &mut None)).unwrap() {
                NextRequest::Bad(refusal) => refusal,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(long("GET /"), LONG_TARGET);
        assert_eq!(long("GET / HTTP/1.1\r\nHost: h\r\nLong: "), LONG_HEAD);
        assert_eq!(long("HEAD /"), HttpError { reason: "", ..LONG_TARGET });
    }
}
