//! Commands on strings: from arguments to a [`Command`]. The table has checked the number of
//! arguments, and the session the lengths of keys.

use crate::protocol::args::Args;
use crate::protocol::command::errors::{NOT_AN_INTEGER, SYNTAX_ERROR, not_an_integer, wrong_count};
use crate::protocol::command::expiry::{TimeOption, time_to_live};
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::{Keyless, Reply, ReplyShape};
use crate::types::{Aspect, Command, Edit, ExpireWhen, Expiry, LcsForm, When, parse_integer};

/// `GET key`
pub fn get(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Get { key: args.at(1) }, ReplyShape::Lookup)
}

/// `MGET key …`
pub fn mget(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::GetMany { keys: args.rest(1).collect() }, ReplyShape::Plain)
}

/// `STRLEN key`
pub fn strlen(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Length { key: args.at(1) }, ReplyShape::Plain)
}

/// `SET key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] [EX seconds|PX
/// milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]`, the options in any
/// order.
pub fn set(args: Args<'_>) -> Parsed<'_> {
    let (mut when, mut get, mut time) = (When::Always, false, TimeOption::default());
    let mut index = 3;
    while index < args.count() {
        let is = |word| args.is(index, word);
        let is_free = when == When::Always;
        if is("nx") && (is_free || when == When::Absent) {
            when = When::Absent;
        } else if is("xx") && (is_free || when == When::Present) {
            when = When::Present;
        } else if is("get") {
            get = true;
        } else if is_free && let Some(comparison) = comparison(args, index) {
            when = comparison;
            index += 1;
        } else {
            index += time.take(args, index, "keepttl")?;
        }
        index += 1;
    }
    let expiry = time.expiry("set")?.unwrap_or(Expiry::Never);
    let (key, value) = (args.at(1), args.at(2));
    parsed(Command::Set { key, value, when, get, expiry }, ReplyShape::Stored)
}

/// The condition with a value or a digest that begins at word `index`.
pub(super) fn comparison(args: Args<'_>, index: usize) -> Option<When<'_>> {
    let (is, value) = (|word| args.is(index, word), args.rest(index + 1).next()?);
    match value {
        _ if is("ifeq") => Some(When::Equal(value)),
        _ if is("ifne") => Some(When::Differs(value)),
        _ if is("ifdeq") => Some(When::DigestEqual(value)),
        _ if is("ifdne") => Some(When::DigestDiffers(value)),
        _ => None,
    }
}

/// `DIGEST key`
pub fn digest(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Inspect { key: args.at(1), aspect: Aspect::Digest }, ReplyShape::Plain)
}

/// `SETEX key seconds value`
pub fn setex(args: Args<'_>) -> Parsed<'_> {
    set_for(args, time_to_live(args.at(2), 1000, "setex")?)
}

/// `PSETEX key milliseconds value`
pub fn psetex(args: Args<'_>) -> Parsed<'_> {
    set_for(args, time_to_live(args.at(2), 1, "psetex")?)
}

fn set_for(args: Args<'_>, expiry: Expiry) -> Parsed<'_> {
    let (key, value) = (args.at(1), args.at(3));
    let command = Command::Set { key, value, when: When::Always, get: false, expiry };
    parsed(command, ReplyShape::Plain)
}

/// `SETNX key value`
pub fn setnx(args: Args<'_>) -> Parsed<'_> {
    let (key, value, expiry) = (args.at(1), args.at(2), Expiry::Never);
    let command = Command::Set { key, value, when: When::Absent, get: false, expiry };
    parsed(command, ReplyShape::Created)
}

/// `GETSET key value`
pub fn getset(args: Args<'_>) -> Parsed<'_> {
    let (key, value, expiry) = (args.at(1), args.at(2), Expiry::Never);
    let command = Command::Set { key, value, when: When::Always, get: true, expiry };
    parsed(command, ReplyShape::Plain)
}

/// `GETEX key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|
/// PERSIST]`
pub fn getex(args: Args<'_>) -> Parsed<'_> {
    let (key, mut time, mut index) = (args.at(1), TimeOption::default(), 2);
    while index < args.count() {
        index += 1 + time.take(args, index, "persist")?;
    }
    let expiry = match time.expiry("getex") {
        Ok(expiry) => expiry,
        // Redis looks at the key and its type before it reads the time.
        Err(error) => {
            let error = match error == not_an_integer() {
                true => NOT_AN_INTEGER,
                false => "ERR invalid expire time in 'getex' command",
            };
            return parsed(Command::Get { key }, ReplyShape::Late(error, Keyless::Null));
        }
    };
    match expiry {
        None => parsed(Command::Get { key }, ReplyShape::Lookup),
        Some(expiry) => {
            let expiry = if expiry == Expiry::Keep { Expiry::Never } else { expiry };
            let command = Command::Expire { key, expiry, when: ExpireWhen::Always, get: true };
            parsed(command, ReplyShape::Lookup)
        }
    }
}

/// `MSET key value …`
pub fn mset(args: Args<'_>) -> Parsed<'_> {
    set_many(args, "mset", false)
}

/// `MSETNX key value …`
pub fn msetnx(args: Args<'_>) -> Parsed<'_> {
    set_many(args, "msetnx", true)
}

/// `MSETEX numkeys key value … [NX|XX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT
/// unix-time-milliseconds|KEEPTTL]`
pub fn msetex(args: Args<'_>) -> Parsed<'_> {
    let count = parse_integer(args.at(1)).filter(|count| (1..=i32::MAX.into()).contains(count));
    let end = 2 + 2 * count.ok_or(Reply::error("ERR invalid numkeys value"))? as usize;
    if end > args.count() {
        return Err(Reply::error("ERR wrong number of key-value pairs"));
    }
    let (mut when, mut time, mut index) = (When::Always, TimeOption::default(), end);
    while index < args.count() {
        if args.is(index, "nx") && when != When::Present {
            when = When::Absent;
        } else if args.is(index, "xx") && when != When::Absent {
            when = When::Present;
        } else {
            index += time.take(args, index, "keepttl")?;
        }
        index += 1;
    }
    let expiry = time.expiry("msetex")?.unwrap_or(Expiry::Never);
    let pairs = (2..end).step_by(2).map(|index| (args.at(index), args.at(index + 1))).collect();
    parsed(Command::SetManyIf { pairs, when, expiry }, ReplyShape::Plain)
}

fn set_many<'a>(args: Args<'a>, name: &str, only_new: bool) -> Parsed<'a> {
    if args.count().is_multiple_of(2) {
        return Err(wrong_count(name));
    }
    let pairs = (1..args.count()).step_by(2).map(|index| (args.at(index), args.at(index + 1)));
    parsed(Command::SetMany { pairs: pairs.collect(), only_new }, ReplyShape::Plain)
}

/// A change of one value, which returns its outcome.
fn edit<'a>(key: &'a [u8], edit: Edit<'a>) -> Parsed<'a> {
    parsed(Command::Edit { key, edit }, ReplyShape::Plain)
}

/// `APPEND key value`
pub fn append(args: Args<'_>) -> Parsed<'_> {
    let (key, value) = (args.at(1), args.at(2));
    // The session replaces this by the limit of the node.
    edit(key, Edit::Append { value, len_max: u32::MAX })
}

/// `INCR key`
pub fn incr(args: Args<'_>) -> Parsed<'_> {
    edit(args.at(1), Edit::Increment { by: 1 })
}

/// `DECR key`
pub fn decr(args: Args<'_>) -> Parsed<'_> {
    edit(args.at(1), Edit::Increment { by: -1 })
}

/// `INCRBY key increment`
pub fn incrby(args: Args<'_>) -> Parsed<'_> {
    let by = parse_integer(args.at(2)).ok_or_else(not_an_integer)?;
    edit(args.at(1), Edit::Increment { by })
}

/// `DECRBY key decrement`
pub fn decrby(args: Args<'_>) -> Parsed<'_> {
    let decrement = parse_integer(args.at(2)).ok_or_else(not_an_integer)?;
    // i64::MIN has no negation.
    let by = decrement.checked_neg().ok_or_else(|| Reply::error("ERR decrement would overflow"))?;
    edit(args.at(1), Edit::Increment { by })
}

/// `GETDEL key`
pub fn getdel(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Take { key: args.at(1) }, ReplyShape::Lookup)
}

/// `INCRBYFLOAT key increment`
pub fn incrbyfloat(args: Args<'_>) -> Parsed<'_> {
    let by = args.at(2);
    edit(args.at(1), Edit::IncrementFloat { by, is_long: true })
}

/// `SETRANGE key offset value`
pub fn setrange(args: Args<'_>) -> Parsed<'_> {
    let (offset, value) = (parse_integer(args.at(2)).ok_or_else(not_an_integer)?, args.at(3));
    if offset < 0 {
        return Err(Reply::error("ERR offset is out of range"));
    }
    // Any offset beyond the format's limit fails like the highest offset.
    let offset = u32::try_from(offset).unwrap_or(u32::MAX);
    edit(args.at(1), Edit::Overwrite { offset, value, len_max: u32::MAX })
}

/// `GETRANGE key start end` and `SUBSTR`
pub fn getrange(args: Args<'_>) -> Parsed<'_> {
    let place = |index| parse_integer(args.at(index)).ok_or_else(not_an_integer);
    let aspect = Aspect::Range { start: place(2)?, end: place(3)? };
    parsed(Command::Inspect { key: args.at(1), aspect }, ReplyShape::Plain)
}

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]`
pub fn lcs(args: Args<'_>) -> Parsed<'_> {
    // Redis looks at the types of both keys before it reads the options.
    let (form, shape) = match lcs_form(args) {
        Ok(LcsForm::Matches { len_min, with_len }) => {
            (LcsForm::Matches { len_min, with_len }, ReplyShape::Lcs)
        }
        Ok(form) => (form, ReplyShape::Plain),
        Err(error) => (LcsForm::Length, ReplyShape::Late(error, Keyless::Same)),
    };
    parsed(Command::Lcs { keys: [args.at(1), args.at(2)], form }, shape)
}

fn lcs_form(args: Args<'_>) -> Result<LcsForm, &'static str> {
    let (mut is_len, mut is_idx, mut len_min, mut with_len) = (false, false, 0, false);
    let mut index = 3;
    while index < args.count() {
        if args.is(index, "len") {
            is_len = true;
        } else if args.is(index, "idx") {
            is_idx = true;
        } else if args.is(index, "withmatchlen") {
            with_len = true;
        } else if args.is(index, "minmatchlen") && index + 1 < args.count() {
            index += 1;
            let len = parse_integer(args.at(index)).ok_or(NOT_AN_INTEGER)?;
            len_min = u64::try_from(len).unwrap_or(0);
        } else {
            return Err(SYNTAX_ERROR);
        }
        index += 1;
    }
    match (is_len, is_idx) {
        (true, true) => Err("ERR If you want both the length and indexes, please just use IDX."),
        (true, false) => Ok(LcsForm::Length),
        (false, true) => Ok(LcsForm::Matches { len_min, with_len }),
        (false, false) => Ok(LcsForm::Text),
    }
}
