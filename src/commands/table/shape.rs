//! How the outcome of a command becomes its reply.

#![expect(unpredictable_function_pointer_comparisons, reason = "no code looks for a `Format`")]

use std::sync::Arc;

use nodesync_base::codec::byte_form;
use nodesync_base::types::{
    Consistency, DeferredRead, Failure, Outcome, Rejected, ReplyBudget, UnixTime, Unknown, Value,
};

use super::reply::{DeferredReply, Reply};

/// The longest reply by default: one value of the greatest length, with its framing.
pub const REPLY_LEN_MAX: usize = 513 << 20;

/// How the outcome of a command becomes its reply. A family brings its own replies as a `Format`.
/// The other shapes matter to the connection or to the line protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyShape {
    /// The reply that follows from the type of the outcome: [`Reply::of`].
    Plain,
    /// The reply of [`nil_as_array`].
    NilAsArray,
    /// XREAD: the entries of each stream under its key.
    Keyed,
    /// The reply that this function makes.
    Format(fn(Outcome) -> Reply),
    /// A `Format` with a name. It must pass an [`Outcome::Remote`] on to [`Reply::of`].
    Portable(PortableShape, fn(Outcome) -> Reply),
    /// An invalid argument that Redis reads only after it has found the key, and its error. The
    /// command is a read whose outcome is `Integer(0)`, `Nil` or an error without the key.
    Late(&'static str, Keyless),
    /// GET, GETDEL: a single value; on a line an absent key is `ERROR: Key not found`.
    Lookup,
    /// SET; on a line it names the key and the leader.
    Stored,
    /// TYPE: the type of the value, or `none`.
    Kind,
    /// DEL; on a line `OK: 2 deleted`.
    Deleted,
    /// EXEC: the connection makes the reply from all outcomes.
    Exec,
    /// A step of a job, which brings its own reply.
    Script,
    /// LEADER; on a line `LEADER 5002`.
    Leader,
    /// PING, AUTH, QUIT; on a line that ends with CRLF they have RESP's form, `+PONG` and CRLF.
    Status,
    /// NODES; on a line `NODES …`.
    Nodes,
    /// CONSISTENCY with a mode; on a line the reply repeats the mode.
    Chosen(Consistency),
}

/// The name of a [`ReplyShape`] between nodes. By it another group replies to a long outcome.
#[expect(missing_docs, reason = "each has the name of its shape, or of its command")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortableShape {
    Plain,
    Dump,
    NilAsArray,
    Keyed,
    Kind,
    Encoding,
    MemoryUsage,
}

byte_form!(enum PortableShape {
    0 Plain, 1 Dump, 2 NilAsArray, 3 Keyed, 4 Kind, 5 Encoding, 6 MemoryUsage,
});

/// The reply to a command with an invalid argument if its key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyless {
    /// GETEX, LINDEX.
    Null,
    /// LSET: an error.
    NoSuchKey,
    /// HSCAN and its relatives: no elements, and the cursor of the end.
    EmptyPage,
    /// ZUNION and its relatives: the same error.
    Same,
    /// RESTORE: the same error, but [`BUSYKEY`] if the key exists.
    UnlessBusy,
}

/// The error of RESTORE for a key that exists.
pub const BUSYKEY: &str = "BUSYKEY Target key name already exists.";

impl Keyless {
    fn reply(self, error: &'static str, key_exists: bool) -> Reply {
        match (self, key_exists) {
            (Keyless::UnlessBusy, true) => Reply::error(BUSYKEY),
            (_, true) | (Keyless::Same | Keyless::UnlessBusy, false) => Reply::error(error),
            (Keyless::Null, false) => Reply::Null,
            (Keyless::NoSuchKey, false) => Reply::of_failure(Failure::NoSuchKey),
            (Keyless::EmptyPage, false) => Reply::of(Outcome::Page(0, Vec::new())),
        }
    }
}

impl ReplyShape {
    /// The reply for `outcome`, or an error if it would have more than `bytes_max`.
    #[inline]
    pub fn reply(self, outcome: Outcome, bytes_max: usize) -> Reply {
        // The most frequent outcomes are spared the general code, which is recursive and so not
        // inlined.
        let is_plain = matches!(self, ReplyShape::Plain | ReplyShape::Lookup | ReplyShape::Stored);
        match outcome {
            Outcome::Value(value) if is_plain && value.len() <= bytes_max => Reply::Bulk(value),
            Outcome::Done if is_plain => Reply::OK,
            Outcome::Integer(number) if is_plain => Reply::Integer(number),
            outcome => self.reply_to_any(outcome, bytes_max),
        }
    }

    fn reply_to_any(self, outcome: Outcome, bytes_max: usize) -> Reply {
        let bytes = match &outcome {
            Outcome::Deferred(read) if read.known_len() <= bytes_max => {
                return self.defer(read, bytes_max);
            }
            other => match weight(other) {
                Some(bytes) => bytes,
                // The command has taken effect. Clients take an array for a success, so errors
                // among its values would hide the loss.
                None => return Reply::Unserved(Unknown::Dropped.into()),
            },
        };
        if bytes > bytes_max {
            let text = format!("ERR the reply would take {bytes} bytes of at most {bytes_max}");
            return Reply::error(text);
        }
        match (self, outcome) {
            (ReplyShape::Format(format) | ReplyShape::Portable(_, format), outcome) => {
                format(outcome)
            }
            (ReplyShape::NilAsArray, outcome) => nil_as_array(outcome),
            (ReplyShape::Keyed, outcome) => keyed_reply(outcome),
            (ReplyShape::Kind, outcome) if let Some(reply) = kind(&outcome) => reply,
            (ReplyShape::Late(error, keyless), Outcome::Integer(0)) => keyless.reply(error, false),
            (
                ReplyShape::Late(error, keyless),
                Outcome::Integer(_) | Outcome::Value(_) | Outcome::All(_),
            ) => keyless.reply(error, true),
            (_, outcome) => Reply::of(outcome),
        }
    }

    #[cold]
    fn defer(self, read: &DeferredRead, bytes_max: usize) -> Reply {
        let format = Arc::new(move |outcome: Outcome| self.reply(outcome, bytes_max));
        Reply::Deferred(DeferredReply { read: read.clone(), format })
    }
}

impl Reply {
    /// The reply that follows from the type of an outcome.
    #[inline]
    pub fn of(outcome: Outcome) -> Reply {
        Reply::of_nested(outcome, Reply::of)
    }

    /// The reply that follows from the type of an outcome, in which `item` makes those of an `All`.
    #[inline]
    pub fn of_nested(outcome: Outcome, item: fn(Outcome) -> Reply) -> Reply {
        let list = |names: Vec<Value>| Reply::Array(names.into_iter().map(Reply::Bulk).collect());
        match outcome {
            Outcome::Lifetime(_) => Reply::Integer(1),
            Outcome::Done | Outcome::States(_) => Reply::OK,
            Outcome::Nil => Reply::Null,
            Outcome::Integer(number) => Reply::Integer(number),
            Outcome::Value(value) => Reply::Bulk(value),
            Outcome::Streamed(string) => Reply::Streamed(string),
            Outcome::Object(_) => Reply::of_failure(Failure::WrongType),
            Outcome::Elements(elements) => Reply::Elements(elements),
            Outcome::Score(score) => Reply::Double(score),
            Outcome::Values(values) => {
                let item = |value: Option<Value>| value.map_or(Reply::Null, Reply::Bulk);
                Reply::Array(values.into_iter().map(item).collect())
            }
            Outcome::Names(names) => list(names),
            Outcome::Page(cursor, names) => {
                Reply::Array(vec![Reply::text(cursor.to_string()), list(names)])
            }
            Outcome::All(outcomes) => Reply::Array(outcomes.into_iter().map(item).collect()),
            Outcome::Failed(failure) => Reply::of_failure(failure),
            Outcome::Error(text) => Reply::error(String::from_utf8_lossy(&text).into_owned()),
            Outcome::Remote(handle) => Reply::Remote(handle),
            Outcome::Deferred(read) => ReplyShape::Plain.defer(&read, usize::MAX),
            Outcome::Elsewhere(_) => Reply::Unserved(Rejected::NoOwner.into()),
        }
    }
}

/// A format for an array, at any depth: RESP2 sends a missing one as `*-1`.
pub fn nil_as_array(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil => Reply::NullArray,
        outcome => Reply::of_nested(outcome, nil_as_array),
    }
}

/// A map from keys to entries. The fields of a deleted entry are a null array.
fn keyed_reply(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil | Outcome::Names(_) => Reply::NullArray,
        Outcome::All(streams) => {
            let parts = |stream| if let Outcome::All(parts) = stream { parts } else { vec![] };
            Reply::Keyed(streams.into_iter().flat_map(parts).map(nil_as_array).collect())
        }
        outcome => Reply::of(outcome),
    }
}

/// A format for RENAME and HMSET: OK, whatever the number.
pub fn integer_as_ok(outcome: Outcome) -> Reply {
    if let Outcome::Integer(_) = outcome { Reply::OK } else { Reply::of(outcome) }
}

/// The milliseconds until an expiry.
pub fn millis_until(expiry: UnixTime, from: UnixTime) -> i64 {
    i64::try_from(expiry.0.saturating_sub(from.0)).unwrap_or(i64::MAX)
}

/// The reply of TYPE. Another group sends the name, so that the value need not travel.
fn kind(outcome: &Outcome) -> Option<Reply> {
    Some(match outcome {
        Outcome::Nil => Reply::Simple("none"),
        Outcome::Value(_) => Reply::Simple("string"),
        Outcome::Object(value) => {
            Reply::Simple(value.object().map_or("none", |held| held.object_type().name()))
        }
        Outcome::Names(names) => {
            Reply::Status(names.iter().map(|name| String::from_utf8_lossy(name)).collect())
        }
        _ => return None,
    })
}

/// The total bytes of values and names in `outcome`. `None` if a part of it was dropped.
fn weight(outcome: &Outcome) -> Option<usize> {
    Some(match outcome {
        Outcome::Values(values) => values.iter().flatten().map(|value| value.len()).sum(),
        Outcome::Names(names) | Outcome::Page(_, names) => {
            names.iter().map(|name| name.len()).sum()
        }
        Outcome::Value(value) => value.len(),
        Outcome::Deferred(read) => read.known_len(),
        // They are written from the store's own memory.
        Outcome::Object(_) | Outcome::Streamed(_) | Outcome::Elements(_) | Outcome::Score(_) => 0,
        Outcome::All(outcomes) => return outcomes.iter().map(weight).sum(),
        Outcome::Failed(_) if *outcome == ReplyBudget::DROPPED => return None,
        Outcome::Done
        | Outcome::Nil
        | Outcome::Integer(_)
        | Outcome::Lifetime(_)
        | Outcome::States(_)
        | Outcome::Failed(_)
        | Outcome::Error(_)
        | Outcome::Remote(_)
        | Outcome::Elsewhere(_) => 0,
    })
}
