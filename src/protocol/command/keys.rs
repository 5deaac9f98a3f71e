//! Commands on keys of any kind: from arguments to a [`Command`].

use crate::protocol::args::Args;
use crate::protocol::command::collections::{ScanOptions, cursor};
use crate::protocol::command::errors::{NOT_AN_INTEGER, not_an_integer, syntax_error, wrong_count};
use crate::protocol::command::expiry::{moment, unix_millis};
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::command::strings::comparison;
use crate::protocol::reply::{Reply, ReplyShape, TimeLeft};
use crate::types::dump::{Dumped, unpack};
use crate::types::{Command, ExpireWhen, Expiry, Query, ValueType, When, parse_integer};
use crate::values::Kind;

/// `EXISTS key …`
pub fn exists(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Exists { keys: args.rest(1).collect() }, ReplyShape::Plain)
}

/// `TYPE key`
pub fn kind(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Get { key: args.at(1) }, ReplyShape::Kind)
}

/// `DEL key …` and `UNLINK key …`
pub fn del(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Delete { keys: args.rest(1).collect() }, ReplyShape::Deleted)
}

/// `DBSIZE`
pub fn dbsize(_: Args<'_>) -> Parsed<'_> {
    parsed(Command::Count, ReplyShape::Plain)
}

/// `KEYS pattern`
pub fn keys(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Keys { pattern: args.at(1) }, ReplyShape::Plain)
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub fn scan(args: Args<'_>) -> Parsed<'_> {
    let cursor = cursor(args.at(1))?;
    let ScanOptions { pattern, count, only, .. } =
        ScanOptions::read(args, 2, None).map_err(Reply::error)?;
    let wanted = only.and_then(ValueType::named);
    if only.is_some() && wanted.is_none() {
        // No value has another type.
        return Err(Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())]));
    }
    parsed(Command::Scan { cursor, pattern, count, only: wanted }, ReplyShape::Plain)
}

/// `FLUSHALL [ASYNC|SYNC]`: the options have no effect, because all replicas clear at the same
/// index of the log.
pub fn flushall(args: Args<'_>) -> Parsed<'_> {
    match args.count() {
        1 => {}
        2 if args.is(1, "async") || args.is(1, "sync") => {}
        _ => return Err(syntax_error()),
    }
    parsed(Command::Clear, ReplyShape::Plain)
}

/// `TOUCH key …`: counts the keys that exist, because reads change no access time here.
pub fn touch(args: Args<'_>) -> Parsed<'_> {
    exists(args)
}

/// `RENAME key newkey`
pub fn rename(args: Args<'_>) -> Parsed<'_> {
    let (from, to) = (args.at(1), args.at(2));
    parsed(Command::Move { from, to, replace: true, copy: false }, ReplyShape::Acknowledged)
}

/// `RENAMENX key newkey`
pub fn renamenx(args: Args<'_>) -> Parsed<'_> {
    let (from, to) = (args.at(1), args.at(2));
    parsed(Command::Move { from, to, replace: false, copy: false }, ReplyShape::Plain)
}

/// `DELIFEQ key value` (Valkey)
pub fn delifeq(args: Args<'_>) -> Parsed<'_> {
    let when = When::Equal(args.at(2));
    parsed(Command::DeleteIf { key: args.at(1), when }, ReplyShape::Plain)
}

/// `DELEX key [IFEQ value|IFNE value]` (Redis 8.4)
pub fn delex(args: Args<'_>) -> Parsed<'_> {
    let when = match args.count() {
        2 => When::Always,
        4 => comparison(args, 2)
            .ok_or(Reply::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?,
        _ => return Err(wrong_count("delex")),
    };
    parsed(Command::DeleteIf { key: args.at(1), when }, ReplyShape::Plain)
}

/// `EXPIRE key seconds [NX|XX|GT|LT]`
pub fn expire(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "expire", 1000, true)
}

/// `PEXPIRE key milliseconds [NX|XX|GT|LT]`
pub fn pexpire(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "pexpire", 1, true)
}

/// `EXPIREAT key unix-time-seconds [NX|XX|GT|LT]`
pub fn expireat(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "expireat", 1000, false)
}

/// `PEXPIREAT key unix-time-milliseconds [NX|XX|GT|LT]`
pub fn pexpireat(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "pexpireat", 1, false)
}

fn expire_at<'a>(args: Args<'a>, name: &str, unit: i64, is_relative: bool) -> Parsed<'a> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for index in 3..args.count() {
        match args.at(index).to_ascii_lowercase().as_slice() {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                let option = String::from_utf8_lossy(args.at(index));
                return Err(Reply::error(format!("ERR Unsupported option {option}")));
            }
        }
    }
    if nx && (xx || gt || lt) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    if gt && lt {
        let text = "ERR GT and LT options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    // A key without an expiry never ends, so GT implies XX.
    let when = match (nx, xx, gt, lt) {
        (true, ..) => ExpireWhen::Unset,
        (_, _, true, _) => ExpireWhen::Later,
        (_, true, _, true) => ExpireWhen::SetAndEarlier,
        (_, _, _, true) => ExpireWhen::Earlier,
        (_, true, ..) => ExpireWhen::Set,
        _ => ExpireWhen::Always,
    };
    let expiry = moment(unix_millis(args.at(2), unit, name)?, is_relative, name)?;
    parsed(Command::Expire { key: args.at(1), expiry, when, get: false }, ReplyShape::Plain)
}

/// `PERSIST key`
pub fn persist(args: Args<'_>) -> Parsed<'_> {
    let (key, when) = (args.at(1), ExpireWhen::Set);
    parsed(Command::Expire { key, expiry: Expiry::Never, when, get: false }, ReplyShape::Plain)
}

/// `TTL key`
pub fn ttl(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: true, in_seconds: true })
}

/// `PTTL key`
pub fn pttl(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: true, in_seconds: false })
}

/// `EXPIRETIME key`
pub fn expiretime(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: false, in_seconds: true })
}

/// `PEXPIRETIME key`
pub fn pexpiretime(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: false, in_seconds: false })
}

fn lifetime(args: Args<'_>, form: TimeLeft) -> Parsed<'_> {
    parsed(Command::Lifetime { key: args.at(1) }, ReplyShape::Lifetime(form))
}

/// `RANDOMKEY`
pub fn randomkey(_: Args<'_>) -> Parsed<'_> {
    parsed(Command::RandomKey, ReplyShape::Plain)
}

/// `OBJECT ENCODING key`
pub fn object_encoding(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Get { key: args.at(2) }, ReplyShape::Encoding)
}

/// `OBJECT IDLETIME key`: the time since the latest write, because reads change no access time
/// here.
pub fn object_idletime(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Lifetime { key: args.at(2) }, ReplyShape::IdleTime)
}

/// `OBJECT REFCOUNT key`: 1 for a key that exists.
pub fn object_refcount(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Lifetime { key: args.at(2) }, ReplyShape::Plain)
}

/// `OBJECT FREQ key`
pub fn object_freq(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Lifetime { key: args.at(2) }, ReplyShape::Frequency)
}

/// `DUMP key`
pub fn dump(args: Args<'_>) -> Parsed<'_> {
    let (kind, query) = (Kind::Hash, Query::Whole);
    parsed(Command::Query { key: args.at(1), kind, query }, ReplyShape::Dump)
}

/// `RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`
pub fn restore(args: Args<'_>) -> Parsed<'_> {
    let (mut replace, mut is_absolute, mut index) = (false, false, 4);
    // IDLETIME and FREQ exclude each other, as in Redis.
    let (mut has_idle_time, mut has_frequency) = (false, false);
    while index < args.count() {
        let has_next = index + 1 < args.count();
        if args.is(index, "replace") {
            replace = true;
        } else if args.is(index, "absttl") {
            is_absolute = true;
        } else if has_next && !has_frequency && args.is(index, "idletime") {
            // There is no access time to restore.
            (has_idle_time, index) = (true, index + 1);
            if parse_integer(args.at(index)).ok_or_else(not_an_integer)? < 0 {
                return Err(Reply::error("ERR Invalid IDLETIME value, must be >= 0"));
            }
        } else if has_next && !has_idle_time && args.is(index, "freq") {
            (has_frequency, index) = (true, index + 1);
            if !(0..=255).contains(&parse_integer(args.at(index)).ok_or_else(not_an_integer)?) {
                return Err(Reply::error("ERR Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            return Err(syntax_error());
        }
        index += 1;
    }
    let key = args.at(1);
    let (value, expiry) = match restored(args, is_absolute) {
        Ok(restored) => restored,
        Err(error) if replace => return Err(Reply::error(error)),
        // Redis checks that the key is free before it reads the value.
        Err(error) => {
            return parsed(Command::Exists { keys: vec![key] }, ReplyShape::Unrestored(error));
        }
    };
    let (when, shape) = match replace {
        true => (When::Always, ReplyShape::Plain),
        false => (When::Absent, ReplyShape::Restored),
    };
    let command = match value {
        Dumped::Text(value) => Command::Set { key, value, when, get: false, expiry },
        Dumped::Collection(kind, value) => Command::Restore { key, kind, value, replace, expiry },
    };
    parsed(command, shape)
}

/// The value and the expiry that RESTORE names, or the text of an error.
fn restored(args: Args<'_>, is_absolute: bool) -> Result<(Dumped<'_>, Expiry), &'static str> {
    let ttl = parse_integer(args.at(2)).ok_or(NOT_AN_INTEGER)?;
    if ttl < 0 {
        return Err("ERR Invalid TTL value, must be >= 0");
    }
    let value = unpack(args.at(3)).ok_or("ERR DUMP payload version or checksum are wrong")?;
    let expiry = match ttl {
        0 => Expiry::Never,
        ttl => moment(ttl, !is_absolute, "restore")
            .map_err(|_| "ERR invalid expire time in 'restore' command")?,
    };
    Ok((value, expiry))
}
