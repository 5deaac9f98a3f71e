//! Commands on the deadlines of the fields of a hash. The order of the checks and the texts of the
//! errors are those of Redis 8, whose options may also follow the fields. HSETEX also takes the NX
//! and XX of Valkey 9.

use std::borrow::Cow;

use crate::protocol::args::Args;
use crate::protocol::command::collections::{edit, late};
use crate::protocol::command::errors::NOT_AN_INTEGER;
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::{Keyless, Reply, ReplyShape, TimeLeft};
use crate::types::{
    Command, ExpireWhen, Expiry, FieldAction, FieldEdit, Query, UnixTime, parse_integer,
};
use crate::values::{DEADLINE_MAX, Kind};

/// The text of an error.
type Error = Cow<'static, str>;

const MISMATCH: &str = "ERR The `numfields` parameter must match the number of arguments";

/// The error of a command for a time beyond the latest deadline.
macro_rules! too_late {
    ($name:literal) => {
        concat!("ERR invalid expire time in '", $name, "' command")
    };
}

/// A unit of time: its milliseconds, and whether the time is relative.
type Unit = (u64, bool);

/// The options that have a time as their argument.
const UNITS: [(&str, Unit); 4] =
    [("ex", (1000, true)), ("px", (1, true)), ("exat", (1000, false)), ("pxat", (1, false))];

const CONDITIONS: [(&str, ExpireWhen); 4] = [
    ("nx", ExpireWhen::Unset),
    ("xx", ExpireWhen::Set),
    ("gt", ExpireWhen::Later),
    ("lt", ExpireWhen::Earlier),
];

/// `HEXPIRE key seconds [NX|XX|GT|LT] FIELDS numfields field …`
pub fn hexpire(args: Args<'_>) -> Parsed<'_> {
    change(args, expire(args, (1000, true), too_late!("hexpire")))
}

/// `HPEXPIRE key milliseconds [NX|XX|GT|LT] FIELDS numfields field …`
pub fn hpexpire(args: Args<'_>) -> Parsed<'_> {
    change(args, expire(args, (1, true), too_late!("hpexpire")))
}

/// `HEXPIREAT key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field …`
pub fn hexpireat(args: Args<'_>) -> Parsed<'_> {
    change(args, expire(args, (1000, false), too_late!("hexpireat")))
}

/// `HPEXPIREAT key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field …`
pub fn hpexpireat(args: Args<'_>) -> Parsed<'_> {
    change(args, expire(args, (1, false), too_late!("hpexpireat")))
}

/// `HPERSIST key FIELDS numfields field …`
pub fn hpersist(args: Args<'_>) -> Parsed<'_> {
    let (expiry, action) = (Expiry::Never, FieldAction::Expire(ExpireWhen::Set));
    change(args, only_fields(args).map(|names| FieldEdit { names, expiry, action }))
}

/// `HGETDEL key FIELDS numfields field …`
pub fn hgetdel(args: Args<'_>) -> Parsed<'_> {
    let (expiry, action) = (Expiry::At(UnixTime(0)), FieldAction::Get);
    change(args, only_fields(args).map(|names| FieldEdit { names, expiry, action }))
}

/// `HGETEX key [EX seconds|PX milliseconds|EXAT …|PXAT …|PERSIST] FIELDS numfields field …`
pub fn hgetex(args: Args<'_>) -> Parsed<'_> {
    let edit = Options::read(args, false).map(|options| FieldEdit {
        names: options.words,
        expiry: options.expiry.unwrap_or(Expiry::Keep),
        action: FieldAction::Get,
    });
    change(args, edit)
}

/// `HSETEX key [NX|XX] [FNX|FXX] [EX seconds|…|KEEPTTL] FIELDS numfields field value …`
pub fn hsetex(args: Args<'_>) -> Parsed<'_> {
    let Options { words, expiry, fields_exist, key_exists } =
        Options::read(args, true).map_err(Reply::Error)?;
    let (names, values) = words.chunks_exact(2).map(|pair| (pair[0], pair[1])).unzip();
    let action = FieldAction::Set { values, fields_exist, key_exists };
    edit(args, FieldEdit { names, expiry: expiry.unwrap_or(Expiry::Never), action }.into())
}

/// `HTTL key FIELDS numfields field …`
pub fn httl(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: true, in_seconds: true })
}

/// `HPTTL key FIELDS numfields field …`
pub fn hpttl(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: true, in_seconds: false })
}

/// `HEXPIRETIME key FIELDS numfields field …`
pub fn hexpiretime(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: false, in_seconds: true })
}

/// `HPEXPIRETIME key FIELDS numfields field …`
pub fn hpexpiretime(args: Args<'_>) -> Parsed<'_> {
    lifetime(args, TimeLeft { is_relative: false, in_seconds: false })
}

fn lifetime(args: Args<'_>, form: TimeLeft) -> Parsed<'_> {
    let query = match only_fields(args) {
        Ok(fields) => Query::Deadlines { fields },
        Err(error) => return refuse(args, error),
    };
    let command = Command::Query { key: args.at(1), kind: Kind::Hash, query };
    parsed(command, ReplyShape::FieldLifetime(form))
}

fn change<'a>(args: Args<'a>, change: Result<FieldEdit<'a>, Error>) -> Parsed<'a> {
    change.map_or_else(|error| refuse(args, error), |change| edit(args, change.into()))
}

/// Redis looks at the type of the key before it reads the arguments. Here an error that quotes an
/// argument comes first.
fn refuse(args: Args<'_>, error: Error) -> Parsed<'_> {
    match error {
        Cow::Borrowed(error) => late(Kind::Hash, args.at(1), error, Keyless::Same),
        error => Err(Reply::Error(error)),
    }
}

/// The fields of a command without options.
fn only_fields(args: Args<'_>) -> Result<Vec<&[u8]>, Error> {
    if !args.is(2, "fields") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let count = positive(args.at(3)).ok_or("ERR Number of fields must be a positive integer")?;
    if count == args.count() - 4 { Ok(args.rest(4).collect()) } else { Err(MISMATCH.into()) }
}

fn expire<'a>(args: Args<'a>, unit: Unit, too_late: &'static str) -> Result<FieldEdit<'a>, Error> {
    let expiry = moment(args.at(2), unit, too_late)?;
    let (mut when, mut names, mut index) = (None, Vec::new(), 3);
    while index < args.count() {
        if args.is(index, "fields") {
            if !names.is_empty() {
                return Err(TWICE.into());
            }
            if index + 2 >= args.count() {
                return Err("ERR FIELDS requires at least numfields and one field argument".into());
            }
            let count = positive(args.at(index + 1));
            let count = count.ok_or("ERR Parameter `numFields` should be greater than 0")?;
            names = words(args, index + 2, count).ok_or(MISMATCH)?;
            index += 1 + count;
        } else if let Some((_, new)) = CONDITIONS.iter().find(|(name, _)| args.is(index, name)) {
            if when.replace(*new).is_some_and(|old| old != *new) {
                return Err("ERR Multiple condition flags specified".into());
            }
        } else {
            // Behind the fields, it is most likely one more of them: the error of Redis 7.4.
            return Err(if names.is_empty() { unknown(args.at(index)) } else { MISMATCH.into() });
        }
        index += 1;
    }
    if names.is_empty() {
        return Err(NO_FIELDS.into());
    }
    Ok(FieldEdit { names, expiry, action: FieldAction::Expire(when.unwrap_or(ExpireWhen::Always)) })
}

const TWICE: &str = "ERR FIELDS keyword specified multiple times";
const NO_FIELDS: &str = "ERR missing FIELDS argument";

/// The arguments of HGETEX and HSETEX.
#[derive(Default)]
struct Options<'a> {
    /// The fields, for HSETEX each with its value.
    words: Vec<&'a [u8]>,
    expiry: Option<Expiry>,
    fields_exist: Option<bool>,
    key_exists: Option<bool>,
}

impl<'a> Options<'a> {
    /// Reads those of HSETEX if `sets`, else those of HGETEX.
    fn read(args: Args<'a>, sets: bool) -> Result<Options<'a>, Error> {
        let (mut options, mut index) = (Options::default(), 2);
        while index < args.count() {
            let is = |name| args.is(index, name);
            if is("fields") {
                index += options.take_fields(args, index, if sets { 2 } else { 1 })?;
            } else if sets && (is("fnx") || is("fxx")) {
                if options.fields_exist.replace(is("fxx")).is_some() {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
            } else if sets && (is("nx") || is("xx")) {
                if options.key_exists.replace(is("xx")).is_some() {
                    return Err("ERR Only one of XX or NX arguments can be specified".into());
                }
            } else {
                index += options.take_expiry(args, index, sets)?;
            }
            index += 1;
        }
        if options.words.is_empty() { Err(NO_FIELDS.into()) } else { Ok(options) }
    }

    /// Takes the FIELDS at word `index`, with `width` words for each field. Returns the number of
    /// further words that belong to it.
    fn take_fields(&mut self, args: Args<'a>, index: usize, width: usize) -> Result<usize, Error> {
        if !self.words.is_empty() {
            return Err(TWICE.into());
        }
        let Some(count) = args.rest(index + 1).next() else {
            let name = if width == 2 { "hsetex" } else { "hgetex" };
            return Err(format!("ERR wrong number of arguments for '{name}' command").into());
        };
        let count = positive(count).ok_or("ERR invalid number of fields")?;
        self.words =
            words(args, index + 2, count * width).ok_or("ERR wrong number of arguments")?;
        Ok(1 + self.words.len())
    }

    /// The same for an option that sets the expiry.
    fn take_expiry(&mut self, args: Args<'a>, index: usize, sets: bool) -> Result<usize, Error> {
        let unit = UNITS.iter().find(|(name, _)| args.is(index, name));
        if unit.is_none() && !args.is(index, if sets { "keepttl" } else { "persist" }) {
            return Err(unknown(args.at(index)));
        }
        if self.expiry.is_some() {
            return Err(Cow::from(match sets {
                true => "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
                false => "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
            }));
        }
        self.expiry = Some(match unit {
            Some((_, unit)) => {
                let time = args.rest(index + 1).next().ok_or("ERR missing expire time")?;
                moment(time, *unit, if sets { too_late!("hsetex") } else { too_late!("hgetex") })?
            }
            None if sets => Expiry::Keep,
            None => Expiry::Never,
        });
        Ok(usize::from(unit.is_some()))
    }
}

/// The expiry for a time argument. The store checks a relative one again, when it knows the
/// present time.
fn moment(
    time: &[u8],
    (millis, is_relative): Unit,
    too_late: &'static str,
) -> Result<Expiry, Error> {
    let time = parse_integer(time).ok_or(NOT_AN_INTEGER)?;
    let time = u64::try_from(time).map_err(|_| "ERR invalid expire time, must be >= 0")?;
    match time.saturating_mul(millis) {
        time if time > DEADLINE_MAX => Err(too_late.into()),
        time if is_relative => Ok(Expiry::After(time)),
        time => Ok(Expiry::At(UnixTime(time))),
    }
}

/// A number of fields.
fn positive(word: &[u8]) -> Option<usize> {
    let count = i32::try_from(parse_integer(word)?).ok()?;
    usize::try_from(count).ok().filter(|count| *count > 0)
}

/// `count` words from `index` on, if there are so many.
fn words(args: Args<'_>, index: usize, count: usize) -> Option<Vec<&[u8]>> {
    (index + count <= args.count()).then(|| args.rest(index).take(count).collect())
}

fn unknown(word: &[u8]) -> Error {
    format!("ERR unknown argument: {}", word[..word.len().min(128)].escape_ascii()).into()
}
