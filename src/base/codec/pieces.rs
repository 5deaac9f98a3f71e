//! Consumers of an encoding that is too long for a buffer.
//!
//! A value encodes itself by calling a function with one piece after the other, straight from its
//! own memory. Each `encode` below is such an encoder. It cannot be stopped, so after an error the
//! remaining pieces are skipped.

use std::borrow::Cow;
use std::io::{self, Write};

/// The pieces of an encoding, for a consumer that may stop between them.
pub type Pieces<'a> = Box<dyn Iterator<Item = Cow<'a, [u8]>> + Send + 'a>;

/// A header, and then pieces of a value's own memory.
pub fn with_header<'a>(
    header: Vec<u8>,
    rest: impl Iterator<Item = &'a [u8]> + Send + 'a,
) -> Pieces<'a> {
    Box::new(std::iter::once(Cow::Owned(header)).chain(rest.map(Cow::Borrowed)))
}

/// The length of an encoding.
pub fn len(encode: impl FnOnce(&mut dyn FnMut(&[u8]))) -> usize {
    let mut len = 0;
    encode(&mut |piece| len += piece.len());
    len
}

/// Calls `put` with each piece, up to its first error.
pub fn try_each<E>(
    encode: impl FnOnce(&mut dyn FnMut(&[u8])),
    mut put: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    encode(&mut |piece| {
        if result.is_ok() {
            result = put(piece);
        }
    });
    result
}

/// Cuts an encoding into parts of `part_len` bytes, wherever its pieces end. Calls `put` with each
/// part but the last, and returns that one. It is empty only if the encoding is.
pub fn in_parts<E>(
    encode: impl FnOnce(&mut dyn FnMut(&[u8])),
    part_len: usize,
    mut put: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<Vec<u8>, E> {
    let mut part = Vec::new();
    try_each(encode, |mut piece| {
        while let Some((fitting, rest @ [_, ..])) = piece.split_at_checked(part_len - part.len()) {
            part.extend_from_slice(fitting);
            put(&part)?;
            part.clear();
            piece = rest;
        }
        part.extend_from_slice(piece);
        Ok::<(), E>(())
    })?;
    Ok(part)
}

/// A writer that only counts its bytes.
#[derive(Debug, Default)]
pub struct ByteCount(pub usize);

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
