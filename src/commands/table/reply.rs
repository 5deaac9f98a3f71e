//! Replies, independent of the protocol.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use nodesync_base::types::{
    DeferredRead, Elements, Failure, NodeId, Outcome, Rejected, RemoteReply, Streamed, Unknown,
    Unserved, Value,
};
use nodesync_base::values::Score;

/// The longest code of an error, in bytes.
const CODE_BYTES_MAX: usize = 128;

/// A reply, which the connection writes as RESP2, RESP3 or one line of the line protocol.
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
/// | `Bulk`, `Streamed`, `Text` | `$1` `v` | `$1` `v` | `VALUE: v` |
/// | `Null` | `$-1` | `_` | `VALUE: (nil)` |
/// | `NullArray` | `*-1` | `_` | `VALUE: (nil)` |
/// | `Array` | `*2` … | `*2` … | `VALUES: a b` |
/// | `Set` | `*2` … | `~2` … | `VALUES: a b` |
/// | `Map` | `*4` … | `%2` … | `VALUES: k=v k=v` |
/// | `Keyed` | `*2` `*2` … | `%2` … | `VALUES: [k v] [k v]` |
/// | `ByProtocol` | the first | the second | the first |
/// | `Elements` | as its `ReplyFormat` says | the same | `VALUES: a b` |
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
    /// A long bulk string, which is encoded as the client reads it.
    Streamed(Streamed),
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
    /// The replies for RESP2 and for RESP3, where no other shape has both.
    ByProtocol(Box<[Reply; 2]>),
    /// Text of several lines for people to read, such as INFO's.
    Verbatim(String),
    /// A message, which no request has asked for. Its first item is its kind.
    Push(Vec<Reply>),
    /// The replies to a command that has more than one, such as SUBSCRIBE.
    Several(Vec<Reply>),
    /// A reply whose bytes another node writes. It stands alone, or in the array of EXEC.
    Remote(RemoteReply),
    /// The reply to a read that still needs the disk. It stands alone, or in the array of EXEC.
    Deferred(DeferredReply),
}

/// A deferred read, with the way from its outcome to its reply.
#[derive(Clone)]
pub struct DeferredReply {
    /// The read.
    pub read: DeferredRead,
    /// Makes the reply of its whole outcome.
    pub format: Arc<dyn Fn(Outcome) -> Reply + Send + Sync>,
}

impl DeferredReply {
    /// Reads the disk, and returns the whole reply.
    pub fn load(&self) -> Reply {
        (self.format)(self.read.outcome())
    }
}

impl PartialEq for DeferredReply {
    fn eq(&self, other: &DeferredReply) -> bool {
        self.read == other.read
    }
}

impl Eq for DeferredReply {}

impl fmt::Debug for DeferredReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeferredReply")
    }
}

impl Reply {
    /// `OK`.
    pub const OK: Reply = Reply::Simple("OK");

    /// The error for a new script or function at `maxmemory-scripts`.
    pub const TOO_MANY_SCRIPTS: &str = "OOM the loaded scripts and functions have reached \
        'maxmemory-scripts': run SCRIPT FLUSH, or raise it";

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
            Failure::Unreadable => "IOERR",
            Failure::TooMuchToRead => "OOM",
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

    /// A map whose names are constants.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    }

    /// True if writing it may need the disk.
    pub fn is_cold(&self) -> bool {
        if let Reply::Elements(elements) = self {
            return elements.is_cold();
        }
        let mut is_cold = matches!(self, Reply::Deferred(_));
        self.for_each_share(&mut |share| is_cold |= !share.is_key() && share.record().is_cold());
        is_cold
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
    pub fn pairs(items: &[Reply]) -> Reply {
        Reply::Array(items.chunks(2).map(|pair| Reply::Array(pair.to_vec())).collect())
    }

    /// The first word of an error. A script can invent one of any length, and statistics keep it,
    /// so it is cut.
    pub fn error_code(&self) -> Option<Cow<'static, str>> {
        match self {
            Reply::Error(Cow::Borrowed(text)) => text.split(' ').next().map(Cow::Borrowed),
            Reply::Error(text) => {
                let beginning = &text[..text.floor_char_boundary(CODE_BYTES_MAX)];
                beginning.split(' ').next().map(|code| Cow::Owned(code.into()))
            }
            Reply::Unserved(unserved) => Some(Cow::Borrowed(Reply::code(unserved))),
            Reply::Loading(_) => Some(Cow::Borrowed("LOADING")),
            _ => None,
        }
    }

    /// True for the OOM of a quota: that of a database, or the bound on loaded scripts.
    pub fn is_over_quota(&self) -> bool {
        match self {
            Reply::Unserved(why) => matches!(why, Unserved::Rejected(Rejected::OverQuota(_))),
            Reply::Error(text) if text == Reply::TOO_MANY_SCRIPTS => true,
            // The error has passed through a script, and Lua keeps only its text.
            Reply::Error(text) => {
                text.strip_prefix("OOM ").is_some_and(|it| it.starts_with(Rejected::OVER_QUOTA))
            }
            _ => false,
        }
    }

    /// The memory of its texts, lists and values. Replies that read the store later count nothing.
    pub fn own_bytes(&self) -> usize {
        match self {
            Reply::Status(text)
            | Reply::Loading(text)
            | Reply::Decimal(text)
            | Reply::BigNumber(text)
            | Reply::Verbatim(text)
            | Reply::Error(Cow::Owned(text))
            | Reply::Text(Cow::Owned(text)) => text.capacity(),
            Reply::Bulk(value) => value.record_bytes(),
            Reply::Array(items)
            | Reply::Set(items)
            | Reply::Keyed(items)
            | Reply::Push(items)
            | Reply::Several(items) => {
                size_of_val(&items[..]) + items.iter().map(Reply::own_bytes).sum::<usize>()
            }
            Reply::Map(pairs) => {
                let inner = pairs.iter().map(|(name, value)| name.own_bytes() + value.own_bytes());
                size_of_val(&pairs[..]) + inner.sum::<usize>()
            }
            Reply::ByProtocol(both) => {
                size_of_val(&**both) + both[0].own_bytes() + both[1].own_bytes()
            }
            _ => 0,
        }
    }

    /// Calls a function for each value in the reply that shares the store's memory.
    pub fn for_each_share(&self, visit: &mut impl FnMut(&Value)) {
        match self {
            Reply::Bulk(value) => visit(value),
            Reply::Streamed(string) => visit(string.source()),
            Reply::Deferred(deferred) => deferred.read.for_each_share(visit),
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
            Reply::Map(pairs) => {
                let mut visit: &mut dyn FnMut(&Value) = visit;
                for (name, value) in pairs {
                    name.for_each_share(&mut visit);
                    value.for_each_share(&mut visit);
                }
            }
            _ => {}
        }
    }

    /// The first word of the RESP error for an unserved request, which is a contract.
    /// `UNKNOWN` means that the request may or may not be done. All other words mean that it is
    /// certainly not done, so the client may repeat it.
    pub fn code(unserved: &Unserved) -> &'static str {
        match unserved {
            Unserved::Rejected(Rejected::NoQuorum | Rejected::NoLeader | Rejected::NoOwner) => {
                "CLUSTERDOWN"
            }
            Unserved::Rejected(
                Rejected::Busy | Rejected::Stopping | Rejected::ClockSkew | Rejected::Locked,
            ) => "TRYAGAIN",
            Unserved::Rejected(Rejected::DiskFull | Rejected::DiskStalled) => "MISCONF",
            Unserved::Rejected(
                Rejected::OutOfMemory
                | Rejected::OutOfDisk
                | Rejected::TooMuchToLoad
                | Rejected::OverQuota(_),
            ) => "OOM",
            Unserved::Rejected(Rejected::Joining | Rejected::Loading | Rejected::Copying) => {
                "LOADING"
            }
            Unserved::Rejected(Rejected::Unreadable) => "IOERR",
            Unserved::Rejected(Rejected::ReadOnly) => "READONLY",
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
    pub fn consequence(unserved: &Unserved) -> &'static str {
        match unserved {
            Unserved::Rejected(_) => "the command was not done",
            Unserved::Unknown(Unknown::ResultLost) => "the command was done",
            Unserved::Unknown(_) => "the command may or may not have been done",
        }
    }
}
