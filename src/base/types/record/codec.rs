//! The byte form of records, which the log, snapshots and messages share.

use bytes::{BufMut, Bytes};

use super::tombstone::MARK_LEN;
use super::{DEADLINE_LEN, Head, Record, Write, Writes};
use crate::codec::resumable::Encoder;
use crate::codec::sharing::{self, LONG_LEN, SHARED_LEN_MIN, Share};
use crate::codec::{Malformed, Reader, StreamReader, fallible, put_bytes};
use crate::types::{KeyType, UnixTime, Version};
use crate::values::{Chunks, ObjectType};

/// The code of a tombstone, of a string, of an expiring one, and of an object with the tag 0.
pub(super) const TOMBSTONE: u8 = 0;
pub(super) const STRING: u8 = 1;
pub(super) const EXPIRING_STRING: u8 = 2;
const FIRST_OBJECT: u8 = 3;

/// The code of a tombstone with a mark. It is the highest one: snapshots need the eighth bit.
const MARKED_TOMBSTONE: u8 = 127;

/// A longer string is read from a stream into chunks. Most commands prefer one piece, but that
/// takes a buffer of the same length first.
const WHOLE_STRING_LEN_MAX: usize = 16 << 20;

/// That length for a string from another group. A node that runs may have no long block left, and
/// would copy a staged string in one piece again when it is published.
const ARRIVING_STRING_LEN_MAX: usize = 256 << 10;

impl Record {
    /// The smallest byte form, in bytes.
    pub const ENCODED_LEN_MIN: usize = 8 + 1 + 4;

    /// The length of the byte form, in bytes.
    pub fn encoded_len(&self) -> usize {
        let value_len = match self.encoded_value_len() {
            Some(len) => 4 + len,
            None => self.mark().map_or(0, |_| MARK_LEN),
        };
        let deadline_len = self.deadline().map_or(0, |_| DEADLINE_LEN);
        Record::ENCODED_LEN_MIN + self.key().len() + value_len + deadline_len
    }

    /// The length of its string, or of the encoding of its object. `None` for a tombstone.
    #[inline]
    pub fn encoded_value_len(&self) -> Option<usize> {
        if let Head::Stub(stub) = self.head() {
            return Some(stub.len as usize);
        }
        match self.content() {
            Some(value) => Some(value.len()),
            None => self.object().map(|object| object.encoded_len()),
        }
    }

    /// Appends the byte form: version u64; code of the form u8; key; value, if there is one;
    /// deadline u64, if there is one. Key and value stand behind their lengths u32. A marked
    /// tombstone ends with its mark u64.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_head(out);
        self.encode_value(out);
    }

    /// Appends the fields of the byte form that stand before the value.
    #[inline]
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.version().0);
        out.put_u8(self.code());
        put_bytes(out, self.key());
    }

    /// The code of the form: 0 for a tombstone, 1 for a text, 2 for a text with a deadline, then
    /// the same for each type of object, in the order of their tags. A marked tombstone has 127.
    pub fn code(&self) -> u8 {
        // The number of a flat form is its code only up to streams, whose tag has a gap after it.
        if let Head::Flat { form, .. } = self.head()
            && (STRING..=super::Form::ExpiringStream as u8).contains(&(*form as u8))
        {
            return *form as u8;
        }
        let code = match self.key_type() {
            None if self.is_marked() => MARKED_TOMBSTONE,
            None => TOMBSTONE,
            Some(KeyType::String) => STRING,
            Some(KeyType::Object(of)) => FIRST_OBJECT + 2 * of.tag(),
        };
        code + u8::from(self.deadline().is_some())
    }

    /// Appends the value behind its length u32, and the deadline.
    pub fn encode_value(&self, out: &mut Vec<u8>) {
        if !matches!(self.head(), Head::Flat { .. }) {
            out.reserve(self.encoded_len());
        }
        self.stream_value(|piece| out.extend_from_slice(piece));
    }

    /// Calls `put` with the bytes of [`Record::encode_value`] in pieces.
    #[inline]
    pub fn stream_value(&self, mut put: impl FnMut(&[u8])) {
        let record = if self.is_stub() { &self.load_or_raise() } else { self };
        if let Some(value) = record.content() {
            put(&length(value.len()));
            value.pieces(0).for_each(&mut put);
        } else if let Some(object) = record.object() {
            put(&length(object.encoded_len()));
            object.encode(&mut put);
        } else if let Some(mark) = record.mark() {
            put(&mark.0.to_le_bytes());
        }
        if let Some(deadline) = self.deadline() {
            put(&deadline.0.to_le_bytes());
        }
    }

    /// A resumable encoder of the bytes of [`Record::encode`].
    pub fn encoder(&self) -> Encoder {
        let record = self.clone();
        Encoder::new(|out| async move {
            let (record, mut head) = (record.loaded(), Vec::new());
            record.encode_head(&mut head);
            out.put(&head).await;
            if let Some(value) = record.content() {
                out.put(&length(value.len())).await;
                for piece in value.pieces(0) {
                    out.put(piece).await;
                }
            } else if let Some(object) = record.object() {
                out.put(&length(object.encoded_len())).await;
                out.put_all(object.pieces()).await;
            } else if let Some(mark) = record.mark() {
                out.put(&mark.0.to_le_bytes()).await;
            }
            if let Some(deadline) = record.deadline() {
                out.put(&deadline.0.to_le_bytes()).await;
            }
        })
    }

    /// Reads one record.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Record, Malformed> {
        let version = Version(reader.u64("version")?);
        let code = reader.u8("kind of a write")?;
        let key = reader.bytes("key")?;
        if code == MARKED_TOMBSTONE {
            return Ok(Record::marked(version, key, Version(reader.u64("mark")?)));
        }
        let value = if code == TOMBSTONE { &[] } else { reader.bytes("value")? };
        Record::of_code(version, key, code, value, reader)
    }

    /// The record with this encoded value. Reads its deadline, if the code announces one.
    fn of_code(
        version: Version,
        key: &[u8],
        code: u8,
        value: &[u8],
        reader: &mut Reader<'_>,
    ) -> Result<Record, Malformed> {
        if code == TOMBSTONE {
            return Ok(Record::new(version, key, None));
        }
        let object_type = Record::object_type_of(code)?;
        let deadline = has_deadline(code).then(|| reader.u64("deadline").map(UnixTime));
        let deadline = deadline.transpose()?;
        Ok(match object_type {
            None if value.len() >= LONG_LEN => {
                let record = Record::try_long_string(version, key, value, deadline);
                fallible::or_retry(record, || {
                    Record::expiring(version, key, Some(value), deadline)
                })?
            }
            None => Record::expiring(version, key, Some(value), deadline),
            Some(of) => Record::of_object(version, key, of.decode(value)?, deadline),
        })
    }

    /// Reads one record from a stream.
    pub fn read(input: &mut StreamReader<'_>) -> Result<Record, Malformed> {
        let (version, code) = (Version(input.u64("version")?), input.u8("kind of a record")?);
        let key = input.bytes("key")?.to_vec();
        Record::read_rest(version, &key, code, input, ARRIVING_STRING_LEN_MAX)
    }

    /// Reads value and deadline of a record with this code from a stream.
    pub fn read_value(
        version: Version,
        key: &[u8],
        code: u8,
        input: &mut StreamReader<'_>,
    ) -> Result<Record, Malformed> {
        Record::read_rest(version, key, code, input, WHOLE_STRING_LEN_MAX)
    }

    fn read_rest(
        version: Version,
        key: &[u8],
        code: u8,
        input: &mut StreamReader<'_>,
        whole_len_max: usize,
    ) -> Result<Record, Malformed> {
        if code == TOMBSTONE {
            return Ok(Record::new(version, key, None));
        }
        if code == MARKED_TOMBSTONE {
            return Ok(Record::marked(version, key, Version(input.u64("mark")?)));
        }
        let len = input.u32("value")? as usize;
        if let Some(object_type) = Record::object_type_of(code)? {
            let object = input.within(len, "value", |input| object_type.read(input))?;
            return Ok(Record::of_object(
                version,
                key,
                object,
                Record::read_deadline(code, input)?,
            ));
        }
        if len > whole_len_max {
            let chunks = Chunks::take(input, len, "value")?;
            return Ok(Record::chunked(version, key, chunks, Record::read_deadline(code, input)?));
        }
        let deadline_len = if has_deadline(code) { DEADLINE_LEN } else { 0 };
        let (value, deadline) = input.take(len + deadline_len, "value")?.split_at(len);
        Record::of_code(version, key, code, value, &mut Reader::new(deadline))
    }

    /// Reads the deadline after a value, if the code announces one.
    pub fn read_deadline(
        code: u8,
        input: &mut StreamReader<'_>,
    ) -> Result<Option<UnixTime>, Malformed> {
        has_deadline(code).then(|| input.u64("deadline").map(UnixTime)).transpose()
    }

    /// The type of object that a code names; `None` for a string or a tombstone.
    #[inline]
    pub fn object_type_of(code: u8) -> Result<Option<ObjectType>, Malformed> {
        let of_object = |code| ObjectType::of_tag(code / 2).ok_or(Malformed("kind of a record"));
        code.checked_sub(FIRST_OBJECT).map(of_object).transpose()
    }
}

/// The field before a value of this length.
#[inline]
fn length(len: usize) -> [u8; 4] {
    u32::try_from(len).expect("longer ones are written in parts").to_le_bytes()
}

/// True if a deadline follows the value with this code.
fn has_deadline(code: u8) -> bool {
    code.is_multiple_of(2)
}

/// Appends writes behind their number, u32.
pub fn encode_writes(writes: &[Write], out: &mut Vec<u8>) {
    share_writes(writes, out, &mut sharing::copy);
}

/// Appends writes behind their number, but passes long strings to `share`.
pub fn share_writes(writes: &[Write], out: &mut Vec<u8>, share: Share<'_>) {
    out.put_u32_le(u32::try_from(writes.len()).expect("limits keep batches far below 2^32"));
    for write in writes {
        // The bytes of a flat record are its key and its value.
        let is_long =
            write.0.slice.len() >= SHARED_LEN_MIN && matches!(write.head(), Head::Flat { .. });
        if is_long && let Some(value) = write.value() {
            write.encode_head(out);
            out.put_u32_le(value.len() as u32);
            share(out, &Bytes::from_owner(FlatString(write.clone())));
            if let Some(deadline) = write.deadline() {
                out.put_u64_le(deadline.0);
            }
        } else {
            write.encode(out);
        }
    }
}

/// A record as the owner of its value's bytes.
struct FlatString(Record);

impl AsRef<[u8]> for FlatString {
    fn as_ref(&self) -> &[u8] {
        self.0.value().unwrap_or_default()
    }
}

/// Reads writes behind their number.
pub fn decode_writes(reader: &mut Reader<'_>) -> Result<Writes, Malformed> {
    let count = reader.count(Write::ENCODED_LEN_MIN, "writes")?;
    (0..count).map(|_| Write::decode(reader)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_one_byte_form() {
        for (value, deadline) in
            [(None, None), (Some(&b""[..]), None), (Some(b"v"), Some(UnixTime(u64::MAX)))]
        {
            let record = Record::expiring(Version(7), b"key", value, deadline);
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            assert_eq!(bytes.len(), record.encoded_len());
            let mut resumed = Vec::new();
            record.encoder().fill(&mut resumed, usize::MAX);
            assert_eq!(resumed, bytes);
            let mut reader = Reader::new(&bytes);
            assert_eq!(Record::decode(&mut reader), Ok(record));
            assert!(reader.is_empty());
        }
    }
}
