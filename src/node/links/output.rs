//! The stream of a link, and the bytes and the snapshot on their way into it.

use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::node::process::files::OutgoingSnapshot;
use crate::platform::sockets::send_without_waiting;
use crate::replica::Pull;
use crate::tls::Tls;
use crate::types::SnapshotMeta;
use crate::wire::LongMessage;

/// After a write, a larger buffer is freed.
const KEEP_BYTES: usize = 2 << 20;

/// The bytes of a long message that are written together. Other messages may come between two such
/// parts.
const PIECES_BYTES: usize = 240 << 10;

/// The stream, and the bytes on their way into it. The holder of its lock has the right to write.
#[derive(Default)]
pub struct LinkOutput {
    stream: Option<Arc<TcpStream>>,
    tls: Option<Tls>,
    /// The bytes to be written.
    pub out: Vec<u8>,
    /// Records of TLS that are not written yet. They come before the other bytes.
    sealed: Vec<u8>,
    /// The rest of a long message, whose next pieces are already in `out`.
    pub long: Option<LongMessage>,
    /// The snapshot to be sent next.
    pub snapshot_wanted: Option<SnapshotMeta>,
    /// The snapshot that is being sent, and the term in which the sending began.
    pub snapshot: Option<(u64, OutgoingSnapshot)>,
}

impl LinkOutput {
    /// An output with a stream, and nothing to write.
    pub fn new(stream: &Arc<TcpStream>, tls: Option<Tls>) -> LinkOutput {
        LinkOutput { stream: Some(Arc::clone(stream)), tls, ..LinkOutput::default() }
    }

    /// False while the link has no stream.
    pub fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// True if a snapshot is to be sent, or is being sent.
    pub fn has_snapshot(&self) -> bool {
        self.snapshot.is_some() || self.snapshot_wanted.is_some()
    }

    /// True if the link's own thread must continue.
    pub fn needs_thread(&self) -> bool {
        !self.out.is_empty()
            || !self.sealed.is_empty()
            || self.long.is_some()
            || self.has_snapshot()
    }

    /// Adds a message or a snapshot that was pulled from the core.
    pub fn put(&mut self, pulled: Pull) {
        match pulled {
            Pull::Message(envelope) => self.long = LongMessage::encode(envelope, &mut self.out),
            Pull::Snapshot(meta) => self.snapshot_wanted = Some(meta),
        }
    }

    /// Appends the next pieces of a long message to the other bytes.
    pub fn put_pieces(&mut self) {
        let out = &mut self.out;
        self.long.take_if(|long| !long.put_pieces(PIECES_BYTES, out));
    }

    /// Writes all bytes, and waits for the peer. After each time-out of the socket, `goes_on` gets
    /// the time since the peer has last taken a byte, and decides whether to continue.
    ///
    /// # Errors
    /// The errors of the socket, and the last time-out.
    pub fn write(&mut self, goes_on: impl Fn(Duration) -> bool) -> io::Result<()> {
        self.seal()?;
        let Some(mut stream) = self.stream.as_deref() else { return Ok(()) };
        let bytes = if self.tls.is_some() { &self.sealed } else { &self.out };
        let (mut at, mut progress) = (0, Instant::now());
        while at < bytes.len() {
            match stream.write(&bytes[at..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => (at, progress) = (at + len, Instant::now()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if !goes_on(progress.elapsed()) {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        self.written();
        Ok(())
    }

    /// Writes as many bytes as the socket takes at once.
    pub fn write_at_once(&mut self) {
        // A link whose TLS has ended is broken: see below.
        if self.seal().is_err() {
            return;
        }
        let Some(stream) = &self.stream else { return };
        let bytes = if self.tls.is_some() { &mut self.sealed } else { &mut self.out };
        let mut at = 0;
        while at < bytes.len() {
            match send_without_waiting(stream, &bytes[at..]) {
                Ok(len) => at += len,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The socket is full or broken. Keep the bytes: the link's thread will continue and
                // find out. Only that thread ends a link.
                Err(_) => {
                    bytes.drain(..at);
                    return;
                }
            }
        }
        self.written();
    }

    /// Makes records of the bytes to be written, if the stream has TLS.
    fn seal(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        tls.seal(&self.out, &mut self.sealed)?;
        self.out.clear();
        Ok(())
    }

    fn written(&mut self) {
        for bytes in [&mut self.out, &mut self.sealed] {
            bytes.clear();
            bytes.shrink_to(KEEP_BYTES);
        }
    }
}
