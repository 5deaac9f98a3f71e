//! Sockets, and waits for them.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::TcpStream;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use mio::{Events, Poll};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

/// macOS and the BSDs refuse a second bind to the same address, also with `SO_REUSEADDR`.
pub const CAN_SHARE_BOUND_PORT: bool = false;

/// A socket that polls as writable has at least this much space: the default of `SO_SNDLOWAT`.
const WRITABLE_BYTES: usize = 1024;

/// Sends only short messages. The caller must be the socket's only writer.
///
/// On macOS a send with `MSG_DONTWAIT` still waits for space in the socket's buffer. `O_NONBLOCK`
/// would also affect a thread that reads from the socket.
pub fn send_without_waiting(mut stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    let mut writable = [PollFd::new(stream, PollFlags::OUT)];
    let at_once = Some(&Timespec { tv_sec: 0, tv_nsec: 0 });
    if bytes.len() > WRITABLE_BYTES || rustix::event::poll(&mut writable, at_once)? == 0 {
        return Err(ErrorKind::WouldBlock.into());
    }
    // The standard library keeps this write from raising SIGPIPE.
    stream.write(bytes)
}

/// Sends nothing: only long messages come in slices.
pub fn send_slices_without_waiting(_: &TcpStream, _: &[IoSlice<'_>]) -> io::Result<usize> {
    Err(ErrorKind::WouldBlock.into())
}

/// True if the other end has reset a connection, or has closed it after bytes that are all read.
/// It never waits, not even on a blocking socket.
pub fn has_hung_up(stream: &mio::net::TcpStream) -> bool {
    let mut polled = [PollFd::new(stream, PollFlags::IN)];
    if rustix::event::poll(&mut polled, Some(&Timespec::default())) != Ok(1) {
        return false;
    }
    let peek = || recv(stream, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    polled[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
        || matches!(peek(), Ok((0, _)) | Err(Errno::CONNRESET))
}

/// Always fails.
pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(ErrorKind::Unsupported, "only Linux has abstract sockets"))
}

/// Just polls: kqueue takes nanoseconds.
pub fn poll_precisely(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    poll.poll(events, Some(timeout))
}
