//! Lets the live page send commands: moves bytes between the browser's WebSocket and a *session*,
//! an ordinary client connection of this node, in both directions at once.
//!
//! Each direction buffers one read. The relay reads on only when the other side has taken those
//! bytes. So a browser that does not read its replies meets the same limits as any other client.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nodesync_client::tls::Wire;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::frames::{self, BINARY, CloseCode, PONG, WebSocketDecoder};
use super::relayed::RelayedClient;
use crate::clients::silence::LOGIN_TIMEOUT;
use crate::clients::unauthenticated::UnauthenticatedGuard;

/// The size of one read.
const READ_BYTES: usize = 64 << 10;

/// The relay ends if bytes wait and neither side takes any for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The time between two checks whether the session has logged in. The session records the login
/// after its reply, so no byte announces it.
const LOGIN_POLL: Duration = Duration::from_millis(100);

/// Relays until either side ends. `first` goes to the session before the bytes of the browser.
/// `login_guard`, the registration as an unauthenticated connection, is dropped at the login. The
/// socket must be non-blocking.
///
/// # Errors
/// The errors of the browser's socket; `TimedOut` without a login in time.
pub fn run(
    wire: Wire<'_, TcpStream>,
    session: &RelayedClient,
    first: Vec<u8>,
    login_guard: &mut Option<UnauthenticatedGuard>,
) -> io::Result<()> {
    let (frames, buffer) = (WebSocketDecoder::default(), vec![0; READ_BYTES]);
    let (requests, replies) = (first, Vec::new());
    let mut relay = Relay { wire, session, frames, buffer, requests, replies, has_ended: false };
    let login_by = Instant::now() + LOGIN_TIMEOUT;
    loop {
        login_guard.take_if(|_| session.has_slot());
        if login_guard.is_some() && Instant::now() > login_by {
            return Err(ErrorKind::TimedOut.into());
        }
        let has_moved = relay.pass_requests()? | relay.pass_replies()?;
        let is_flushed = at_once(relay.wire.flush())?.is_some() && relay.replies.is_empty();
        if relay.has_ended && is_flushed {
            return Ok(());
        }
        if !has_moved {
            relay.wait(is_flushed, login_guard.is_some())?;
        }
    }
}

struct Relay<'a> {
    wire: Wire<'a, TcpStream>,
    session: &'a RelayedClient,
    frames: WebSocketDecoder,
    buffer: Vec<u8>,
    /// Bytes on their way to the session.
    requests: Vec<u8>,
    /// Frames on their way to the browser.
    replies: Vec<u8>,
    /// True once `replies` has the last frame.
    has_ended: bool,
}

impl Relay<'_> {
    /// Moves bytes towards the session. False if none could move.
    fn pass_requests(&mut self) -> io::Result<bool> {
        if !self.requests.is_empty() {
            // A session that has ended takes no more, but its last reply may still wait.
            let written = at_once((&self.session.stream).write(&self.requests));
            let len = written.unwrap_or(Some(self.requests.len()));
            self.requests.drain(..len.unwrap_or(0));
            return Ok(len.is_some());
        }
        if self.has_ended {
            return Ok(false);
        }
        let Some(len) = at_once(self.wire.read(&mut self.buffer))? else { return Ok(false) };
        if len == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if let Err(end) = self.frames.read(&self.buffer[..len], &mut self.requests) {
            self.end(end);
        }
        Ok(true)
    }

    /// Moves bytes towards the browser. False if none could move.
    fn pass_replies(&mut self) -> io::Result<bool> {
        if !self.replies.is_empty() {
            let len = at_once(self.wire.write(&self.replies))?;
            self.replies.drain(..len.unwrap_or(0));
            return Ok(len.is_some());
        }
        if self.has_ended {
            return Ok(false);
        }
        if let Some(ping) = self.frames.ping.take() {
            frames::write(PONG, &ping, &mut self.replies);
            return Ok(true);
        }
        match at_once((&self.session.stream).read(&mut self.buffer)) {
            Ok(None) => return Ok(false),
            Ok(Some(0)) | Err(_) => self.end(CloseCode::Normal),
            Ok(Some(len)) => frames::write(BINARY, &self.buffer[..len], &mut self.replies),
        }
        Ok(true)
    }

    fn end(&mut self, end: CloseCode) {
        end.write(&mut self.replies);
        self.has_ended = true;
    }

    /// Waits until bytes can move.
    fn wait(&self, is_flushed: bool, awaits_login: bool) -> io::Result<()> {
        let (mut browser, mut session) = (PollFlags::empty(), PollFlags::empty());
        browser.set(PollFlags::IN, self.requests.is_empty() && !self.has_ended);
        browser.set(PollFlags::OUT, !is_flushed);
        session.set(PollFlags::IN, self.replies.is_empty() && !self.has_ended);
        session.set(PollFlags::OUT, !self.requests.is_empty());
        let mut sockets =
            [PollFd::new(self.wire.socket, browser), PollFd::new(&self.session.stream, session)];
        // `poll` reports a closed socket even without flags. A closed session's last replies may
        // still wait for the browser, so leave the session out, or this loop would spin.
        let count = if session.is_empty() { 1 } else { 2 };
        let is_stalled = !is_flushed || !self.requests.is_empty();
        let time = if awaits_login { Some(LOGIN_POLL) } else { is_stalled.then_some(STALL_MAX) };
        let time = time.and_then(|time| Timespec::try_from(time).ok());
        match poll(&mut sockets[..count], time.as_ref()) {
            Ok(0) if !awaits_login => Err(ErrorKind::TimedOut.into()),
            Ok(_) if sockets[0].revents().intersects(PollFlags::HUP | PollFlags::ERR) => {
                Err(ErrorKind::ConnectionAborted.into())
            }
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The result of a call on a socket that does not block. `None` if it would have to wait.
fn at_once<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}
