//! Arguments that several families have: numbers, expiries and time-outs. The order of the checks
//! and the texts of the errors are Redis's.

use std::time::Duration;

use nodesync_base::types::{Expiry, UnixTime, parse_integer};

use super::args::Args;
use super::errors::{not_an_integer, syntax_error};
use super::reply::Reply;

/// The number in `text`. `None` if it is not a number, or negative.
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    parse_integer(text).and_then(|number| u64::try_from(number).ok())
}

/// An integer.
pub fn integer(word: &[u8]) -> Result<i64, Reply> {
    parse_integer(word).ok_or_else(not_an_integer)
}

/// A number of at least `min`; any other word is this error.
pub fn at_least(min: u64, word: &[u8], error: &'static str) -> Result<u64, Reply> {
    parse_u64(word).filter(|&number| number >= min).ok_or_else(|| Reply::error(error))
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

/// The expiry option of a command. If the same option comes again, the last one counts.
#[derive(Default)]
pub struct TimeOption<'a> {
    /// The index of the option in [`UNITS`], and its argument.
    time: Option<(usize, &'a [u8])>,
    /// True for KEEPTTL or PERSIST, which have no argument.
    is_plain: bool,
}

/// Options with an argument: name, milliseconds in its unit, and whether the time is relative.
const UNITS: [(&str, i64, bool); 4] =
    [("ex", 1000, true), ("px", 1, true), ("exat", 1000, false), ("pxat", 1, false)];

impl<'a> TimeOption<'a> {
    /// Takes the option at word `index`. `plain` is the option without an argument. Returns the
    /// number of further words that belong to the option. An error is the reply.
    pub fn take(&mut self, args: Args<'a>, index: usize, plain: &str) -> Result<usize, Reply> {
        if args.is(index, plain) && self.time.is_none() {
            self.is_plain = true;
            return Ok(0);
        }
        let unit = UNITS.iter().position(|(name, ..)| args.is(index, name));
        let is_free = |unit| !self.is_plain && self.time.is_none_or(|(own, _)| own == unit);
        match unit.filter(|&unit| is_free(unit) && index + 1 < args.count()) {
            Some(unit) => {
                self.time = Some((unit, args.at(index + 1)));
                Ok(1)
            }
            None => Err(syntax_error()),
        }
    }

    /// The requested expiry: `Keep` for the option without an argument, `None` without any option.
    /// `name` is the command's.
    pub fn expiry(self, name: &str) -> Result<Option<Expiry>, Reply> {
        let Some((unit, time)) = self.time else {
            return Ok(self.is_plain.then_some(Expiry::Keep));
        };
        let (_, millis, is_relative) = UNITS[unit];
        let millis = positive(unix_millis(time, millis, name)?, name)?;
        moment(millis, is_relative, name).map(Some)
    }
}

/// The expiry of SETEX and PSETEX. `unit` is in milliseconds.
pub fn time_to_live(time: &[u8], unit: i64, name: &str) -> Result<Expiry, Reply> {
    moment(positive(unix_millis(time, unit, name)?, name)?, true, name)
}

/// A time argument in milliseconds. `unit` is in milliseconds.
pub fn unix_millis(time: &[u8], unit: i64, name: &str) -> Result<i64, Reply> {
    let time = parse_integer(time).ok_or_else(not_an_integer)?;
    time.checked_mul(unit).ok_or_else(|| invalid(name))
}

/// The expiry at `millis`, or after `millis` if relative. A time in the past becomes 0.
pub fn moment(millis: i64, is_relative: bool, name: &str) -> Result<Expiry, Reply> {
    // Redis refuses a time that would exceed 63 bits together with the present time.
    const LATEST: i64 = i64::MAX - (1 << 42);
    match u64::try_from(millis) {
        Err(_) => Ok(Expiry::At(UnixTime(0))),
        Ok(_) if is_relative && millis > LATEST => Err(invalid(name)),
        Ok(millis) if is_relative => Ok(Expiry::After(millis)),
        Ok(millis) => Ok(Expiry::At(UnixTime(millis))),
    }
}

fn positive(millis: i64, name: &str) -> Result<i64, Reply> {
    if millis > 0 { Ok(millis) } else { Err(invalid(name)) }
}

fn invalid(name: &str) -> Reply {
    Reply::error(format!("ERR invalid expire time in '{name}' command"))
}

/// The time-out of BLPOP and its relatives, with a fraction. `None` for 0, which is for ever.
pub fn timeout_in_seconds(word: &[u8]) -> Result<Option<Duration>, Reply> {
    let text = str::from_utf8(word).unwrap_or_default();
    let seconds = text.parse::<f64>().ok().filter(|seconds| !seconds.is_nan());
    let seconds =
        seconds.ok_or_else(|| Reply::error("ERR timeout is not a float or out of range"))?;
    let millis = (seconds * 1000.0).ceil();
    if millis < 0.0 {
        return Err(Reply::error("ERR timeout is negative"));
    }
    // Redis cannot add a longer time to its clock.
    if millis > i64::MAX as f64 / 2.0 {
        return Err(Reply::error("ERR timeout is out of range"));
    }
    Ok((millis > 0.0).then(|| Duration::from_millis(millis as u64)))
}

/// The time-out of the option BLOCK. `None` for 0, which is for ever.
pub fn timeout_in_millis(word: &[u8]) -> Result<Option<Duration>, Reply> {
    match parse_integer(word) {
        None => Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(Reply::error("ERR timeout is negative")),
        // Redis cannot add a longer time to its clock.
        Some(millis) if millis > i64::MAX / 2 => Err(Reply::error("ERR timeout is out of range")),
        Some(millis) => Ok((millis > 0).then(|| Duration::from_millis(millis.cast_unsigned()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_out_is_read_as_redis_reads_it() {
        let millis =
            |text: &str| timeout_in_seconds(text.as_bytes()).map(|it| it.map(|it| it.as_millis()));
        for (text, expected) in [("0", None), ("0.0", None), ("-0.0001", None), ("1", Some(1_000))]
        {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
        assert_eq!(millis("0.0001"), Ok(Some(1)), "it is rounded up");
        assert_eq!(millis("1e3"), Ok(Some(1_000_000)));
        for (text, error) in [
            ("x", "timeout is not a float or out of range"),
            ("", "timeout is not a float or out of range"),
            ("nan", "timeout is not a float or out of range"),
            ("-1", "timeout is negative"),
            ("1e300", "timeout is out of range"),
            ("inf", "timeout is out of range"),
        ] {
            assert_eq!(millis(text), Err(Reply::error(format!("ERR {error}"))), "{text}");
        }
    }
}
