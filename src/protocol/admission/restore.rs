//! RESTORE of a payload of Redis or Valkey. It is decoded before the log, so replicas apply only
//! NodeSync's own encoding, and the cost of an entry follows from its length.

use crate::commands::table::{Args, Reply};
use crate::commands::{Command, Restore};
use crate::protocol::server::info::Limits;
use crate::rdb::{Content, Error, payload};
use crate::types::Database;

/// The command with the decoded value of the payload in `args`, and with the stored name of its
/// key. `buffer` gets both. An error is the reply.
pub fn decoded<'a>(
    restore: &Restore<'_>,
    args: Args<'_>,
    database: Database,
    limits: &Limits,
    buffer: &'a mut Vec<u8>,
) -> Result<Command<'a>, Reply> {
    let kind = match payload::restore(args.at(3), limits.value_bytes_max).map_err(refusal)? {
        Content::String(string) => {
            *buffer = string;
            None
        }
        Content::Collection(collection) => {
            let collection = collection.as_ref();
            buffer.reserve_exact(collection.encoded_len() + database.stored_len(restore.key));
            collection.encode(&mut |piece| buffer.extend_from_slice(piece));
            Some(collection.kind().into())
        }
    };
    let len = buffer.len();
    buffer.reserve_exact(database.stored_len(restore.key));
    database.qualify_into(restore.key, buffer);
    let (value, key) = buffer.split_at(len);
    Ok(restore.with_value(key, kind, value))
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
