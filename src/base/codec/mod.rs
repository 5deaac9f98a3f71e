//! Reading and writing of the fixed-width little-endian fields that disk and wire formats share.
//!
//! Writing is `bytes::BufMut` on a `Vec<u8>` plus [`put_bytes`]; reading is [`Reader`], which never
//! panics and never allocates by a length that it has not checked against the bytes that it has.
//!
//! A value that may fill the memory is streamed instead: [`pieces`] writes it, and [`StreamReader`]
//! reads it. [`resumable`] writes it for a reader that must not block the thread.

mod borrowed;
pub mod fallible;
mod form;
pub mod pieces;
pub mod resumable;
pub mod sharing;
mod stream_reader;

use bytes::BufMut;
use thiserror::Error;

pub use borrowed::{BorrowedForm, borrowed_form, owned_form};
pub use form::{ByteForm, byte_form, put_count};
pub use stream_reader::StreamReader;

/// The bytes do not follow the format; the text names the field.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("malformed {0}")]
pub struct Malformed(pub &'static str);

/// Appends a length (u32) and the bytes themselves.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(u32::try_from(bytes.len()).expect("limits keep every field below 4 GiB"));
    out.put_slice(bytes);
}

/// A cursor over encoded bytes.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads from the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// The bytes that have not been read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// True when all bytes have been read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `len` bytes.
    pub fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], Malformed> {
        let (head, rest) = self.rest.split_at_checked(len).ok_or(Malformed(field))?;
        self.rest = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(Malformed(field))?;
        self.rest = rest;
        Ok(*head)
    }

    /// One byte.
    pub fn u8(&mut self, field: &'static str) -> Result<u8, Malformed> {
        Ok(self.array::<1>(field)?[0])
    }

    /// A byte that is 0 or 1.
    pub fn bool(&mut self, field: &'static str) -> Result<bool, Malformed> {
        match self.u8(field)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed(field)),
        }
    }

    /// Two bytes, little-endian.
    pub fn u16(&mut self, field: &'static str) -> Result<u16, Malformed> {
        self.array(field).map(u16::from_le_bytes)
    }

    /// Four bytes, little-endian.
    pub fn u32(&mut self, field: &'static str) -> Result<u32, Malformed> {
        self.array(field).map(u32::from_le_bytes)
    }

    /// Eight bytes, little-endian.
    pub fn u64(&mut self, field: &'static str) -> Result<u64, Malformed> {
        self.array(field).map(u64::from_le_bytes)
    }

    /// Bytes behind their u32 length, as [`put_bytes`] writes them.
    pub fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], Malformed> {
        let len = self.u32(field)?;
        self.take(len as usize, field)
    }

    /// A count of items of at least `item_len_min` bytes each; refused if the rest is too short for
    /// them.
    pub fn count(&mut self, item_len_min: usize, field: &'static str) -> Result<usize, Malformed> {
        let count = self.u32(field)? as usize;
        // Callers allocate by the count, so it must not exceed the bytes that are there.
        if count > self.rest.len() / item_len_min.max(1) {
            Err(Malformed(field))
        } else {
            Ok(count)
        }
    }

    /// Fails unless all bytes have been read.
    pub fn finish(&self, field: &'static str) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed(field)) }
    }
}
