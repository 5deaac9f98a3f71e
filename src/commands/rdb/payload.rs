//! The payloads of DUMP and FUNCTION DUMP, as Redis and Valkey have them.
//!
//! | part | |
//! |---|---|
//! | content | a type and a value; or an opcode and the code of each library |
//! | version u16 | that of RDB, which also tells the family |
//! | checksum u64 | of all before it |
//!
//! RDB 10 lacks the time at which the consumer of a stream was last active. Redis and Valkey ignore
//! bytes after the value, so these times stand there, and NodeSync's own RESTORE keeps them.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::pieces::ByteCount;
use nodesync_base::codec::resumable::{Encoder, run_to_end};
use nodesync_base::types::libraries::{BYTES_MAX, LIBRARIES_MAX};
use nodesync_base::types::{UnixTime, Value, dump as own};
use nodesync_base::values::time_series::Links;
use nodesync_base::values::{CollectionRef, Consumer, Kind, ObjectRef, StreamRef};

use super::error::Error;
use super::format::{CHECKSUM, Family, Format, VALKEY_VERSION_MIN, opcodes, types};
use super::input::Input;
use super::item::{Content, Reason};
use super::output::Output;
use super::read_value::{Begun, Encoding};
use super::write_value::Writable;

/// A value may be this many times as long as its payload, so that the work for a request stays in
/// proportion to it. LZF reaches 88, and integers are two or three times as long in digits.
const EXPANSION_MAX: usize = 256;

/// Redis 8 leaves out the checksum of the payloads with which it migrates slots.
const UNCHECKED_VERSIONS: std::ops::Range<u16> = 12..VALKEY_VERSION_MIN;

/// Stands before the group, the name and the active time of a consumer.
const ACTIVE_TIME: u8 = b'A';

/// The payload of a string or an object, in the oldest version that holds all of it.
///
/// Redis 7.0 restores it, unless [`Format::Redis70`] cannot hold it: then it has a later version of
/// `family`, or that of Redis 8.8. A document or a time series needs its module there. A type that
/// RDB lacks has NodeSync's own payload.
pub fn dump(value: &Value, family: Family) -> Value {
    let mut payload = Vec::with_capacity(own::packed_len(value) + 32);
    write(value, family, &mut payload).expect("a vector takes all bytes");
    payload.into()
}

/// The payload of a core type for Redis 7.0, without whatever that cannot hold.
pub fn dump_for_redis_70(collection: CollectionRef<'_>) -> Vec<u8> {
    let (mut payload, format) = (Vec::new(), Format::Redis70);
    let value = Writable::Collection { collection, format, now: UnixTime(0) };
    let out = Output::new(&mut payload as &mut dyn Write);
    run_to_end(write_value(value, out)).expect("a vector takes all bytes");
    payload
}

/// A resumable encoder of the payload of [`dump`].
pub fn encoder(value: Arc<Value>, family: Family) -> Encoder {
    Encoder::new(move |out| async move {
        match writable(&value, family) {
            Some(value) => {
                write_value(value, Output::new(out)).await.expect("a window takes all bytes")
            }
            None => out.put_all(own::pieces(&value)).await,
        }
    })
}

/// The length of the payload of [`dump`]. It visits each element.
pub fn len(value: &Value, family: Family) -> usize {
    let Some(value) = writable(value, family) else { return own::packed_len(value) };
    let mut count = ByteCount::default();
    let out = Output::without_checksum(&mut count as &mut dyn Write);
    run_to_end(write_value(value, out)).expect("a count takes all bytes");
    count.0
}

/// Writes the payload of [`dump`] in pieces.
pub fn write(value: &Value, family: Family, sink: &mut dyn Write) -> io::Result<()> {
    match writable(value, family) {
        Some(value) => run_to_end(write_value(value, Output::new(sink))),
        None => own::pieces(value).try_for_each(|piece| sink.write_all(&piece)),
    }
}

/// A value with the format of its payload; `None` if RDB lacks its type.
fn writable(value: &Value, family: Family) -> Option<Writable<'_>> {
    let collection = match value.object() {
        None => return Some(Writable::String(value.content())),
        Some(ObjectRef::Json(document)) => return Some(Writable::Json(document)),
        Some(ObjectRef::Suggestions(set)) => return Some(Writable::Suggestions(set)),
        Some(object) => object.collection()?,
    };
    if let Some(series) = collection.series() {
        return Some(Writable::Series(series, None));
    }
    let writable = |format| Writable::Collection { collection, format, now: UnixTime(0) };
    let format = match (writable(Format::Redis70).loss(), family) {
        (None, _) => Format::Redis70,
        (Some(Reason::FieldExpiries), Family::Redis) => Format::Redis74,
        // Of the two forms of a disputed length only the newer one has a version that makes the
        // other servers refuse it. They would store the older one unchecked, and misread it later.
        (Some(Reason::FieldExpiries | Reason::DisputedLength), Family::Valkey) => Format::Valkey9,
        (Some(_), _) => Format::Redis88,
    };
    Some(writable(format))
}

/// The payload with the code of these libraries.
pub fn dump_libraries<'a>(mut codes: impl Iterator<Item = &'a [u8]>) -> Value {
    let mut payload = Vec::new();
    let mut out = Output::new(&mut payload);
    let written =
        codes.try_for_each(|code| out.byte(opcodes::FUNCTION2).and_then(|()| out.string(code)));
    written.and_then(|()| finish(out, Format::Redis70)).expect("a vector takes all bytes");
    payload.into()
}

async fn write_value(value: Writable<'_>, mut out: Output<impl Write>) -> io::Result<()> {
    out.byte(value.type_number())?;
    value.write(&mut out).await?;
    let Writable::Collection { collection, format, .. } = value else {
        return finish(out, Format::Redis70);
    };
    if let (Some(stream), Format::Redis70) = (collection.stream(), format) {
        write_active_times(stream, &mut out).await?;
    }
    finish(out, format)
}

/// Writes each active time that differs from the one that a reader of RDB 10 assumes.
async fn write_active_times(stream: StreamRef<'_>, out: &mut Output<impl Write>) -> io::Result<()> {
    for (group, _) in stream.groups() {
        for (name, Consumer { seen, active }) in stream.consumers(group) {
            if active != Some(seen) {
                out.byte(ACTIVE_TIME)?;
                out.long_string(group).await?;
                out.long_string(name).await?;
                out.optional_time(active)?;
            }
        }
    }
    Ok(())
}

/// Writes the version and the checksum.
fn finish(mut out: Output<impl Write>, format: Format) -> io::Result<()> {
    out.bytes(&format.version().to_le_bytes())?;
    out.finish().map(drop)
}

/// True if the bytes end with a version and the right checksum.
pub fn is_payload(payload: &[u8]) -> bool {
    open(payload).is_ok()
}

/// True if this payload holds a string. Its checksum is not verified.
pub fn is_of_string(payload: &[u8]) -> bool {
    payload.first() == Some(&types::STRING)
}

/// The content of a payload, if its checksum is right.
fn open(payload: &[u8]) -> Result<(Input<&[u8]>, u64), Error> {
    let (checked, checksum) = payload.split_last_chunk().ok_or(Error::NotRdb)?;
    let (content, version) = checked.split_last_chunk().ok_or(Error::NotRdb)?;
    let (checksum, version) = (u64::from_le_bytes(*checksum), u16::from_le_bytes(*version));
    let is_unchecked = checksum == 0 && UNCHECKED_VERSIONS.contains(&version);
    // The checksum of zeros is zero, so version 0 must not pass.
    if version == 0 || !is_unchecked && checksum != CHECKSUM.checksum(checked) {
        return Err(Error::NotRdb);
    }
    let family = if version >= VALKEY_VERSION_MIN { Family::Valkey } else { Family::Redis };
    Ok((Input::of_payload(content, family, version), content.len() as u64))
}

/// The value in a payload of Redis or Valkey, if all of it can be held in `len_max` bytes.
///
/// # Errors
/// [`Error::NotRdb`] for NodeSync's own payloads too.
pub fn restore(payload: &[u8], len_max: usize) -> Result<Content, Error> {
    let (mut input, len) = open(payload)?;
    let bound = payload.len().saturating_mul(EXPANSION_MAX).min(len_max);
    input.value_len_max = Some(bound);
    let read = read_value(&mut input).and_then(|mut value| {
        while input.position() < len {
            read_active_time(&mut input, &mut value)?;
        }
        Ok(value)
    });
    match read {
        Err(Error::TooLong(_)) if bound < len_max => Err(Error::Unsupported(format!(
            "the value is more than {EXPANSION_MAX} times as long as its payload"
        ))),
        read => read,
    }
}

fn read_value(input: &mut Input<&[u8]>) -> Result<Content, Error> {
    let refused = |reason| Error::Unsupported(format!("the value cannot be restored: {reason}"));
    let mut reader = match Encoding::of(input.byte()?, input)?.begin(input)? {
        Begun::Whole(value) => return Ok(value),
        Begun::Skipped(reason) => return Err(refused(reason)),
        Begun::Collection(reader) => reader,
    };
    let collection = reader.next_part(input, usize::MAX)?;
    let mut collection = collection.ok_or(Error::Damaged("collection without elements"))?;
    // As in Redis, RESTORE links no keys.
    if collection.as_ref().kind() == Kind::TimeSeries {
        Links::default().store(&mut collection);
    }
    input.check_value_len(collection.as_ref().len())?;
    reader.loss().map_or(Ok(Content::Collection(collection)), |reason| Err(refused(reason)))
}

fn read_active_time(input: &mut Input<&[u8]>, value: &mut Content) -> Result<(), Error> {
    let damaged = || Error::Damaged("end of a payload");
    let Content::Collection(collection) = value else { return Err(damaged()) };
    if collection.as_ref().kind() != Kind::Stream || input.byte()? != ACTIVE_TIME {
        return Err(damaged());
    }
    let (group, name, active) = (input.string()?, input.string()?, input.time()?.try_into().ok());
    let mut stream = collection.stream_mut();
    let consumer = stream.as_ref().consumer(&group, &name).ok_or_else(damaged)?;
    stream.set_consumer(&group, &name, Consumer { active, ..consumer });
    Ok(())
}

/// The code of each library in a payload of Redis's or Valkey's FUNCTION DUMP.
pub fn restore_libraries(payload: &[u8]) -> Result<Vec<Bytes>, Error> {
    let (mut input, len) = open(payload)?;
    input.value_len_max = Some(BYTES_MAX);
    let (mut codes, mut bytes) = (Vec::new(), 0);
    while input.position() < len {
        if input.byte()? != opcodes::FUNCTION2 {
            return Err(Error::Unsupported("given type is not a function".into()));
        }
        if codes.len() == LIBRARIES_MAX {
            return Err(Error::Unsupported(format!(
                "there are more than {LIBRARIES_MAX} libraries"
            )));
        }
        let code = input.string()?;
        bytes += code.len();
        input.check_value_len(bytes)?;
        codes.push(code.into());
    }
    Ok(codes)
}
