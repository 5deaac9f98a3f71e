//! Lingering close: ends a connection so that its last reply still arrives.
//!
//! If the node closed a socket with unread input, the system would reset the connection, and the
//! client would lose its last replies (RFC 9293, §3.6.1; RFC 2525, §2.17). Most clients do not even
//! look for a reply before they have sent the whole request. So the node ends only its own
//! direction. It reads and drops the client's bytes until the client closes too, or until a limit
//! below is reached.

use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// A client that sends nothing for this long has read its replies, or never will.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The longest time for which a client may send more.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The most input bytes that are discarded before the connection is closed anyway.
const BYTES_MAX: usize = 1 << 30;

/// The size of one read.
const READ_BYTES: usize = 32 << 10;

/// The time and byte limits of a closing connection whose last reply has been sent.
pub struct Lingering {
    until: Instant,
    silent_until: Instant,
    silence_max: Duration,
    bytes_left: usize,
}

/// The state of a connection after a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LingerState {
    /// More bytes may be ready.
    Readable,
    /// No more bytes have come yet.
    Silent,
    /// The connection can be closed.
    Over,
}

impl Lingering {
    /// Begins to linger now.
    pub fn begin() -> Lingering {
        Lingering::within(TIME_MAX, SILENCE_MAX)
    }

    fn within(time_max: Duration, silence_max: Duration) -> Lingering {
        let now = Instant::now();
        let (until, silent_until) = (now + time_max, now + silence_max);
        Lingering { until, silent_until, silence_max, bytes_left: BYTES_MAX }
    }

    /// The time at which the connection is closed unless more bytes arrive.
    pub fn close_at(&self) -> Instant {
        self.until.min(self.silent_until)
    }

    /// Reads once, and drops the bytes.
    pub fn read_on(&mut self, stream: &mut impl Read) -> LingerState {
        match stream.read(&mut [0; READ_BYTES]) {
            Ok(0) => LingerState::Over,
            Ok(len) => {
                self.silent_until = Instant::now() + self.silence_max;
                self.bytes_left = self.bytes_left.saturating_sub(len);
                if self.bytes_left == 0 { LingerState::Over } else { LingerState::Readable }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => LingerState::Silent,
            Err(error) if error.kind() == ErrorKind::Interrupted => LingerState::Readable,
            Err(_) => LingerState::Over,
        }
    }
}

/// Lingers on a blocking socket until the connection can be closed.
///
/// # Errors
/// The errors of the socket. They mean that the other end has closed already.
pub fn close_gently(stream: &TcpStream) -> io::Result<()> {
    linger(stream, Lingering::begin())
}

fn linger(mut stream: &TcpStream, mut lingering: Lingering) -> io::Result<()> {
    stream.shutdown(Shutdown::Write)?;
    loop {
        let left = lingering.close_at().saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        stream.set_read_timeout(Some(left))?;
        if lingering.read_on(&mut stream) == LingerState::Over {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;
    use crate::tests::time::{SOON, in_time};

    /// The two ends of a connection.
    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (far, listener.accept().unwrap().0)
    }

    #[test]
    fn a_client_that_sends_for_long_before_it_reads_gets_the_last_reply() {
        let (mut far, mut near) = pair();
        let reply = in_time("the client has its reply", move || {
            let node = std::thread::spawn(move || {
                near.write_all(b"-ERR no\r\n").unwrap();
                // On a busy machine the client may pause for longer than a node waits.
                linger(&near, Lingering::within(SOON, SOON)).unwrap();
            });
            // This is more than the buffers of both ends hold.
            far.write_all(&vec![b'x'; 64 << 20]).expect("the node reads on");
            let mut reply = String::new();
            far.read_to_string(&mut reply).unwrap();
            drop(far);
            node.join().unwrap();
            reply
        });
        assert_eq!(reply, "-ERR no\r\n");
    }

    #[test]
    fn a_client_that_never_ends_is_left_behind() {
        let mut lingering = Lingering::begin();
        let began = lingering.close_at();
        assert_eq!(lingering.read_on(&mut io::repeat(b'x')), LingerState::Readable);
        assert!(lingering.close_at() >= began && lingering.close_at() <= lingering.until);
        let reads = BYTES_MAX / READ_BYTES;
        let ended = (0..reads).find(|_| lingering.read_on(&mut io::repeat(0)) == LingerState::Over);
        assert!(ended.is_some());
        assert_eq!(lingering.read_on(&mut io::empty()), LingerState::Over);
    }
}
