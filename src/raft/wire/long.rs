//! Long messages travel in pieces, each a frame of its own. So heartbeats, votes and
//! acknowledgements wait for one piece at most, and no link holds a second copy of a long value.
//!
//! A piece is a frame of its own kind. Behind the sender's term follow the length of the whole
//! message (u64) and its next bytes. The pieces of one message come in order, with other frames in
//! between; those of two messages never mix.
//!
//! A message below a megabyte is one frame. Its long fields are not copied either.

use std::collections::VecDeque;
use std::mem;

use bytes::{Buf, BufMut, Bytes};
use nodesync_base::codec::Malformed;
use nodesync_base::codec::sharing::{self, LONG_LEN, SHARED_LEN_MIN};

use super::codec::{frame, head, kind, put_content};
use super::{FrameError, HEAD_LEN};
use crate::replica::Envelope;

/// The bytes of the message in one piece. The whole frame fits into the reader's common buffer.
const PIECE_LEN: usize = 60 << 10;

/// A message on its way to a peer that is long, or has long fields.
#[derive(Debug)]
pub struct LongMessage {
    /// The bytes that are not sent yet. The log holds the long parts too.
    parts: VecDeque<Bytes>,
    total: usize,
}

impl LongMessage {
    /// Appends the frame of a short message. A long one is returned and appends nothing yet.
    pub fn encode(envelope: Envelope, out: &mut Vec<u8>) -> Option<LongMessage> {
        let (start, mut parts) = (out.len(), Vec::new());
        frame(out, |out| {
            sharing::encode(out, &mut parts, SHARED_LEN_MIN, move |out, share| {
                put_content(&envelope, out, share);
            });
        });
        if parts.is_empty() {
            if out.len() - start < LONG_LEN {
                return None;
            }
            parts.push(out.split_off(start + HEAD_LEN).into());
        }
        out.truncate(start);
        Some(LongMessage { total: parts.iter().map(Bytes::len).sum(), parts: parts.into() })
    }

    /// True if other messages would wait too long behind it as one frame.
    pub fn needs_pieces(&self) -> bool {
        HEAD_LEN + self.total >= LONG_LEN
    }

    /// Appends the head of one frame for the whole message, and returns the rest of that frame.
    pub fn into_frame(self, out: &mut Vec<u8>) -> VecDeque<Bytes> {
        let mut checksum = crate::checksum::hasher();
        self.parts.iter().for_each(|part| checksum.update(part));
        out.put_u32_le(u32::try_from(self.total).expect("limits keep every frame below 4 GiB"));
        out.put_u32_le(checksum.finalize());
        self.parts
    }

    /// Appends the frames of the next pieces, about `bytes_max` together. False after the last one.
    pub fn put_pieces(&mut self, bytes_max: usize, out: &mut Vec<u8>) -> bool {
        let end = out.len() + bytes_max;
        while out.len() < end
            && let Some(part) = self.parts.front_mut()
        {
            let piece = part.split_to(part.len().min(PIECE_LEN));
            if part.is_empty() {
                self.parts.pop_front();
            }
            frame(out, |out| {
                head(out, kind::PIECE, 0);
                out.put_u64_le(self.total as u64);
                out.put_slice(&piece);
            });
        }
        !self.parts.is_empty()
    }
}

/// The pieces of a message that have arrived.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    total: usize,
    bytes: Vec<u8>,
}

impl Gathered {
    /// Takes in the checked part of a frame, if that is a piece. `Some(None)` means that more
    /// pieces follow; the last one returns the whole message.
    pub fn take(
        &mut self,
        body: &[u8],
        bytes_max: usize,
    ) -> Result<Option<Option<Bytes>>, FrameError> {
        // Group u32, kind u8, term u64, then the length.
        let Some((mut start, piece)) = body.split_at_checked(4 + 1 + 8 + 8) else {
            return Ok(None);
        };
        if start[4] != kind::PIECE {
            return Ok(None);
        }
        start.advance(4 + 1 + 8);
        let total = start.get_u64_le() as usize;
        if total > bytes_max {
            return Err(FrameError::TooLong(total));
        }
        let is_first = self.bytes.is_empty();
        let fits = (is_first || total == self.total) && self.bytes.len() + piece.len() <= total;
        if piece.is_empty() || !fits {
            return Err(Malformed("piece").into());
        }
        self.total = total;
        // A buffer that kept growing would copy all earlier pieces at once, into pages that the
        // system has yet to provide. Meanwhile this thread hears no heartbeat, and 64 MB can take
        // longer than an election timeout. A mere announcement reserves nothing.
        if self.bytes.len() + piece.len() > LONG_LEN {
            // Without memory the link closes, and the peer sends the message again.
            let reserved = self.bytes.try_reserve_exact(total - self.bytes.len());
            reserved.map_err(|_| FrameError::TooLong(total))?;
        }
        self.bytes.extend_from_slice(piece);
        let is_last = self.bytes.len() == total;
        Ok(Some(is_last.then(|| mem::take(&mut self.bytes).into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_moves_at_most_a_megabyte_of_earlier_pieces() {
        const LEN: usize = 8 * LONG_LEN;
        let mut long = LongMessage { parts: [Bytes::from(vec![7; LEN])].into(), total: LEN };
        let (mut gathered, mut piece) = (Gathered::default(), Vec::new());
        while long.put_pieces(1, &mut piece) {
            assert_eq!(gathered.take(&piece[HEAD_LEN..], LEN), Ok(Some(None)));
            let has_full_capacity = gathered.bytes.capacity() >= LEN;
            assert_eq!(has_full_capacity, gathered.bytes.len() > LONG_LEN);
            piece.clear();
        }
        assert_eq!(gathered.take(&piece[HEAD_LEN..], LEN), Ok(Some(Some(vec![7; LEN].into()))));
    }
}
