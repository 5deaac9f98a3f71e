//! The arguments of the commands on the expiries of fields.
//!
//! The order of the checks and the texts of the errors are those of Redis 8, whose options may also
//! follow the fields. The options NX and XX for the key are those of Valkey 9.

use std::borrow::Cow;

use nodesync_base::types::ExpireWhen;
use nodesync_base::values::DEADLINE_MAX;

use crate::collections::late;
use crate::prelude::*;

/// The syntax of a command without options.
pub const FIELDS: &str = "key (FIELDS numfields field...)";

/// The text of an error.
pub type Error = Cow<'static, str>;

const MISMATCH: &str = "ERR The `numfields` parameter must match the number of arguments";
const TWICE: &str = "ERR FIELDS keyword specified multiple times";
const NO_FIELDS: &str = "ERR missing FIELDS argument";

/// The error of a command for a time after the latest expiry.
macro_rules! too_late {
    ($name:literal) => {
        concat!("ERR invalid expire time in '", $name, "' command")
    };
}

pub(super) use too_late;

/// The unit of a time argument.
#[derive(Clone, Copy)]
pub struct Unit {
    millis: u64,
    is_relative: bool,
}

/// Seconds from now.
pub const EX: Unit = Unit { millis: 1000, is_relative: true };

/// Milliseconds from now.
pub const PX: Unit = Unit { millis: 1, is_relative: true };

/// A Unix time in seconds.
pub const EXAT: Unit = Unit { millis: 1000, is_relative: false };

/// A Unix time in milliseconds.
pub const PXAT: Unit = Unit { millis: 1, is_relative: false };

const UNITS: [(&str, Unit); 4] = [("ex", EX), ("px", PX), ("exat", EXAT), ("pxat", PXAT)];

const CONDITIONS: [(&str, ExpireWhen); 4] = [
    ("nx", ExpireWhen::Unset),
    ("xx", ExpireWhen::Set),
    ("gt", ExpireWhen::Later),
    ("lt", ExpireWhen::Earlier),
];

/// Parses to an error. Redis checks the type of the key before it reads the arguments. Here an
/// error that quotes an argument comes first.
pub fn refuse(args: Args<'_>, error: Error) -> Parsed<'_> {
    match error {
        Cow::Borrowed(error) => late(Kind::Hash, args.at(1), error, Keyless::Same),
        error => Err(Reply::Error(error)),
    }
}

/// The fields of a command without options.
pub fn only_fields(args: Args<'_>) -> Result<Vec<&[u8]>, Error> {
    if !args.is(2, "fields") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let count = positive(args.at(3)).ok_or("ERR Number of fields must be a positive integer")?;
    if count == args.count() - 4 { Ok(args.rest(4).collect()) } else { Err(MISMATCH.into()) }
}

/// The fields and the condition that follow a time: `[NX|XX|GT|LT] FIELDS numfields field...`.
pub fn fields_and_condition(args: Args<'_>) -> Result<(Vec<&[u8]>, ExpireWhen), Error> {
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
            // A word after the fields is most likely one more field: the error of Redis 7.4.
            return Err(if names.is_empty() { unknown(args.at(index)) } else { MISMATCH.into() });
        }
        index += 1;
    }
    if names.is_empty() {
        return Err(NO_FIELDS.into());
    }
    Ok((names, when.unwrap_or(ExpireWhen::Always)))
}

/// The arguments of a command that gets or sets fields, and may change their expiry.
#[derive(Default)]
pub struct Options<'a> {
    /// The fields, each with its value if the command sets them.
    pub words: Vec<&'a [u8]>,
    pub expiry: Option<Expiry>,
    pub fields_exist: Option<bool>,
    pub key_exists: Option<bool>,
}

impl<'a> Options<'a> {
    /// Reads the words after the key. `sets` is true for HSETEX, and false for HGETEX.
    pub fn read(args: Args<'a>, sets: bool) -> Result<Options<'a>, Error> {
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

    /// Takes the option at word `index`, which sets the expiry. Returns the number of its values.
    fn take_expiry(&mut self, args: Args<'a>, index: usize, sets: bool) -> Result<usize, Error> {
        let unit = UNITS.iter().find(|(name, _)| args.is(index, name));
        if unit.is_none() && !args.is(index, if sets { "keepttl" } else { "persist" }) {
            return Err(unknown(args.at(index)));
        }
        if self.expiry.is_some() {
            return Err(Cow::from(if sets {
                "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
            } else {
                "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"
            }));
        }
        self.expiry = Some(match unit {
            Some((_, unit)) => {
                let time = args.rest(index + 1).next().ok_or("ERR missing expire time")?;
                let error = if sets { too_late!("hsetex") } else { too_late!("hgetex") };
                expiry_of(time, *unit, error)?
            }
            None if sets => Expiry::Keep,
            None => Expiry::Never,
        });
        Ok(usize::from(unit.is_some()))
    }
}

/// The expiry for a time argument. The edit checks a relative one again, when it knows the present
/// time.
pub fn expiry_of(time: &[u8], unit: Unit, too_late: &'static str) -> Result<Expiry, Error> {
    let time = parse_integer(time).ok_or(NOT_AN_INTEGER)?;
    let time = u64::try_from(time).map_err(|_| "ERR invalid expire time, must be >= 0")?;
    match time.saturating_mul(unit.millis) {
        time if time > DEADLINE_MAX => Err(too_late.into()),
        time if unit.is_relative => Ok(Expiry::After(time)),
        time => Ok(Expiry::At(UnixTime(time))),
    }
}

/// A number of fields.
fn positive(word: &[u8]) -> Option<usize> {
    let count = i32::try_from(parse_integer(word)?).ok()?;
    usize::try_from(count).ok().filter(|count| *count > 0)
}

/// `count` words from `index` on, if the request has that many.
fn words(args: Args<'_>, index: usize, count: usize) -> Option<Vec<&[u8]>> {
    (index + count <= args.count()).then(|| args.rest(index).take(count).collect())
}

fn unknown(word: &[u8]) -> Error {
    format!("ERR unknown argument: {}", word[..word.len().min(128)].escape_ascii()).into()
}
