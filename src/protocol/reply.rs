//! Replies, independent of the protocol, and the conversion from outcomes to replies.

use std::borrow::Cow;

use crate::protocol::places::PlaceForm;
use crate::types::{
    Consistency, Elements, Failure, Lifetime, NodeId, Outcome, Rejected, Shown, UnixTime, Unknown,
    Unserved, Value, dump, parse_integer,
};
use crate::values::{Kind, Score};

/// A reply, which the session writes as RESP2, RESP3 or one line of the line protocol.
///
/// | reply | RESP2 | RESP3 | line |
/// |---|---|---|---|
/// | `Simple` | `+OK` | `+OK` | `OK` |
/// | `Status` | `+text` | `+text` | `text` |
/// | `Error` | `-ERR text` | `-ERR text` | `ERROR: text` |
/// | `Loading` | `-LOADING text …` | `-LOADING text …` | `FAIL: text` |
/// | `Integer` | `:3` | `:3` | `VALUE: 3` |
/// | `Double` | `$3` `1.5` | `,1.5` | `VALUE: 1.5` |
/// | `Decimal` | `$3` `1.5` | `,1.5` | `VALUE: 1.5` |
/// | `BigNumber` | `$1` `3` | `(3` | `VALUE: 3` |
/// | `Boolean` | `:1` | `#t` | `VALUE: true` |
/// | `Bulk`, `Text` | `$1` `v` | `$1` `v` | `VALUE: v` |
/// | `Null` | `$-1` | `_` | `VALUE: (nil)` |
/// | `NullArray` | `*-1` | `_` | `VALUE: (nil)` |
/// | `Array` | `*2` … | `*2` … | `VALUES: a b` |
/// | `Set` | `*2` … | `~2` … | `VALUES: a b` |
/// | `Map` | `*4` … | `%2` … | `VALUES: k=v k=v` |
/// | `Keyed` | `*2` `*2` … | `%2` … | `VALUES: [k v] [k v]` |
/// | `Elements` | as [`Shown`](crate::types::Shown) says | the same | `VALUES: a b` |
/// | `Push` | `*3` … | `>3` … | `MESSAGE: a b`, the label is the first item |
/// | `Several` | one reply after the other | the same | one line for each |
/// | `Verbatim` | `$1` `v` | `=5` `txt:v` | `VALUE: first line \| second line` |
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A word such as `OK`.
    Simple(&'static str),
    /// One line of printable text that is not a value.
    Status(String),
    /// An error; its first word, in capitals, is a contract (`ERR`, `NOAUTH`, …).
    Error(Cow<'static, str>),
    /// The request was not served; see [`Reply::code`] for the first word.
    Unserved(Unserved),
    /// The request was not served, because the node waits for other members; the text names them.
    Loading(String),
    /// A number.
    Integer(i64),
    /// A number with a fraction: a score.
    Double(Score),
    /// The same as text, which may have more digits than a score.
    Decimal(String),
    /// The digits of an integer of any size. Only scripts return one.
    BigNumber(String),
    /// True or false.
    Boolean(bool),
    /// A bulk string of any bytes.
    Bulk(Value),
    /// A bulk string that is text.
    Text(Cow<'static, str>),
    /// The null reply: no such key, no leader, no name.
    Null,
    /// The null reply where RESP2 expects an array: EXEC has done nothing.
    NullArray,
    /// A list.
    Array(Vec<Reply>),
    /// Entries of a collection.
    Elements(Elements),
    /// A list without a meaningful order.
    Set(Vec<Reply>),
    /// Names with their values.
    Map(Vec<(Reply, Reply)>),
    /// Keys and values in turn, which RESP2 shows as a list of pairs: the streams of XREAD.
    Keyed(Vec<Reply>),
    /// Text of several lines for people to read, such as INFO's.
    Verbatim(String),
    /// A message, which no request has asked for. Its first item is its kind.
    Push(Vec<Reply>),
    /// The replies to a command that has more than one, such as SUBSCRIBE.
    Several(Vec<Reply>),
}

impl Reply {
    /// `OK`.
    pub const OK: Reply = Reply::Simple("OK");

    /// The reply to SCRIPT KILL while no script runs.
    pub const NOT_BUSY: Reply =
        Reply::Error(Cow::Borrowed("NOTBUSY No scripts in execution right now."));

    /// An error with this text, whose first word is its code.
    pub fn error(text: impl Into<Cow<'static, str>>) -> Reply {
        Reply::Error(text.into())
    }

    /// The error for a failure, with Redis's first word.
    pub fn of_failure(failure: Failure) -> Reply {
        let code = match failure {
            Failure::Unserved(unserved) => return Reply::Unserved(unserved),
            Failure::WrongType | Failure::NotAHyperLogLog => "WRONGTYPE",
            Failure::CorruptHyperLogLog => "INVALIDOBJ",
            Failure::SeveralGroups | Failure::AllGroups | Failure::PatternAcrossGroups => {
                "CROSSSLOT"
            }
            _ => "ERR",
        };
        Reply::error(format!("{code} {failure}"))
    }

    /// A bulk string with this text.
    pub fn text(text: impl Into<Cow<'static, str>>) -> Reply {
        Reply::Text(text.into())
    }

    /// A bulk string with a copy of these bytes.
    pub fn bulk(bytes: &[u8]) -> Reply {
        Reply::Bulk(Value::from(bytes))
    }

    /// The reply to LEADER: the leader's id, or null.
    pub fn leader(leader: Option<NodeId>) -> Reply {
        leader.map_or(Reply::Null, |node| Reply::Integer(i64::from(node.0)))
    }

    /// The reply to TIME from a wall-clock time (Redis: seconds and microseconds, as strings).
    pub fn time(since_epoch: std::time::Duration) -> Reply {
        let part = |number: String| Reply::text(number);
        Reply::Array(vec![
            part(since_epoch.as_secs().to_string()),
            part(since_epoch.subsec_micros().to_string()),
        ])
    }

    /// The items of a [`Reply::Keyed`] as a list of pairs.
    pub(super) fn pairs(items: &[Reply]) -> Reply {
        Reply::Array(items.chunks(2).map(|pair| Reply::Array(pair.to_vec())).collect())
    }

    /// The first word of an error.
    pub(super) fn error_code(&self) -> Option<Cow<'static, str>> {
        match self {
            Reply::Error(Cow::Borrowed(text)) => text.split(' ').next().map(Cow::Borrowed),
            Reply::Error(text) => text.split(' ').next().map(|code| Cow::Owned(code.into())),
            Reply::Unserved(unserved) => Some(Cow::Borrowed(Reply::code(unserved))),
            Reply::Loading(_) => Some(Cow::Borrowed("LOADING")),
            _ => None,
        }
    }

    /// Calls a function for each value in the reply that shares the store's memory.
    pub(super) fn for_each_share(&self, visit: &mut impl FnMut(&Value)) {
        match self {
            Reply::Bulk(value) => visit(value),
            Reply::Elements(elements) => elements.of.iter().for_each(visit),
            Reply::Array(items)
            | Reply::Set(items)
            | Reply::Keyed(items)
            | Reply::Push(items)
            | Reply::Several(items) => {
                // A trait object: otherwise each level of nesting would be a type of its own.
                let mut visit: &mut dyn FnMut(&Value) = visit;
                items.iter().for_each(|item| item.for_each_share(&mut visit));
            }
            _ => {}
        }
    }

    /// The first word of the RESP error for an unserved request, which is a contract.
    /// `CLUSTERDOWN`, `TRYAGAIN`, `MISCONF`, `OOM` and `LOADING` mean that the request is certainly
    /// not done, so the client may repeat it; `UNKNOWN` means that it may or may not be done.
    pub fn code(unserved: &Unserved) -> &'static str {
        match unserved {
            Unserved::Rejected(Rejected::NoQuorum | Rejected::NoLeader | Rejected::NoOwner) => {
                "CLUSTERDOWN"
            }
            Unserved::Rejected(Rejected::Busy | Rejected::Stopping | Rejected::ClockSkew) => {
                "TRYAGAIN"
            }
            Unserved::Rejected(Rejected::DiskFull | Rejected::DiskStalled) => "MISCONF",
            Unserved::Rejected(Rejected::OutOfMemory) => "OOM",
            Unserved::Rejected(Rejected::Joining | Rejected::Loading) => "LOADING",
            Unserved::Unknown(
                Unknown::TimedOut
                | Unknown::ResultLost
                | Unknown::CutOff
                | Unknown::QuorumLost
                | Unknown::Partly
                | Unknown::Stopped
                | Unknown::Forgotten
                | Unknown::Dropped,
            ) => "UNKNOWN",
        }
    }

    /// The end of the RESP error for an unserved request. It says whether the request may have been
    /// done.
    pub(super) fn consequence(unserved: &Unserved) -> &'static str {
        match unserved {
            Unserved::Rejected(_) => "the command was not done",
            Unserved::Unknown(Unknown::ResultLost) => "the command was done",
            Unserved::Unknown(_) => "the command may or may not have been done",
        }
    }
}

/// The form in which a command returns an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeLeft {
    /// True for the remaining time, false for the time of the expiry.
    pub is_relative: bool,
    /// True for seconds, false for milliseconds.
    pub in_seconds: bool,
}

impl TimeLeft {
    fn of(self, deadline: UnixTime, now: UnixTime) -> i64 {
        let from = if self.is_relative { now.0 } else { 0 };
        let millis = i64::try_from(deadline.0.saturating_sub(from)).unwrap_or(i64::MAX);
        if self.in_seconds { millis.saturating_add(500) / 1000 } else { millis }
    }

    /// The same for a field, whose seconds Redis rounds up.
    fn of_field(self, deadline: UnixTime, now: UnixTime) -> i64 {
        let millis = TimeLeft { in_seconds: false, ..self }.of(deadline, now);
        if self.in_seconds { millis.saturating_add(999) / 1000 } else { millis }
    }
}

/// How the outcome of a command becomes its reply. Most commands use `Plain`. The others are
/// exceptions, some of them only in the line protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyShape {
    /// The reply that follows from the type of the outcome.
    Plain,
    /// GET, GETDEL: a single value; on a line an absent key is `ERROR: Key not found`.
    Lookup,
    /// SET; on a line it names the key and the leader.
    Stored,
    /// SETNX: 1 if the key was set, 0 if it existed.
    Created,
    /// TYPE: the type of the value, or `none`.
    Kind,
    /// MEMORY USAGE: the memory of the key and its value.
    Usage,
    /// DEL; on a line `OK: 2 deleted`.
    Deleted,
    /// RENAME and HMSET: OK, whatever the number.
    Acknowledged,
    /// A list, whose absence RESP2 shows as that of a list.
    Listed,
    /// BLPOP and its relatives: the key and what was popped from it in one list.
    Popped,
    /// XREAD and XREADGROUP: keys with their entries.
    Streams,
    /// XINFO: a list that begins with names is a map.
    Described,
    /// XPENDING without a range: RESP2 shows the absence of consumers as that of a list.
    PendingSummary,
    /// OBJECT IDLETIME: seconds since the key was written.
    IdleTime,
    /// OBJECT FREQ: an error if the key exists, in Redis's words for a server that evicts nothing.
    Frequency,
    /// OBJECT ENCODING, as Redis would hold the value.
    Encoding,
    /// LCS IDX: a map of the matches and the length.
    Lcs,
    /// GEOPOS, GEOHASH and GEODIST: scores as places.
    Places(PlaceForm),
    /// INCREX BYFLOAT: the values are numbers.
    Decimals,
    /// DUMP: the value with a version and a checksum.
    Dump,
    /// RESTORE without REPLACE: an error if the key exists.
    Restored,
    /// RESTORE with invalid arguments, and their error. If the key exists, that error comes first.
    Unrestored(&'static str),
    /// An invalid argument that Redis reads only after it has found the key, and its error. Without
    /// the key, there is another reply.
    Late(&'static str, Keyless),
    /// EXEC: the session makes the reply from all outcomes.
    Exec,
    /// A step of a job, which brings its own reply.
    Script,
    /// TTL and its relatives: -2 without a key, -1 without an expiry.
    Lifetime(TimeLeft),
    /// HTTL and its relatives: the same for each field.
    FieldLifetime(TimeLeft),
    /// LEADER; on a line `LEADER 5002`.
    Leader,
    /// PING, AUTH, QUIT; on a line that ends with CRLF they have RESP's form, `+PONG` and CRLF.
    Status,
    /// NODES; on a line `NODES …`.
    Nodes,
    /// CONSISTENCY with a mode; on a line the reply repeats the mode.
    Chosen(Consistency),
}

/// The reply of a command whose key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keyless {
    /// GETEX, LINDEX.
    Null,
    /// LSET: an error.
    NoSuchKey,
    /// HSCAN and its relatives: no entries, and the cursor of the end.
    EmptyPage,
    /// ZUNION and its relatives: the same error.
    Same,
}

impl Keyless {
    fn reply(self, error: &'static str) -> Reply {
        match self {
            Keyless::Same => Reply::error(error),
            Keyless::Null => Reply::Null,
            Keyless::NoSuchKey => Reply::error(format!("ERR {}", Failure::NoSuchKey)),
            Keyless::EmptyPage => Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())]),
        }
    }
}

const BUSYKEY: &str = "BUSYKEY Target key name already exists.";
const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
                            tracked. Please note that when switching between policies at runtime \
                            LRU and LFU data will take some time to adjust.";

impl ReplyShape {
    /// The reply for `outcome`, or an error if its values and names exceed `bytes_max`.
    pub(super) fn reply(self, outcome: Outcome, bytes_max: usize) -> Reply {
        // MGET can name one large value a million times, so limit the whole reply.
        let bytes = weight(&outcome);
        if bytes > bytes_max {
            let text = format!("ERR the reply would take {bytes} bytes of at most {bytes_max}");
            return Reply::error(text);
        }
        match (self, outcome) {
            (ReplyShape::Created, Outcome::Done) => Reply::Integer(1),
            (ReplyShape::Created, Outcome::Nil) => Reply::Integer(0),
            (ReplyShape::Kind, outcome) if let Some(reply) = kind(&outcome) => reply,
            (ReplyShape::Acknowledged, Outcome::Integer(_)) => Reply::OK,
            (ReplyShape::Listed | ReplyShape::Popped, Outcome::Nil) => Reply::NullArray,
            (ReplyShape::Streams | ReplyShape::Described | ReplyShape::PendingSummary, outcome) => {
                self.of_streams(outcome, bytes_max)
            }
            (ReplyShape::Popped, Outcome::All(parts)) => popped(parts),
            (ReplyShape::Lifetime(_) | ReplyShape::FieldLifetime(_), Outcome::Nil) => {
                Reply::Integer(-2)
            }
            (ReplyShape::IdleTime, Outcome::Lifetime(times)) => {
                Reply::Integer((times.now.0.saturating_sub(times.written.0) / 1000) as i64)
            }
            (ReplyShape::Frequency, Outcome::Lifetime(_)) => Reply::error(NO_FREQUENCY),
            (ReplyShape::Lifetime(form), Outcome::Lifetime(Lifetime { deadline, now, .. })) => {
                Reply::Integer(deadline.map_or(-1, |deadline| form.of(deadline, now)))
            }
            (ReplyShape::FieldLifetime(form), Outcome::Lifetime(times)) => {
                Reply::Integer(times.deadline.map_or(-1, |end| form.of_field(end, times.now)))
            }
            (ReplyShape::Lcs, Outcome::All(parts)) => matches(parts, bytes_max),
            (ReplyShape::Encoding, Outcome::Value(value) | Outcome::Collection(value)) => {
                Reply::text(encoding(&value))
            }
            (ReplyShape::Dump, Outcome::Value(value) | Outcome::Collection(value)) => {
                Reply::Bulk(dump::pack(&value))
            }
            (ReplyShape::Places(form), Outcome::All(scores)) => form.reply(&scores),
            (ReplyShape::Decimals, Outcome::Value(number)) => decimal(&number),
            (ReplyShape::Restored, Outcome::Nil) => Reply::error(BUSYKEY),
            (ReplyShape::Unrestored(error), Outcome::Integer(0)) => Reply::error(error),
            (ReplyShape::Unrestored(_), Outcome::Integer(_)) => Reply::error(BUSYKEY),
            (ReplyShape::Late(error, keyless), Outcome::Integer(0)) => keyless.reply(error),
            (ReplyShape::Late(error, _), Outcome::Integer(_) | Outcome::Value(_)) => {
                Reply::error(error)
            }
            (ReplyShape::Usage, Outcome::Value(value) | Outcome::Collection(value)) => {
                Reply::Integer(i64::try_from(value.record_bytes()).unwrap_or(i64::MAX))
            }
            (_, outcome) => self.plain(outcome, bytes_max),
        }
    }

    /// The reply that follows from the type of an outcome. The items of a list have this shape.
    #[inline]
    fn plain(self, outcome: Outcome, bytes_max: usize) -> Reply {
        match outcome {
            Outcome::Lifetime(_) => Reply::Integer(1),
            Outcome::Done | Outcome::States(_) => Reply::OK,
            Outcome::Nil => Reply::Null,
            Outcome::Integer(number) => Reply::Integer(number),
            Outcome::Value(value) => Reply::Bulk(value),
            Outcome::Collection(_) => Reply::of_failure(Failure::WrongType),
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
            Outcome::All(outcomes) => {
                let reply = |outcome| self.reply(outcome, bytes_max);
                Reply::Array(outcomes.into_iter().map(reply).collect())
            }
            Outcome::Failed(failure) => Reply::of_failure(failure),
            Outcome::Error(text) => Reply::error(String::from_utf8_lossy(&text).into_owned()),
            Outcome::Elsewhere(_) => Reply::Unserved(Rejected::NoOwner.into()),
        }
    }
}

/// The reply of LCS IDX.
fn matches(parts: Vec<Outcome>, bytes_max: usize) -> Reply {
    let names = [Reply::text("matches"), Reply::text("len")];
    let parts = parts.into_iter().map(|part| ReplyShape::Plain.reply(part, bytes_max));
    Reply::Map(names.into_iter().zip(parts).collect())
}

fn decimal(number: &[u8]) -> Reply {
    Reply::Decimal(String::from_utf8_lossy(number).into())
}

/// The reply of TYPE. Another group sends the name, so that the value need not travel.
fn kind(outcome: &Outcome) -> Option<Reply> {
    Some(match outcome {
        Outcome::Nil => Reply::Simple("none"),
        Outcome::Value(_) => Reply::Simple("string"),
        Outcome::Collection(value) => {
            Reply::Simple(value.collection().map_or("none", |held| held.kind().name()))
        }
        Outcome::Names(names) => {
            Reply::Status(names.iter().map(|name| String::from_utf8_lossy(name)).collect())
        }
        _ => return None,
    })
}

/// The key and its element in one list, with the score of a member.
fn popped(parts: Vec<Outcome>) -> Reply {
    let mut items = Vec::new();
    for part in parts {
        match part {
            Outcome::Value(key) => items.push(Reply::Bulk(key)),
            Outcome::Elements(elements) => {
                for entry in elements.entries() {
                    items.push(Reply::bulk(entry.first));
                    if elements.shown == Shown::Nested {
                        items.push(Reply::Double(Score::unpack(entry.second)));
                    }
                }
            }
            _ => {}
        }
    }
    Reply::Array(items)
}

/// The encoding in which Redis would hold a value.
fn encoding(value: &Value) -> &'static str {
    /// The longest list in one piece (`list-max-listpack-size`), whose entries have two bytes more.
    const PACKED_LIST_LEN_MAX: usize = 8 << 10;
    if let Some(held) = value.collection() {
        return match held.kind() {
            Kind::List if held.len() + held.count() > PACKED_LIST_LEN_MAX => "quicklist",
            Kind::Hash | Kind::Set if held.is_indexed() => "hashtable",
            Kind::Hash if held.has_deadlines() => "listpackex",
            Kind::SortedSet if held.is_indexed() => "skiplist",
            Kind::Stream => "stream",
            Kind::Set if held.are_integers() => "intset",
            _ => "listpack",
        };
    }
    match value.len() {
        ..=20 if parse_integer(value).is_some() => "int",
        ..=44 => "embstr",
        _ => "raw",
    }
}

fn list(names: Vec<Value>) -> Reply {
    Reply::Array(names.into_iter().map(Reply::Bulk).collect())
}

/// The total bytes of values and names in `outcome`.
fn weight(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Values(values) => values.iter().flatten().map(|value| value.len()).sum(),
        Outcome::Names(names) | Outcome::Page(_, names) => {
            names.iter().map(|name| name.len()).sum()
        }
        Outcome::Value(value) => value.len(),
        // They are written from the store's own memory.
        Outcome::Collection(_) | Outcome::Elements(_) | Outcome::Score(_) => 0,
        Outcome::All(outcomes) => outcomes.iter().map(weight).sum(),
        Outcome::Done
        | Outcome::Nil
        | Outcome::Integer(_)
        | Outcome::Lifetime(_)
        | Outcome::States(_)
        | Outcome::Failed(_)
        | Outcome::Error(_)
        | Outcome::Elsewhere(_) => 0,
    }
}
