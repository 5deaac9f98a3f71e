//! RESTORE of a payload of Redis or Valkey. It is decoded before the log, so replicas apply only
//! NodeSync's own encoding, and the cost of an entry follows from its length.

use nodesync_base::types::{Database, Rejected, Unserved};
use nodesync_base::values::{Object, ObjectType};
use nodesync_commands::rdb::{Content, Error, payload};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{Command, Restore};

use crate::server::info::Limits;

/// Decoding takes about this many times the length of the value: as a collection with its index,
/// and encoded.
const COPIES: usize = 4;

/// The error of a request that may wait, while other requests hold the memory to decode it.
pub const SHORT_OF_MEMORY: Reply = Reply::Unserved(Unserved::Rejected(Rejected::Busy));

const TOO_LARGE: &str = "OOM the value does not fit into working memory: use nodesync import";

/// The command with the decoded value of the payload in `args`, and with the stored name of its
/// key. `buffer` gets both. An error is the reply.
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
    let mut result = None;
    // The payload may be compressed, so its own length does not tell the memory.
    let mut fits = |bytes: usize| {
        let len_max = limits.value_bytes_max.min(bytes / COPIES);
        let is_cut_short =
            |error: &Error| matches!(error, Error::TooLong(_)) && len_max < limits.value_bytes_max;
        let converted = convert(args.at(3), len_max, key_len, buffer);
        result = Some(converted).filter(|it| !it.as_ref().is_err_and(is_cut_short));
        result.is_some()
    };
    if !fits(memory.small_bytes()) && memory.compute(&mut fits).is_err() {
        if may_wait {
            return Err(SHORT_OF_MEMORY);
        }
        fits(memory.overdraft());
    }
    let kind = result.ok_or_else(|| Reply::error(TOO_LARGE))?.map_err(refusal)?;
    let len = buffer.len();
    buffer.reserve_exact(key_len);
    database.qualify_into(restore.key, buffer);
    let (value, key) = buffer.split_at(len);
    Ok(restore.with_value(key, kind, value))
}

/// Fills `buffer` with the value of a payload. Returns its type, unless it is a string.
fn convert(
    bytes: &[u8],
    len_max: usize,
    key_len: usize,
    buffer: &mut Vec<u8>,
) -> Result<Option<ObjectType>, Error> {
    Ok(match payload::restore(bytes, len_max)? {
        Content::String(string) => {
            *buffer = string;
            None
        }
        Content::Collection(it) => Some(encode(&Object::Collection(it), key_len, buffer)),
        Content::Suggestions(it) => Some(encode(&Object::Suggestions(it), key_len, buffer)),
        Content::Json(it) => Some(encode(&Object::Json(it), key_len, buffer)),
    })
}

/// Appends the encoding of an object, with space for a key after it. Returns the object's type.
fn encode(object: &Object, key_len: usize, buffer: &mut Vec<u8>) -> ObjectType {
    let object = object.as_ref();
    buffer.reserve_exact(object.encoded_len() + key_len);
    object.encode_into(buffer);
    object.object_type()
}

/// The reply for a payload that cannot be decoded.
fn refusal(error: Error) -> Reply {
    Reply::error(match error {
        Error::TooLong(max) => {
            format!(
                "ERR the value is longer than {max} bytes, which --max-value-size allows: not done"
            )
        }
        Error::UnknownType { .. } | Error::Unsupported(_) => format!("ERR {error}"),
        _ => "ERR Bad data format".into(),
    })
}
