//! The connection to a master as plain bytes, after TLS and the login.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Error, Options};
use nodesync_protocol::psync::SILENCE_MAX;

/// The longest wait for bytes, before the thread looks whether it should stop.
const POLL: Duration = Duration::from_millis(20);

/// A connection whose reads end when the import does.
pub struct Socket<'a> {
    connection: Connection,
    stop: &'a AtomicBool,
    heard_at: Instant,
    /// False if a read gives up with `WouldBlock` after a moment.
    pub is_blocking: bool,
}

impl<'a> Socket<'a> {
    /// Connects and logs in.
    pub fn connect(address: &str, login: &Options, stop: &'a AtomicBool) -> io::Result<Socket<'a>> {
        let connection = Connection::connect(address, login).map_err(io::Error::other)?;
        Ok(Socket { connection, stop, heard_at: Instant::now(), is_blocking: true })
    }
}

impl Read for Socket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Err(io::Error::other("the import is ending"));
            }
            match self.connection.wait(POLL) {
                Ok(true) => break,
                Ok(false) if self.heard_at.elapsed() > SILENCE_MAX => {
                    return Err(io::Error::other("the source is silent"));
                }
                Ok(false) if self.is_blocking => {}
                Ok(false) => return Err(ErrorKind::WouldBlock.into()),
                Err(Error::Lost(error)) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Ok(0);
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        self.heard_at = Instant::now();
        Ok(self.connection.take_received(bytes))
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.connection.send(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
