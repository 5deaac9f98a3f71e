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
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use nodesync_base::codec::sharing::{self, LONG_LEN, SHARED_LEN_MIN};
use nodesync_base::codec::{ByteForm, Malformed, fallible};
use nodesync_base::types::{Consumer, Relayed, Reserved, WorkingMemory};

use super::codec::{self, Frame, frame, head, kind, put_content};
use super::{FrameError, HEAD_LEN};
use crate::replica::Envelope;

/// The bytes of the message in one piece. The whole frame fits into the reader's common buffer.
const PIECE_LEN: usize = 60 << 10;

/// The place of the kind in a message, behind its group.
const KIND_AT: usize = 4;

/// Spread writes and publications take this many times their length: as they arrive, and decoded.
const DECODED_COPIES: usize = 2;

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
        Some(LongMessage::of_parts(parts))
    }

    /// The message of a long publication, which shares its fields. `None` for a short one.
    pub fn of_relayed(relayed: &Relayed) -> Option<LongMessage> {
        let Relayed { boot, number, publication } = relayed;
        let fields = [&publication.channel, &publication.message];
        if fields.iter().map(|field| field.len()).sum::<usize>() < LONG_LEN {
            return None;
        }
        let (mut out, mut parts) = (Vec::new(), Vec::new());
        head(&mut out, kind::RELAYED, 0);
        boot.put(&mut out);
        number.put(&mut out);
        publication.is_sharded.put(&mut out);
        for field in fields {
            out.put_u32_le(u32::try_from(field.len()).expect("limits keep values below 4 GiB"));
            parts.extend([mem::take(&mut out).into(), Bytes::from_owner(field.clone())]);
        }
        // An empty part would become an empty piece.
        parts.retain(|part| !part.is_empty());
        Some(LongMessage::of_parts(parts))
    }

    fn of_parts(parts: Vec<Bytes>) -> LongMessage {
        LongMessage { total: parts.iter().map(Bytes::len).sum(), parts: parts.into() }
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
    pub memory: Arc<WorkingMemory>,
    total: usize,
    arrived: usize,
    bytes: Vec<u8>,
    /// The working memory of the message. Without it, its pieces are dropped.
    reserved: Option<Reserved>,
}

impl Gathered {
    /// Takes in the checked part of a frame, if that is a piece. The last one returns the whole
    /// message, unless that is dropped; the others return `Some(None)`.
    pub fn take(
        &mut self,
        body: &[u8],
        bytes_max: usize,
    ) -> Result<Option<Option<Frame>>, FrameError> {
        // Group u32, kind u8, term u64, then the length.
        let Some((mut start, piece)) = body.split_at_checked(4 + 1 + 8 + 8) else {
            return Ok(None);
        };
        if start[KIND_AT] != kind::PIECE {
            return Ok(None);
        }
        start.advance(4 + 1 + 8);
        let total = start.get_u64_le() as usize;
        if total > bytes_max {
            return Err(FrameError::TooLong(total));
        }
        let is_first = self.arrived == 0;
        let fits = (is_first || total == self.total) && self.arrived + piece.len() <= total;
        if piece.is_empty() || !fits {
            return Err(Malformed("piece").into());
        }
        if is_first {
            (self.total, self.reserved) = (total, self.reserve(piece, total));
        }
        self.arrived += piece.len();
        self.keep(piece)?;
        if self.arrived < total {
            return Ok(Some(None));
        }
        self.arrived = 0;
        let Some(_reserved) = self.reserved.take() else { return Ok(Some(None)) };
        let message = Bytes::from(mem::take(&mut self.bytes));
        // Its writes or its publication are copied. Without memory the link closes, as in `keep`.
        let frame = fallible::decode(|| codec::decode(&message))?;
        Ok(Some(Some(frame)))
    }

    /// The working memory for a message that begins with this piece. `None` drops the message.
    fn reserve(&self, first: &[u8], total: usize) -> Option<Reserved> {
        match first.get(KIND_AT) {
            // These come after the answer to their client. A write will be spread again, and a
            // publication is promised at most once.
            Some(&(kind::SPREAD | kind::RELAYED)) => {
                self.memory.try_overdraw(Consumer::Request, DECODED_COPIES * total)
            }
            // The others belong to the log, or to a request that has its memory at every member.
            _ => Some(Reserved::default()),
        }
    }

    fn keep(&mut self, piece: &[u8]) -> Result<(), FrameError> {
        let Some(reserved) = &mut self.reserved else { return Ok(()) };
        // A buffer that kept growing would copy all earlier pieces at once, into pages that the
        // system has yet to provide. Meanwhile this thread hears no heartbeat, and 64 MB can take
        // longer than an election timeout. A mere announcement allocates nothing.
        if self.arrived > LONG_LEN {
            // Without memory the link closes, and the peer sends the message again.
            let grown = self.bytes.try_reserve_exact(self.total - self.bytes.len());
            grown.or(Err(fallible::NO_MEMORY))?;
        }
        self.bytes.extend_from_slice(piece);
        reserved.set_unallocated(reserved.bytes().saturating_sub(self.arrived));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_moves_at_most_a_megabyte_of_earlier_pieces() {
        let (content, mut whole) = (vec![7; 8 * LONG_LEN], Vec::new());
        codec::encode_repair(&content, &mut whole);
        let mut long = LongMessage::of_parts(vec![whole.split_off(HEAD_LEN).into()]);
        let (mut gathered, mut piece, len) = (Gathered::default(), Vec::new(), long.total);
        while long.put_pieces(1, &mut piece) {
            assert_eq!(gathered.take(&piece[HEAD_LEN..], len), Ok(Some(None)));
            let has_full_capacity = gathered.bytes.capacity() >= len;
            assert_eq!(has_full_capacity, gathered.bytes.len() > LONG_LEN);
            piece.clear();
        }
        let expected = Frame::Repair(content.into());
        assert_eq!(gathered.take(&piece[HEAD_LEN..], len), Ok(Some(Some(expected))));
    }
}
