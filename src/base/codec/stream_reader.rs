//! Decodes bytes that arrive in pieces, so that a large value is never in memory beside its
//! encoding. Only the field that is being read must fit into the buffer.

use std::borrow::Cow;

use super::{Malformed, Reader};

/// The most memory that the buffer keeps after a long field.
const BUFFER_LEN_KEPT: usize = 4 << 20;

/// Appends the next piece to a buffer. False at the end.
type Refill<'a> = &'a mut dyn FnMut(&mut Vec<u8>) -> bool;

/// A cursor over an encoding of any length. Like [`Reader`] it never panics on bad input, and it
/// trusts no length: its buffer grows only as bytes arrive.
pub struct StreamReader<'a> {
    buffer: Cow<'a, [u8]>,
    /// The number of bytes of the buffer that have been read.
    at: usize,
    /// The most bytes that may still be read.
    limit: usize,
    /// `None` once the last piece has arrived.
    refill: Option<Refill<'a>>,
}

impl<'a> StreamReader<'a> {
    /// Reads bytes that are all in memory, without copying them.
    pub fn new(bytes: &'a [u8]) -> StreamReader<'a> {
        StreamReader { buffer: bytes.into(), at: 0, limit: usize::MAX, refill: None }
    }

    /// Lets `read` read the pieces of a source. Each call of `source` appends a piece to the
    /// buffer, or returns false at the end.
    ///
    /// # Errors
    /// The source's. `read` sees an early end then, and its result is dropped.
    pub fn over<T, E>(
        mut source: impl FnMut(&mut Vec<u8>) -> Result<bool, E>,
        read: impl FnOnce(&mut StreamReader<'_>) -> T,
    ) -> Result<T, E> {
        let mut latest = Ok(true);
        let mut refill = |buffer: &mut Vec<u8>| {
            latest = source(buffer);
            matches!(latest, Ok(true))
        };
        let value = read(&mut StreamReader { refill: Some(&mut refill), ..StreamReader::new(&[]) });
        latest.map(|_| value)
    }

    /// The next bytes, which stay unread: at least `len_min`, unless the input ends before.
    #[inline]
    pub fn peek(&mut self, len_min: usize) -> &[u8] {
        let len_min = len_min.min(self.limit);
        if self.buffer.len() - self.at < len_min && self.refill.is_some() {
            self.fill(len_min);
        }
        let unread = &self.buffer[self.at..];
        &unread[..unread.len().min(self.limit)]
    }

    #[cold]
    fn fill(&mut self, len_min: usize) {
        let buffer = self.buffer.to_mut();
        if self.at > 0 {
            buffer.drain(..std::mem::take(&mut self.at));
            buffer.shrink_to(BUFFER_LEN_KEPT);
        }
        while buffer.len() < len_min && self.refill.is_some() {
            self.refill.take_if(|refill| !refill(buffer));
        }
    }

    /// True when all bytes have been read.
    pub fn has_ended(&mut self) -> bool {
        self.peek(1).is_empty()
    }

    /// The next `len` bytes in one piece.
    #[inline]
    pub fn take(&mut self, len: usize, field: &'static str) -> Result<&[u8], Malformed> {
        if self.peek(len).len() < len {
            return Err(Malformed(field));
        }
        Ok(self.advance(len))
    }

    /// All remaining bytes in one piece, for an encoding that is known to be short.
    pub fn take_rest(&mut self) -> &[u8] {
        let len = self.peek(usize::MAX).len();
        self.advance(len)
    }

    #[inline]
    fn advance(&mut self, len: usize) -> &[u8] {
        (self.at, self.limit) = (self.at + len, self.limit - len);
        &self.buffer[self.at - len..self.at]
    }

    /// One byte.
    pub fn u8(&mut self, field: &'static str) -> Result<u8, Malformed> {
        Ok(self.take(1, field)?[0])
    }

    /// Four bytes, little-endian.
    pub fn u32(&mut self, field: &'static str) -> Result<u32, Malformed> {
        Reader::new(self.take(4, field)?).u32(field)
    }

    /// Eight bytes, little-endian.
    pub fn u64(&mut self, field: &'static str) -> Result<u64, Malformed> {
        Reader::new(self.take(8, field)?).u64(field)
    }

    /// Bytes after their u32 length, in one piece.
    pub fn bytes(&mut self, field: &'static str) -> Result<&[u8], Malformed> {
        let len = self.u32(field)?;
        self.take(len as usize, field)
    }

    /// Lets `read` read exactly the next `len` bytes, as if the input ended after them.
    pub fn within<T>(
        &mut self,
        len: usize,
        field: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        let after = self.limit.checked_sub(len).ok_or(Malformed(field))?;
        self.limit = len;
        let value = read(self)?;
        let unread = std::mem::replace(&mut self.limit, after);
        if unread == 0 { Ok(value) } else { Err(Malformed(field)) }
    }

    /// Fails unless all bytes have been read.
    pub fn finish(&mut self, field: &'static str) -> Result<(), Malformed> {
        if self.has_ended() { Ok(()) } else { Err(Malformed(field)) }
    }
}
