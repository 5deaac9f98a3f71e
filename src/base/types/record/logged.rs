//! The eventual writes of one log entry.
//!
//! An entry is measured, written and sent many times before it is dropped. If each of its writes
//! were a record, each of those passes would wait for memory once a write. So short writes stay in
//! their byte form, like the commands of a batch, and become records only when they are applied.
//! An entry with a long write holds records, so that outbox, log and store share the value.

use std::borrow::Borrow;
use std::slice;

use bytes::{BufMut, Bytes};

use super::codec::{EXPIRING_STRING, STRING, TOMBSTONE, decode_writes, share_writes};
use super::{Record, SHORT_LEN_MAX, Write, Writes};
use crate::codec::sharing::{SHARED_LEN_MIN, Share};
use crate::codec::{Malformed, Reader};
use crate::types::{UnixTime, Version};

/// The length of the number before the writes.
const COUNT_LEN: usize = size_of::<u32>();

/// The writes of a merge entry, in order. Cheap to clone and to measure.
///
/// Invariant: the writes alone decide the form, so equal writes make equal values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedWrites {
    form: LoggedForm,
    count: usize,
    encoded_len: usize,
    newest: Version,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LoggedForm {
    /// The byte form, if each write is a [`ShortWrite`].
    Encoded(Bytes),
    Records(Writes),
}

impl LoggedWrites {
    /// Copies short writes, and shares the others.
    pub fn new(writes: &[impl Borrow<Write>]) -> LoggedWrites {
        let mut encoded_len = COUNT_LEN;
        let mut newest = Version::default();
        let mut are_short = true;
        for write in writes.iter().map(Borrow::borrow) {
            let len = write.encoded_len();
            encoded_len += len;
            newest = newest.max(write.version());
            are_short &= len <= SHORT_LEN_MAX && write.code() <= EXPIRING_STRING;
        }
        let form = if are_short {
            let mut bytes = Vec::with_capacity(encoded_len);
            bytes.put_u32_le(u32::try_from(writes.len()).expect("limits keep batches below 2^32"));
            writes.iter().for_each(|write| write.borrow().encode(&mut bytes));
            LoggedForm::Encoded(bytes.into())
        } else {
            LoggedForm::Records(writes.iter().map(|write| write.borrow().clone()).collect())
        };
        LoggedWrites { form, count: writes.len(), encoded_len, newest }
    }

    /// Reads writes behind their number. Short ones stay a slice of `frame`, which `reader` must be
    /// reading.
    pub fn decode(reader: &mut Reader<'_>, frame: &Bytes) -> Result<LoggedWrites, Malformed> {
        let mut ahead = Reader::new(reader.rest());
        let count = ahead.count(Write::ENCODED_LEN_MIN, "writes")?;
        let mut newest = Version::default();
        for _ in 0..count {
            // The decoder of records also names the field of a malformed write.
            let Some(write) = ShortWrite::decode(&mut ahead) else {
                return decode_writes(reader).map(LoggedWrites::from);
            };
            newest = newest.max(write.version);
        }
        let encoded_len = reader.rest().len() - ahead.rest().len();
        let form = LoggedForm::Encoded(frame.slice_ref(reader.take(encoded_len, "writes")?));
        Ok(LoggedWrites { form, count, encoded_len, newest })
    }

    /// Appends the bytes of [`share_writes`].
    pub fn encode(&self, out: &mut Vec<u8>, share: Share<'_>) {
        match &self.form {
            LoggedForm::Encoded(bytes) if bytes.len() < SHARED_LEN_MIN => out.put_slice(bytes),
            LoggedForm::Encoded(bytes) => share(out, bytes),
            LoggedForm::Records(writes) => share_writes(writes, out, share),
        }
    }

    /// The length of the byte form, in bytes.
    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// The highest version among the writes; zero if there are none.
    pub fn newest(&self) -> Version {
        self.newest
    }

    /// The writes, in order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = LoggedWrite<'_>> {
        let (mut encoded, mut records): (_, slice::Iter<'_, Write>) = match &self.form {
            LoggedForm::Encoded(bytes) => (Reader::new(&bytes[COUNT_LEN..]), [].iter()),
            LoggedForm::Records(writes) => (Reader::new(&[]), writes.iter()),
        };
        (0..self.count).map(move |_| match records.next() {
            Some(record) => LoggedWrite::Record(record),
            None => LoggedWrite::Short(
                ShortWrite::decode(&mut encoded).expect("both constructors check the bytes"),
            ),
        })
    }

    /// The writes as records.
    pub fn to_records(&self) -> Vec<Write> {
        self.iter().map(|write| write.to_record(None)).collect()
    }
}

impl<T: AsRef<[Write]>> From<T> for LoggedWrites {
    fn from(writes: T) -> LoggedWrites {
        LoggedWrites::new(writes.as_ref())
    }
}

impl FromIterator<Write> for LoggedWrites {
    fn from_iter<I: IntoIterator<Item = Write>>(writes: I) -> LoggedWrites {
        Vec::from_iter(writes).into()
    }
}

/// One of the writes of an entry.
#[derive(Clone, Copy, Debug)]
pub enum LoggedWrite<'a> {
    /// The entry holds its bytes.
    Short(ShortWrite<'a>),
    /// The entry holds its record.
    Record(&'a Write),
}

impl<'a> LoggedWrite<'a> {
    /// Its version.
    #[inline]
    pub fn version(&self) -> Version {
        match self {
            LoggedWrite::Short(write) => write.version,
            LoggedWrite::Record(record) => record.version(),
        }
    }

    /// Its key.
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        match self {
            LoggedWrite::Short(write) => write.key,
            LoggedWrite::Record(record) => record.key(),
        }
    }

    /// Its record. A new one takes the memory of `spare`, if [`Record::reused`] can.
    #[inline]
    pub fn to_record(&self, spare: Option<Record>) -> Record {
        match *self {
            LoggedWrite::Short(ShortWrite { version, key, value, deadline }) => spare
                .and_then(|spare| spare.reused(version, key, value?, deadline))
                .unwrap_or_else(|| Record::expiring(version, key, value, deadline)),
            LoggedWrite::Record(record) => record.clone(),
        }
    }
}

/// A string or a plain tombstone whose byte form has at most 4 KiB.
#[derive(Clone, Copy, Debug)]
pub struct ShortWrite<'a> {
    version: Version,
    key: &'a [u8],
    value: Option<&'a [u8]>,
    deadline: Option<UnixTime>,
}

impl<'a> ShortWrite<'a> {
    /// Reads the bytes of [`Record::encode`]. `None` for any other write, and for a malformed one.
    #[inline]
    fn decode(reader: &mut Reader<'a>) -> Option<ShortWrite<'a>> {
        let unread = reader.rest().len();
        let version = Version(reader.u64("version").ok()?);
        let code = reader.u8("kind of a write").ok()?;
        let key = reader.bytes("key").ok()?;
        let value = match code {
            TOMBSTONE => None,
            STRING | EXPIRING_STRING => Some(reader.bytes("value").ok()?),
            _ => return None,
        };
        let deadline = match code {
            EXPIRING_STRING => Some(UnixTime(reader.u64("deadline").ok()?)),
            _ => None,
        };
        let is_short = unread - reader.rest().len() <= SHORT_LEN_MAX;
        is_short.then_some(ShortWrite { version, key, value, deadline })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::sharing;
    use crate::types::encode_writes;

    fn short_writes() -> Vec<Write> {
        vec![
            Write::new(Version(3), b"string", Some(b"v")),
            Write::new(Version(9), b"tombstone", None),
            Write::new(Version(4), b"", Some(b"")),
            Write::expiring(Version(5), b"expiring", Some(b"v"), Some(UnixTime(77))),
        ]
    }

    /// A write whose byte form has this length.
    fn write_of_len(len: usize) -> Write {
        let empty_len = Write::new(Version(6), b"k", Some(b"")).encoded_len();
        Write::new(Version(6), b"k", Some(&vec![7; len - empty_len]))
    }

    fn decode(bytes: &[u8]) -> Result<LoggedWrites, Malformed> {
        let frame = Bytes::copy_from_slice(bytes);
        LoggedWrites::decode(&mut Reader::new(&frame), &frame)
    }

    #[test]
    fn both_forms_have_the_bytes_and_the_writes_of_a_list_of_records() {
        let cases = [
            (vec![], true),
            (vec![write_of_len(SHORT_LEN_MAX); 5], true),
            (vec![write_of_len(SHORT_LEN_MAX + 1)], false),
            (vec![Record::marked(Version(6), b"k", Version(2))], false),
        ];
        for (others, is_encoded) in cases {
            let writes = [short_writes(), others].concat();
            let logged = LoggedWrites::new(&writes);
            assert_eq!(matches!(logged.form, LoggedForm::Encoded(_)), is_encoded);
            assert_eq!((logged.to_records(), logged.newest()), (writes.clone(), Version(9)));

            let (mut expected, mut bytes) = (Vec::new(), Vec::new());
            encode_writes(&writes, &mut expected);
            logged.encode(&mut bytes, &mut sharing::copy);
            assert_eq!((&bytes, logged.encoded_len()), (&expected, expected.len()));

            let frame = Bytes::from([&bytes[..], b"next"].concat());
            let mut reader = Reader::new(&frame);
            assert_eq!(LoggedWrites::decode(&mut reader, &frame), Ok(logged));
            assert_eq!(reader.rest(), b"next");
        }
    }

    #[test]
    fn damaged_bytes_fare_as_those_of_a_list_of_records() {
        let mut bytes = Vec::new();
        encode_writes(&short_writes(), &mut bytes);
        for at in 0..bytes.len() {
            let changed = |byte: u8| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            for damaged in [bytes[..at].to_vec(), changed(0), changed(2), changed(3), changed(255)]
            {
                let expected = decode_writes(&mut Reader::new(&damaged)).map(|it| it.to_vec());
                assert_eq!(decode(&damaged).map(|it| it.to_records()), expected);
            }
        }
    }

    #[test]
    fn a_long_value_is_not_copied() {
        let long = write_of_len(SHORT_LEN_MAX + 1);
        let logged = LoggedWrites::new(&[&long]);
        assert_eq!(logged.to_records()[0].key().as_ptr(), long.key().as_ptr());
    }

    #[test]
    fn a_spare_record_changes_no_write() {
        let writes = short_writes();
        for (logged, write) in LoggedWrites::new(&writes).iter().zip(&writes) {
            for len in 0..20 {
                let spare = Record::new(Version(1), b"", Some(&vec![1; len]));
                assert_eq!(logged.to_record(Some(spare)), *write);
            }
        }
    }
}
