//! NodeSync's own payloads: a version, the value, and a checksum. RESTORE takes them without a
//! conversion. DUMP returns them below feature level 8, and for types that Redis's format lacks.
//!
//! | part | |
//! |---|---|
//! | value | a text; or the tag of an object, u8, and its byte form |
//! | format u8 | 1 for a text, 2 for an object, 50 for the libraries of FUNCTION DUMP |
//! | checksum u32 | CRC32 (IEEE) of all before it, little-endian |

use std::borrow::Cow;
use std::iter;
use std::sync::Arc;

use bytes::BufMut;

use super::Value;
use crate::codec::pieces::Pieces;
use crate::codec::resumable::Encoder;
use crate::values::ObjectType;

/// The format of an object.
const FORMAT: u8 = 2;
const FORMAT_OF_TEXT: u8 = 1;
const FORMAT_OF_LIBRARIES: u8 = 50;
const CHECKSUM_LEN: usize = 4;

/// A value in a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dumped<'a> {
    /// A text.
    Text(&'a [u8]),
    /// The encoding of an object, which is not checked yet.
    Object(ObjectType, &'a [u8]),
}

/// Serialises a value.
pub fn pack(value: &Value) -> Value {
    // Large objects are serialised whole, so copy their bytes once.
    Value::filled(packed_len(value), |mut rest| {
        pieces(value).for_each(|piece| rest.put_slice(&piece))
    })
}

/// The length of a value's payload.
pub fn packed_len(value: &Value) -> usize {
    value.object().map_or(value.len(), |object| 1 + object.encoded_len()) + 1 + CHECKSUM_LEN
}

/// A resumable encoder of a value's payload.
pub fn encoder(value: Arc<Value>) -> Encoder {
    Encoder::new(|out| async move { out.put_all(pieces(&value)).await })
}

/// A value's payload in pieces.
pub fn pieces(value: &Value) -> Pieces<'_> {
    let byte = |byte: u8| iter::once(Cow::Owned(vec![byte]));
    let mut content: Pieces<'_> = match value.object() {
        Some(object) => {
            Box::new(byte(object.object_type().tag()).chain(object.pieces()).chain(byte(FORMAT)))
        }
        None => Box::new(value.content().pieces(0).map(Cow::Borrowed).chain(byte(FORMAT_OF_TEXT))),
    };
    let mut checksum = Some(crc32fast::Hasher::new());
    Box::new(iter::from_fn(move || match content.next() {
        Some(piece) => {
            checksum.as_mut()?.update(&piece);
            Some(piece)
        }
        None => Some(Cow::Owned(checksum.take()?.finalize().to_le_bytes().to_vec())),
    }))
}

/// The value in a payload. `None` if the payload is damaged.
pub fn unpack(bytes: &[u8]) -> Option<Dumped<'_>> {
    let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
    let (format, value) = content.split_last()?;
    let is_sound = u32::from_le_bytes(*checksum) == crc32fast::hash(content);
    match *format {
        FORMAT_OF_TEXT if is_sound => Some(Dumped::Text(value)),
        FORMAT if is_sound => {
            let (tag, value) = value.split_first()?;
            Some(Dumped::Object(ObjectType::of_tag(*tag)?, value))
        }
        _ => None,
    }
}

/// The payload with the encoded texts of libraries.
pub(super) fn pack_libraries(codes: &[u8]) -> Value {
    let mut payload = [codes, &[FORMAT_OF_LIBRARIES]].concat();
    payload.put_u32_le(crc32fast::hash(&payload));
    payload.into()
}

/// The reverse. `None` if the payload is damaged.
pub(super) fn unpack_libraries(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
    let is_sound = u32::from_le_bytes(*checksum) == crc32fast::hash(content);
    content.strip_suffix(&[FORMAT_OF_LIBRARIES]).filter(|_| is_sound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_packed_is_unpacked_and_nothing_else() {
        for value in [&b""[..], b"v", &[0; 100]] {
            let packed = pack(&Value::from(value));
            assert_eq!(unpack(&packed), Some(Dumped::Text(value)));
            for at in 0..packed.len() {
                let mut spoilt = packed.to_vec();
                spoilt[at] ^= 1;
                assert_eq!(unpack(&spoilt), None);
                assert_eq!(unpack(&packed[..at]), None);
            }
        }
        // SET x foobar, DUMP x of Redis 7.
        assert_eq!(unpack(b"\0\x06foobar\x0a\0\x42\x25\x9f\x15\x83\x5e\x20\x83"), None);
    }
}
