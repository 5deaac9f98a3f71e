//! What the commands on hashes, lists, sets and sorted sets share. The order of the checks and the
//! texts of the errors are Redis's.

use crate::protocol::args::Args;
use crate::protocol::command::errors::{
    NOT_AN_INTEGER, SYNTAX_ERROR, not_an_integer, syntax_error,
};
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::number::parse_u64;
use crate::protocol::reply::{Keyless, Reply, ReplyShape};
use crate::types::{Across, CollectionEdit, Command, End, Query, Shown, parse_integer};
use crate::values::Kind;

/// Redis's default for the entries of one step of a walk.
const SCAN_COUNT: u64 = 10;

/// A question about the collection at the first key.
pub fn ask<'a>(kind: Kind, args: Args<'a>, query: Query<'a>) -> Parsed<'a> {
    parsed(Command::Query { key: args.at(1), kind, query }, ReplyShape::Plain)
}

/// A change of the collection at the first key.
pub fn edit<'a>(args: Args<'a>, edit: CollectionEdit<'a>) -> Parsed<'a> {
    parsed(Command::EditCollection { key: args.at(1), edit }, ReplyShape::Plain)
}

/// A command on several collections.
pub fn across(across: Across<'_>) -> Parsed<'_> {
    parsed(Command::Across(across), ReplyShape::Plain)
}

/// The error for an argument that Redis reads only after it has found the key and its type.
/// `keyless` is the reply without the key.
pub fn late<'a>(kind: Kind, key: &'a [u8], error: &'static str, keyless: Keyless) -> Parsed<'a> {
    let command = Command::Query { key, kind, query: Query::Count };
    parsed(command, ReplyShape::Late(error, keyless))
}

/// An integer.
pub fn integer(word: &[u8]) -> Result<i64, Reply> {
    parse_integer(word).ok_or_else(not_an_integer)
}

/// A number of at least `min`; any other word is this error.
pub fn at_least(min: u64, word: &[u8], error: &'static str) -> Result<u64, Reply> {
    parse_u64(word).filter(|&number| number >= min).ok_or_else(|| Reply::error(error))
}

/// The number of entries that a command takes away.
pub fn pop_count(word: &[u8]) -> Result<u64, Reply> {
    at_least(0, word, "ERR value is out of range, must be positive")
}

/// An integer whose negative is one, too.
pub fn signed_count(word: &[u8]) -> Result<i64, Reply> {
    let number = integer(word)?;
    if number == i64::MIN {
        return Err(Reply::error(format!(
            "ERR value is out of range, value must between {} and {}",
            -i64::MAX,
            i64::MAX
        )));
    }
    Ok(number)
}

/// HRANDFIELD and ZRANDMEMBER: `key [count [option]]`. The option shows values or scores.
pub fn random<'a>(kind: Kind, args: Args<'a>, option: &str) -> Parsed<'a> {
    if args.count() == 2 {
        return ask(kind, args, Query::Random { count: None, shown: Shown::Names });
    }
    let count = signed_count(args.at(2))?;
    let shown = match args.count() {
        3 => Shown::Names,
        4 if args.is(3, option) => Shown::Pairs,
        _ => return Err(syntax_error()),
    };
    if shown == Shown::Pairs && count.abs() > i64::MAX / 2 {
        return Err(Reply::error("ERR value is out of range"));
    }
    ask(kind, args, Query::Random { count: Some(count), shown })
}

/// HSCAN, SSCAN and ZSCAN: `key cursor [MATCH pattern] [COUNT count]`.
pub fn scan<'a>(kind: Kind, args: Args<'a>, shown: Shown) -> Parsed<'a> {
    let cursor = cursor(args.at(2))?;
    match ScanOptions::read(args, 3, Some(kind)) {
        Ok(ScanOptions { pattern, count, omits_values, .. }) => {
            let shown = if omits_values { Shown::Names } else { shown };
            ask(kind, args, Query::Scan { cursor, pattern, count, shown })
        }
        Err(error) => late(kind, args.at(1), error, Keyless::EmptyPage),
    }
}

/// The cursor of a walk.
pub fn cursor(word: &[u8]) -> Result<u64, Reply> {
    parse_u64(word).ok_or_else(|| Reply::error("ERR invalid cursor"))
}

/// The options of SCAN and its relatives.
pub struct ScanOptions<'a> {
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    /// The name of the only type.
    pub only: Option<&'a [u8]>,
    /// NOVALUES of HSCAN.
    pub omits_values: bool,
}

impl<'a> ScanOptions<'a> {
    /// Reads the words from `from` on. `of` is the type of the collection, and `None` for SCAN.
    pub fn read(args: Args<'a>, from: usize, of: Option<Kind>) -> Result<Self, &'static str> {
        let mut options =
            ScanOptions { pattern: None, count: SCAN_COUNT, only: None, omits_values: false };
        let mut places = from..args.count();
        while let Some(index) = places.next() {
            if of == Some(Kind::Hash) && args.is(index, "novalues") {
                options.omits_values = true;
                continue;
            }
            let value = args.at(places.next().ok_or(SYNTAX_ERROR)?);
            if args.is(index, "match") {
                options.pattern = Some(value);
            } else if args.is(index, "count") {
                let count = parse_integer(value).ok_or(NOT_AN_INTEGER)?;
                let count = u64::try_from(count).ok().filter(|&count| count > 0);
                options.count = count.ok_or(SYNTAX_ERROR)?;
            } else if of.is_none() && args.is(index, "type") {
                options.only = Some(value);
            } else {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok(options)
    }
}

/// LPOP, RPOP, SPOP and their relatives: `key [count]`.
pub fn optional_count(
    args: Args<'_>,
    too_many: impl FnOnce() -> Reply,
) -> Result<Option<u64>, Reply> {
    match args.count() {
        2 => Ok(None),
        3 => pop_count(args.at(2)).map(Some),
        _ => Err(too_many()),
    }
}

/// LMPOP and ZMPOP from their number of keys on, which is word `at`: `numkeys key … <end> [COUNT
/// count]`. `ends` are the names of the ends.
pub fn pop_first<'a>(
    kind: Kind,
    args: Args<'a>,
    at: usize,
    ends: [&str; 2],
) -> Result<Across<'a>, Reply> {
    let numkeys = at_least(1, args.at(at), "ERR numkeys should be greater than 0")?;
    let behind = usize::try_from(numkeys).ok().and_then(|numkeys| numkeys.checked_add(at + 1));
    let behind = behind.filter(|&behind| behind < args.count()).ok_or_else(syntax_error)?;
    let end = match ends.map(|name| args.is(behind, name)) {
        [true, _] => End::Left,
        [_, true] => End::Right,
        _ => return Err(syntax_error()),
    };
    let mut count = None;
    for index in (behind + 1..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().filter(|_| args.is(index, "count"));
        let value = value.filter(|_| count.is_none()).ok_or_else(syntax_error)?;
        count = Some(at_least(1, value, "ERR count should be greater than 0")?);
    }
    let keys = args.rest(at + 1).take(behind - at - 1).collect();
    Ok(Across::PopFirst { kind, keys, end, count: count.unwrap_or(1) })
}
