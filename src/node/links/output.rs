//! The output buffer of a peer link: the socket, and the bytes and the snapshot that wait for it.
//!
//! Two kinds of threads write here. Any thread may write as much as the socket takes without
//! blocking. The link's own thread writes the rest, and may wait for the peer. Large fields of
//! entries are shared with the log instead of copied, and leave by vectored writes.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use nodesync_base::platform::sockets::{send_slices_without_waiting, send_without_waiting};
use nodesync_base::types::{Relayed, SnapshotMeta};
use nodesync_client::tls::Tls;
use nodesync_raft::replica::{Pull, StoredAppend};
use nodesync_raft::wire::{LongMessage, encode_relayed};

use crate::process::files::OutgoingSnapshot;

/// After a write, a larger buffer shrinks to this capacity.
const KEEP_BYTES: usize = 2 << 20;

/// A long message is sent in portions of this many bytes. Other messages may come between two
/// portions.
const PIECES_BYTES: usize = 240 << 10;

/// The most parts of one vectored write.
const PARTS_MAX: usize = 128;

/// The queue that a long message comes from. The later messages of that queue must wait for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Replica,
    Publications,
}

/// The socket of a link, and its unsent bytes. The holder of its lock has the right to write.
#[derive(Default)]
pub struct LinkOutput {
    stream: Option<Arc<TcpStream>>,
    tls: Option<Tls>,
    /// The bytes to be written.
    pub out: Vec<u8>,
    /// The bytes to be written before `out`. The long parts are shared with the log.
    parts: VecDeque<Bytes>,
    /// Encrypted TLS records that are not written yet. They come before the other bytes.
    sealed: Vec<u8>,
    /// The parts of long messages that have not been put into `out` yet, one of each source at
    /// most. Their pieces must not mix, so they take turns.
    long: VecDeque<(Source, LongMessage)>,
    /// The next append, whose entries the link's thread must read from the disk.
    pub stored: Option<Box<StoredAppend>>,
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

    /// True if the latest message from the Raft replica is not whole in the output yet.
    pub fn has_unfinished_message(&self) -> bool {
        self.has_long(Source::Replica) || self.stored.is_some()
    }

    /// True if the latest publication is not whole in the output yet.
    pub fn has_unfinished_publication(&self) -> bool {
        self.has_long(Source::Publications)
    }

    fn has_long(&self, source: Source) -> bool {
        self.long.iter().any(|(of, _)| *of == source)
    }

    /// True if the link's own thread must continue.
    pub fn needs_thread(&self) -> bool {
        !self.out.is_empty()
            || !self.parts.is_empty()
            || !self.sealed.is_empty()
            || !self.long.is_empty()
            || self.stored.is_some()
            || self.has_snapshot()
    }

    /// The length of the frames that are neither written nor encrypted yet.
    pub fn waiting_bytes(&self) -> usize {
        self.out.len() + self.parts.iter().map(Bytes::len).sum::<usize>()
    }

    /// Adds a message or a snapshot that was pulled from the Raft replica.
    pub fn put(&mut self, pulled: Pull) {
        match pulled {
            Pull::Message(envelope) => match LongMessage::encode(envelope, &mut self.out) {
                Some(message) if !message.needs_pieces() => {
                    let mut rest = message.into_frame(&mut self.out);
                    self.parts.push_back(Bytes::copy_from_slice(&self.out));
                    self.parts.append(&mut rest);
                    self.out.clear();
                }
                Some(message) => self.long.push_back((Source::Replica, message)),
                None => {}
            },
            Pull::Stored(append) => self.stored = Some(append),
            Pull::Snapshot(meta) => self.snapshot_wanted = Some(meta),
        }
    }

    /// Adds a publication.
    pub fn put_publication(&mut self, relayed: &Relayed) {
        match LongMessage::of_relayed(relayed) {
            Some(message) => self.long.push_back((Source::Publications, message)),
            None => encode_relayed(relayed, &mut self.out),
        }
    }

    /// Appends the next pieces of a long message to the other bytes.
    pub fn put_pieces(&mut self) {
        let out = &mut self.out;
        self.long.pop_front_if(|(_, long)| !long.put_pieces(PIECES_BYTES, out));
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
        while at < bytes.len() || !self.parts.is_empty() {
            let written = if self.parts.is_empty() {
                stream.write(&bytes[at..]).inspect(|len| at += len)
            } else {
                write_parts(&mut self.parts, &mut |slices| stream.write_vectored(slices))
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => progress = Instant::now(),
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
        // If TLS has failed, the link is broken. The link's thread will find that out, and end it.
        if self.seal().is_err() {
            return;
        }
        let Some(stream) = &self.stream else { return };
        let bytes = if self.tls.is_some() { &mut self.sealed } else { &mut self.out };
        let mut at = 0;
        while at < bytes.len() || !self.parts.is_empty() {
            let written = if self.parts.is_empty() {
                send_without_waiting(stream, &bytes[at..]).inspect(|len| at += len)
            } else {
                write_parts(&mut self.parts, &mut |slices| {
                    send_slices_without_waiting(stream, slices)
                })
            };
            match written {
                Ok(_) => {}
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

    /// Encrypts the waiting bytes into TLS records, if the stream has TLS.
    fn seal(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        for part in &self.parts {
            tls.seal(part, &mut self.sealed)?;
        }
        self.parts.clear();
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

/// Writes once, and drops the written bytes from `parts`. Returns their number.
fn write_parts(
    parts: &mut VecDeque<Bytes>,
    write: &mut dyn FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
) -> io::Result<usize> {
    let slices: Vec<_> = parts.iter().take(PARTS_MAX).map(|part| IoSlice::new(part)).collect();
    let written = write(&slices)?;
    let mut left = written;
    while let Some(part) = parts.pop_front_if(|part| part.len() <= left) {
        left -= part.len();
    }
    if let Some(part) = parts.front_mut() {
        part.advance(left);
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use nodesync_base::types::{NodeId, Proposal, RequestId};
    use nodesync_raft::replica::{Envelope, Message};
    use nodesync_raft::wire::encode;
    use socket2::SockRef;

    use super::*;

    #[test]
    fn long_fields_leave_without_a_copy_and_in_their_places() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        SockRef::from(&near).set_send_buffer_size(64 << 10).unwrap();
        let mut far = listener.accept().unwrap().0;
        let (mut output, mut expected) = (LinkOutput::new(&Arc::new(near), None), Vec::new());
        for seq in 0..100 {
            let proposal = |len: u64| Proposal {
                id: RequestId { node: NodeId(1), boot: 1, seq },
                floor: 0,
                commands: (0..len).map(|at| (at % 251 + seq) as u8).collect(),
            };
            let lens = [[9, 9, 9], [20_000, 9, 17_000], [9, 33_000, 9]][seq as usize % 3];
            let message = Message::Forward(lens.map(proposal).into());
            let envelope = Envelope { from: NodeId(1), to: NodeId(2), term: 1, message };
            encode(&envelope, &mut expected);
            output.put(Pull::Message(envelope));
            // Nobody reads yet, so the socket soon takes only a part.
            output.write_at_once();
        }
        assert!(output.needs_thread() && output.out.capacity() < 4 << 10);
        let mut received = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(move || output.write(|_| true).unwrap());
            far.read_to_end(&mut received).unwrap();
        });
        assert!(received == expected);
    }
}
