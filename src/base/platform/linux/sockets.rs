//! Sockets, and waits for them.

use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use mio::{Events, Poll};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::net::{SendAncillaryBuffer, SendFlags, send, sendmsg};

/// True if a server with `SO_REUSEADDR` can listen on a port that another socket has bound.
pub const CAN_SHARE_BOUND_PORT: bool = true;

/// Sends as many bytes as a blocking socket takes at once, and raises no SIGPIPE.
///
/// # Errors
/// `WouldBlock` if it takes none, and the errors of the socket.
pub fn send_without_waiting(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    Ok(send(stream, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?)
}

/// Sends several slices as [`send_without_waiting`] sends one.
pub fn send_slices_without_waiting(
    stream: &TcpStream,
    slices: &[IoSlice<'_>],
) -> io::Result<usize> {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    Ok(sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), flags)?)
}

/// True if the other end has closed or reset a connection that does not block.
pub fn has_hung_up(stream: &mio::net::TcpStream) -> bool {
    let mut ended = [PollFd::new(stream, PollFlags::RDHUP)];
    rustix::event::poll(&mut ended, Some(&Timespec::default())) == Ok(1)
}

/// The address of a Unix socket that has a name but no file.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Waits as [`Poll::poll`] does, with a time-out that is not rounded up to milliseconds.
pub fn poll_precisely(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    // epoll_wait takes milliseconds; ppoll takes nanoseconds.
    let timeout = timeout.try_into().map_err(io::Error::other)?;
    rustix::event::poll(&mut [PollFd::new(poll.registry(), PollFlags::IN)], Some(&timeout))?;
    poll.poll(events, Some(Duration::ZERO))
}
