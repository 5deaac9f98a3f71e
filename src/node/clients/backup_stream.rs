//! Passes a backup or an RDB file from the thread that encodes it to the thread that sends it: to a
//! client, or to the node that collects a backup of all Raft groups.
//!
//! A backup may be too large for memory, and the sending thread must not wait long for the encoder.
//! So the bytes travel in pieces through a bounded channel, and a read that comes too early fails
//! with `WouldBlock`. The encoder may also spill the rest to a temporary file.

use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use nodesync_base::types::SnapshotMeta;
use nodesync_groups::SnapshotBytes;
use nodesync_raft::wal::{FileDisk, FileReader};

/// The size of one piece of a backup. It is small because the sending thread serves other clients
/// too.
pub const PIECE_BYTES: usize = 64 << 10;

/// The most pieces that wait for the reader.
const PIECES_AHEAD: usize = 32;

/// The longest wait for a piece: about the time of one disk read.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// A message from the encoding thread to the reader.
#[derive(Debug)]
pub enum BackupPart {
    /// The next bytes.
    Piece(Vec<u8>),
    /// All remaining bytes, in a file without a name.
    Spilled(FileReader<FileDisk>),
    /// Encoding has failed, and no more bytes come.
    Failed(io::Error),
}

/// The reading end of a backup. Dropping it ends the encoding thread.
#[derive(Debug)]
pub struct BackupStream {
    /// The index and term of the last entry that the backup contains.
    pub meta: SnapshotMeta,
    total: u64,
    parts: Receiver<BackupPart>,
    spilled: Option<FileReader<FileDisk>>,
    /// The bytes from `buffer_offset` on. The bytes of the latest read stay, because another Raft
    /// group repeats its call if the response was lost.
    buffer: Vec<u8>,
    buffer_offset: u64,
    /// The end of the latest read.
    next_offset: u64,
}

impl BackupStream {
    /// Creates the sending and the reading end for a backup of `total` bytes.
    pub fn channel(meta: SnapshotMeta, total: u64) -> (Sender<BackupPart>, BackupStream) {
        let (sender, parts) = bounded(PIECES_AHEAD);
        let (spilled, buffer, buffer_offset, next_offset) = Default::default();
        (sender, BackupStream { meta, total, parts, spilled, buffer, buffer_offset, next_offset })
    }

    /// True once all bytes are read.
    pub fn is_at_end(&self) -> bool {
        self.next_offset == self.total
    }

    /// The next piece, which is empty if it is not encoded yet; `None` after the last.
    pub fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        let rest @ 1.. = self.total - self.next_offset else { return Ok(None) };
        let mut piece = vec![0; rest.min(PIECE_BYTES as u64) as usize];
        match self.read_at(self.next_offset, &mut piece) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(Some(Vec::new())),
            read => read.map(|()| Some(piece)),
        }
    }

    /// The next piece, or a single byte while the encoding thread lags; `None` after the last.
    ///
    /// Older tools take an empty piece for the end of the file, and the caller must not wait long.
    /// So one piece stays in reserve, to be sent byte by byte. Only a pause of over a minute uses
    /// up the reserve, and then pieces are empty.
    pub fn next_piece_or_byte(&mut self) -> io::Result<Option<Vec<u8>>> {
        let reserve_end = self.total.min(self.next_offset + 2 * PIECE_BYTES as u64);
        loop {
            match self.fill((reserve_end - self.buffer_offset) as usize) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                filled => return filled.and_then(|()| self.next_piece()),
            }
            if let Some(&byte) = self.buffer.get((self.next_offset - self.buffer_offset) as usize) {
                self.next_offset += 1;
                return Ok(Some(vec![byte]));
            }
            // The file begins without a reserve, so wait for the bytes of its first piece.
            if self.next_offset >= PIECE_BYTES as u64 {
                return Ok(Some(Vec::new()));
            }
        }
    }

    /// Lets the buffer grow to at least `len` bytes.
    fn fill(&mut self, len: usize) -> io::Result<()> {
        while self.buffer.len() < len {
            if let Some(file) = &mut self.spilled {
                let mut missing = vec![0; len - self.buffer.len()];
                return file.read_exact(&mut missing).map(|()| self.buffer.append(&mut missing));
            }
            match self.parts.recv_timeout(WAIT_MAX) {
                Ok(BackupPart::Piece(piece)) => self.buffer.extend_from_slice(&piece),
                Ok(BackupPart::Spilled(file)) => self.spilled = Some(file),
                Ok(BackupPart::Failed(error)) => return Err(error),
                Err(RecvTimeoutError::Timeout) => return Err(ErrorKind::WouldBlock.into()),
                Err(RecvTimeoutError::Disconnected) => return Err(ErrorKind::UnexpectedEof.into()),
            }
        }
        Ok(())
    }
}

impl SnapshotBytes for BackupStream {
    fn total(&self) -> u64 {
        self.total
    }

    fn read_at(&mut self, offset: u64, piece: &mut [u8]) -> io::Result<()> {
        if !(self.buffer_offset..=self.next_offset).contains(&offset) {
            return Err(io::Error::new(ErrorKind::InvalidInput, "a backup is read in order"));
        }
        self.buffer.drain(..(offset - self.buffer_offset) as usize);
        self.buffer_offset = offset;
        self.fill(piece.len())?;
        piece.copy_from_slice(&self.buffer[..piece.len()]);
        self.next_offset = offset + piece.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_encoder_does_not_look_like_the_end_of_the_file() {
        let file: Vec<u8> = (0..251).cycle().take(3 * PIECE_BYTES).collect();
        let meta = SnapshotMeta { index: 1, term: 1 };
        let (sender, mut stream) = BackupStream::channel(meta, file.len() as u64);
        let (early, late) = file.split_at(2 * PIECE_BYTES);
        let mut next = || stream.next_piece_or_byte().unwrap();
        sender.send(BackupPart::Piece(early.to_vec())).unwrap();
        let mut pieces: Vec<Vec<u8>> = std::iter::from_fn(&mut next).take(4).collect();
        sender.send(BackupPart::Piece(late.to_vec())).unwrap();
        pieces.extend(std::iter::from_fn(next));
        assert!(pieces.iter().all(|piece| !piece.is_empty()));
        assert!(pieces.concat() == file);
    }

    #[test]
    fn a_read_may_come_too_early_or_twice_but_not_out_of_order() {
        let (sender, mut stream) = BackupStream::channel(SnapshotMeta { index: 1, term: 1 }, 6);
        let mut read = |offset| {
            let mut piece = [0; 2];
            stream.read_at(offset, &mut piece).map(|()| piece).map_err(|error| error.kind())
        };
        sender.send(BackupPart::Piece(b"abc".to_vec())).unwrap();
        assert_eq!([0, 0, 2].map(&mut read), [Ok(*b"ab"), Ok(*b"ab"), Err(ErrorKind::WouldBlock)]);
        sender.send(BackupPart::Piece(b"d".to_vec())).unwrap();
        drop(sender);
        assert_eq!([0, 4].map(&mut read), [Err(ErrorKind::InvalidInput); 2]);
        assert_eq!([2, 4].map(&mut read), [Ok(*b"cd"), Err(ErrorKind::UnexpectedEof)]);
    }
}
