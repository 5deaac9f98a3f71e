//! Encoding without a copy of long fields. An encoder appends short fields to its buffer, and
//! passes long ones to a [`Share`]. So the write-ahead log and the links send a long value from
//! the memory that the log holds anyway.

use bytes::Bytes;

/// An encoder copies a field below this length itself.
pub const SHARED_LEN_MIN: usize = 16 << 10;

/// From this length on, a message travels in pieces, and no write is copied without need.
pub const LONG_LEN: usize = 1 << 20;

/// Takes a long field, whose place is at the end of the buffer.
pub type Share<'a> = &'a mut dyn FnMut(&mut Vec<u8>, &Bytes);

/// The [`Share`] of a caller that needs the encoding in one piece.
pub fn copy(out: &mut Vec<u8>, field: &Bytes) {
    out.extend_from_slice(field);
}

/// Runs an encoder. An encoding below `long_len`, or without long fields, is appended to `out`.
/// Any other is appended to the empty `parts` instead.
#[inline]
pub fn encode(
    out: &mut Vec<u8>,
    parts: &mut Vec<Bytes>,
    long_len: usize,
    encoder: impl FnOnce(&mut Vec<u8>, Share<'_>),
) {
    let start = out.len();
    encoder(out, &mut |out, field| {
        if parts.is_empty() && out.len() - start + field.len() < long_len {
            return copy(out, field);
        }
        parts.push(out.split_off(start).into());
        parts.push(field.clone());
    });
    if !parts.is_empty() && out.len() > start {
        parts.push(out.split_off(start).into());
    }
}
