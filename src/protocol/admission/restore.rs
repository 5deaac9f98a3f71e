//! RESTORE accepts the DUMP payloads of Redis and Valkey. The receiving node decodes such a payload
//! before it proposes the command. So replicas apply only NodeSync's own encoding, and the cost of
//! a log entry follows from its length.
//!
//! `--max-value-size` limits a string and each element, as in the commands that write them. A whole
//! collection, document or filter may be longer.

use nodesync_base::types::dump::{Dumped, unpack};
use nodesync_base::types::{Database, Rejected, Unserved, VALUE_LEN_MAX};
use nodesync_base::values::{CollectionRef, Object, ObjectType};
use nodesync_commands::rdb::{Content, Error, payload};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{Command, Restore};

use crate::command::PAYLOAD_AT;
use crate::server::info::Limits;

/// Decoding needs about this many times the value's length: for the collection, its index, and the
/// new encoding.
const COPIES: usize = 4;

/// The error "busy, not done", for a request that may wait while other requests hold the memory
/// that decoding needs. The connection tries the request again.
pub const SHORT_OF_MEMORY: Reply = Reply::Unserved(Unserved::Rejected(Rejected::Busy));

const TOO_LARGE: &str = "OOM the value does not fit into working memory: use nodesync import";

/// Applies `--max-value-size` to a payload in NodeSync's own format.
///
/// Such a payload enters the log undecoded. Its elements cannot be checked, so the whole collection
/// must fit.
pub fn check_own_payload(payload: &[u8], limits: &Limits) -> Result<(), Reply> {
    match unpack(payload) {
        Some(Dumped::Text(value) | Dumped::Object(ObjectType::Collection(_), value))
            if value.len() > limits.value_bytes_max =>
        {
            Err(refusal(Error::TooLong(limits.value_bytes_max), limits))
        }
        _ => Ok(()),
    }
}

/// Decodes the payload in `args`, and returns the RESTORE for the log. An error is the reply.
///
/// `buffer` receives the decoded value and the stored name of the key.
pub fn decoded<'a>(
    restore: &Restore<'_>,
    args: Args<'_>,
    database: Database,
    limits: &Limits,
    may_wait: bool,
    buffer: &'a mut Vec<u8>,
) -> Result<Command<'a>, Reply> {
    let key_len = database.stored_len(restore.key);
    let memory = &limits.working_memory;
    let dump = args.at(PAYLOAD_AT);
    let limit = if payload::is_of_string(dump) { limits.value_bytes_max } else { VALUE_LEN_MAX };
    let mut result = None;
    // The payload may be compressed, so its length does not bound the memory. Decode within a
    // budget, and try again with a larger one if the value does not fit.
    let mut fits = |bytes: usize| {
        let len_max = limit.min(bytes / COPIES);
        let is_cut_short = |error: &Error| matches!(error, Error::TooLong(_)) && len_max < limit;
        let converted = payload::restore(dump, len_max)
            .and_then(|value| convert(value, limits.value_bytes_max, key_len, buffer));
        result = Some(converted).filter(|converted| !converted.as_ref().is_err_and(is_cut_short));
        result.is_some()
    };
    if !fits(memory.small_bytes()) && memory.compute(&mut fits).is_err() {
        if may_wait {
            return Err(SHORT_OF_MEMORY);
        }
        fits(memory.overdraft());
    }
    let kind = result.ok_or_else(|| Reply::error(TOO_LARGE))?;
    let kind = kind.map_err(|error| refusal(error, limits))?;
    let len = buffer.len();
    buffer.reserve_exact(key_len);
    database.qualify_into(restore.key, buffer);
    let (value, key) = buffer.split_at(len);
    Ok(restore.with_value(key, kind, value))
}

/// Fills `buffer` with the value of a payload. Returns its type, unless it is a string.
fn convert(
    value: Content,
    element_len_max: usize,
    key_len: usize,
    buffer: &mut Vec<u8>,
) -> Result<Option<ObjectType>, Error> {
    Ok(match value {
        Content::String(string) => {
            *buffer = string;
            None
        }
        Content::Collection(collection)
            if has_longer_element(collection.as_ref(), element_len_max) =>
        {
            return Err(Error::Unsupported(format!(
                "an element is longer than {element_len_max} bytes, which --max-value-size allows: \
                 not done"
            )));
        }
        Content::Collection(collection) => {
            Some(encode(&Object::Collection(collection), key_len, buffer))
        }
        Content::Suggestions(suggestions) => {
            Some(encode(&Object::Suggestions(suggestions), key_len, buffer))
        }
        Content::Json(json) => Some(encode(&Object::Json(json), key_len, buffer)),
        Content::Own(object) => Some(encode(&object, key_len, buffer)),
    })
}

/// True if an element, a member, a field or the value of a field has more than `len_max` bytes.
fn has_longer_element(collection: CollectionRef<'_>, len_max: usize) -> bool {
    // The rows of a time series are the store's own chunks of samples.
    if collection.len() <= len_max || collection.series().is_some() {
        return false;
    }
    let is_longer = |pair: [&[u8]; 2]| pair.iter().any(|word| word.len() > len_max);
    let Some(stream) = collection.stream() else {
        return collection.from(0).any(|entry| is_longer([entry.first, entry.second]));
    };
    let (shapes, rows) = (stream.shapes(), stream.entries());
    collection.from(rows.start).take(rows.len()).flat_map(|row| shapes.read(row).1).any(is_longer)
}

/// Appends the encoding of an object, with space for a key after it. Returns the object's type.
fn encode(object: &Object, key_len: usize, buffer: &mut Vec<u8>) -> ObjectType {
    let object = object.as_ref();
    buffer.reserve_exact(object.encoded_len() + key_len);
    object.encode_into(buffer);
    object.object_type()
}

/// The reply for a payload that cannot be decoded.
fn refusal(error: Error, limits: &Limits) -> Reply {
    Reply::error(match error {
        Error::TooLong(max) if max == limits.value_bytes_max => {
            format!(
                "ERR the value is longer than {max} bytes, which --max-value-size allows: not done"
            )
        }
        Error::TooLong(_) | Error::UnknownType { .. } | Error::Unsupported(_) => {
            format!("ERR {error}")
        }
        _ => "ERR Bad data format".into(),
    })
}
