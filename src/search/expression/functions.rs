//! The functions of expressions.

use std::ops::RangeInclusive;

use bytes::Bytes;
use nodesync_base::values::geo::Point;

use super::datum::Datum;
use super::time::{self, DAY, Time};
use crate::{Budget, Error};

/// The most bytes of strings and lists that an expression may make for one row.
pub const MADE_BYTES_MAX: usize = 16 << 20;

/// The most terms that `matched_terms` returns, as in Redis.
pub const MATCHED_TERMS_MAX: usize = 100;

/// Counts the work and the memory of one evaluation.
pub struct Meter<'a, 'b> {
    budget: &'a mut Budget<'b>,
    bytes_left: usize,
}

impl<'a, 'b> Meter<'a, 'b> {
    /// The meter of an evaluation that has made nothing yet.
    pub fn new(budget: &'a mut Budget<'b>) -> Meter<'a, 'b> {
        Meter { budget, bytes_left: MADE_BYTES_MAX }
    }

    /// Counts a pass over this many bytes.
    pub fn read(&mut self, bytes: usize) -> Result<(), Error> {
        self.budget.spend(1 + bytes as u64 / 16)
    }

    /// Counts bytes before they are allocated.
    fn make(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            Error::new(format!("Expression makes more than {MADE_BYTES_MAX} bytes for one row"))
        })?;
        self.budget.reserve(MADE_BYTES_MAX - self.bytes_left)?;
        self.read(bytes)
    }
}

/// A function that needs the values of all its arguments.
#[derive(Debug)]
pub struct Function {
    name: &'static str,
    arity: RangeInclusive<usize>,
    body: Body,
}

#[derive(Debug)]
enum Body {
    /// NaN for an argument that is no number.
    Numeric(fn(f64) -> f64),
    /// Null for an argument that is no time since 1970.
    Dated(fn(&Time) -> i64),
    General(fn(&Arguments<'_>, &mut Meter<'_, '_>) -> Result<Datum, Error>),
}

const fn numeric(name: &'static str, body: fn(f64) -> f64) -> Function {
    Function { name, arity: 1..=1, body: Body::Numeric(body) }
}

const fn dated(name: &'static str, body: fn(&Time) -> i64) -> Function {
    Function { name, arity: 1..=1, body: Body::Dated(body) }
}

const fn general(
    name: &'static str,
    arity: RangeInclusive<usize>,
    body: fn(&Arguments<'_>, &mut Meter<'_, '_>) -> Result<Datum, Error>,
) -> Function {
    Function { name, arity, body: Body::General(body) }
}

static FUNCTIONS: [Function; 29] = [
    numeric("abs", f64::abs),
    numeric("ceil", f64::ceil),
    numeric("floor", f64::floor),
    numeric("sqrt", f64::sqrt),
    numeric("exp", libm::exp),
    numeric("log", libm::log),
    numeric("log2", libm::log2),
    dated("minute", |time| time.seconds - time.seconds % 60),
    dated("hour", |time| time.seconds - time.seconds % 3600),
    dated("day", |time| time.seconds - time.seconds % DAY),
    dated("month", |time| (time.seconds / DAY - (time.date.day - 1)) * DAY),
    dated("year", |time| time.date.year),
    dated("dayofweek", Time::weekday),
    dated("dayofmonth", |time| time.date.day),
    dated("dayofyear", Time::day_of_year),
    dated("monthofyear", |time| time.date.month - 1),
    general("timefmt", 1..=2, timefmt),
    general("parsetime", 2..=2, parsetime),
    general("upper", 1..=1, |it, meter| recase(it, meter, <[u8]>::make_ascii_uppercase)),
    general("lower", 1..=1, |it, meter| recase(it, meter, <[u8]>::make_ascii_lowercase)),
    general("strlen", 1..=1, |it, _| Ok(Datum::Number(it.string(0)?.len() as f64))),
    general("startswith", 2..=2, |it, _| {
        Ok(Datum::truth(it.string(0)?.starts_with(it.string(1)?)))
    }),
    general("contains", 2..=2, contains),
    general("substr", 3..=3, substr),
    general("format", 1..=usize::MAX, format),
    general("split", 1..=3, split),
    general("to_number", 1..=1, |it, _| it.number(0).map(Datum::Number)),
    general("to_str", 1..=1, |it, _| Ok(Datum::String(it.values[0].text().unwrap_or_default()))),
    general("geodistance", 2..=4, geodistance),
];

/// The function behind `matched_terms`: the start of a list, or all of it without a positive count.
pub static FIRST_TERMS: Function = general("matched_terms", 1..=2, |arguments, _| {
    let count = arguments.values.get(1).and_then(Datum::number).map_or(0, |it| it as usize);
    Ok(match &arguments.values[0] {
        Datum::List(terms) if (1..terms.len()).contains(&count) => {
            Datum::List(terms[..count].to_vec().into())
        }
        terms => terms.clone(),
    })
});

impl Function {
    /// The function with this name, in upper or lower case.
    pub fn named(name: &str) -> Option<&'static Function> {
        FUNCTIONS.iter().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// True if it takes this many arguments.
    pub fn takes(&self, count: usize) -> bool {
        self.arity.contains(&count)
    }

    /// Its value for a number of arguments that it takes.
    pub fn call(&self, values: &[Datum], meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
        match self.body {
            Body::Numeric(body) => Ok(Datum::Number(values[0].number().map_or(f64::NAN, body))),
            Body::Dated(body) => {
                let time = values[0].number().filter(|seconds| *seconds >= 0.0).and_then(Time::at);
                Ok(time.map_or(Datum::Null, |time| Datum::Number(body(&time) as f64)))
            }
            Body::General(body) => body(&Arguments { function: self.name, values }, meter),
        }
    }
}

struct Arguments<'a> {
    function: &'static str,
    values: &'a [Datum],
}

impl Arguments<'_> {
    fn invalid(&self, position: usize, expected: &str) -> Error {
        let function = self.function;
        Error::new(format!(
            "Invalid type for argument {position} in function '{function}': expected {expected}"
        ))
    }

    fn string(&self, position: usize) -> Result<&Bytes, Error> {
        match self.values.get(position) {
            Some(Datum::String(string)) => Ok(string),
            _ => Err(self.invalid(position, "a string")),
        }
    }

    fn string_or(&self, position: usize, default: &'static [u8]) -> Result<&[u8], Error> {
        if position < self.values.len() { Ok(self.string(position)?) } else { Ok(default) }
    }

    fn number(&self, position: usize) -> Result<f64, Error> {
        let number = self.values.get(position).and_then(Datum::number);
        number.ok_or_else(|| self.invalid(position, "a number"))
    }
}

fn recase(
    arguments: &Arguments<'_>,
    meter: &mut Meter<'_, '_>,
    change_case: fn(&mut [u8]),
) -> Result<Datum, Error> {
    let Datum::String(string) = &arguments.values[0] else { return Ok(Datum::Null) };
    meter.make(string.len())?;
    let mut copy = meter.budget.copy_reserved(string)?;
    change_case(&mut copy);
    Ok(Datum::String(copy.into()))
}

/// The number of occurrences, also of those that overlap.
fn contains(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let (string, part) = (arguments.string(0)?, arguments.string(1)?);
    let finder = memchr::memmem::Finder::new(part);
    let (mut count, mut from) = (0.0, 0);
    while let Some(found) = string.get(from..).and_then(|rest| finder.find(rest)) {
        meter.read(part.len())?;
        (count, from) = (count + 1.0, from + found + 1);
    }
    Ok(Datum::Number(count))
}

/// A negative offset counts from the end. A count of -1 reaches the end, -2 the byte before it.
fn substr(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let string = arguments.string(0)?;
    let (offset, count) = (arguments.number(1)? as i64, arguments.number(2)? as i64);
    let len = string.len() as i64;
    let start = if offset < 0 { len + offset } else { offset }.clamp(0, len);
    let end = if count < 0 { len + 1 + count } else { start.saturating_add(count) };
    let part = &string[start as usize..end.clamp(start, len) as usize];
    // A copy: a slice would keep the whole string in memory, and no budget would count it.
    meter.make(part.len())?;
    Ok(Datum::String(meter.budget.copy_reserved(part)?.into()))
}

fn format(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let pattern = arguments.string(0)?;
    meter.make(pattern.len())?;
    let (mut out, mut values, mut bytes) =
        (Vec::new(), arguments.values[1..].iter(), pattern.iter());
    meter.budget.allocate(&mut out, pattern.len())?;
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        match bytes.next() {
            Some(b'%') => out.push(b'%'),
            Some(b's') => {
                let text = match values.next() {
                    Some(Datum::Null) => Bytes::from_static(b"(null)"),
                    Some(value) => value.text().unwrap_or_default(),
                    None => return Err(Error::new("Not enough arguments for format")),
                };
                meter.make(text.len())?;
                // With capacity for the rest of the pattern, so that no `push` allocates.
                meter.budget.allocate(&mut out, text.len() + bytes.len())?;
                out.extend_from_slice(&text);
            }
            Some(_) => return Err(Error::new("Unknown format specifier passed")),
            None => return Err(Error::new("Bad format string!")),
        }
    }
    Ok(Datum::String(out.into()))
}

/// Splits at any byte of the second argument, and strips those of the third from each part.
fn split(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let set_of = |bytes: &[u8]| {
        let mut set = [false; 256];
        bytes.iter().for_each(|byte| set[usize::from(*byte)] = true);
        move |byte: &u8| set[usize::from(*byte)]
    };
    let is_separator = set_of(arguments.string_or(1, b",")?);
    let is_stripped = set_of(arguments.string_or(2, b" ")?);
    let is_kept = |byte: &u8| !is_stripped(byte);
    let parts = arguments.string(0)?.split(is_separator).filter_map(|part| {
        Some((part, part.iter().position(is_kept)?..=part.iter().rposition(is_kept)?))
    });
    // Count first: a list that doubles would take thrice its reserved memory.
    let (mut items, mut count) = (Vec::new(), 0);
    for (part, _) in parts.clone() {
        meter.make(size_of::<Datum>() + part.len())?;
        count += 1;
    }
    meter.budget.allocate(&mut items, count)?;
    for (part, kept) in parts {
        items.push(Datum::String(meter.budget.copy_reserved(&part[kept])?.into()));
    }
    Ok(Datum::List(items.into()))
}

fn timefmt(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let pattern = arguments.string_or(1, b"%FT%TZ")?;
    let Some(time) = arguments.values[0].number().and_then(Time::at) else {
        return Ok(Datum::Null);
    };
    meter.make(pattern.len().saturating_mul(time::GROWTH_MAX))?;
    let mut out = Vec::new();
    time.print(pattern, &mut out);
    Ok(if out.is_empty() { Datum::Null } else { Datum::String(out.into()) })
}

fn parsetime(arguments: &Arguments<'_>, meter: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let (text, pattern) = (arguments.string(0)?, arguments.string(1)?);
    meter.read(pattern.len().saturating_mul(time::GROWTH_MAX))?;
    Ok(time::parse(text, pattern).map_or(Datum::Null, |seconds| Datum::Number(seconds as f64)))
}

/// Metres between two places, to the centimetre. A place is `"lon,lat"`, or two numbers.
fn geodistance(arguments: &Arguments<'_>, _: &mut Meter<'_, '_>) -> Result<Datum, Error> {
    let mut numbers = Vec::new();
    for value in arguments.values {
        match (value.number(), value) {
            (Some(number), _) => numbers.push(number),
            (None, Datum::String(place)) => {
                let coordinates =
                    place.iter().position(|byte| b", ".contains(byte)).and_then(|at| {
                        let number = |part| Datum::String(part).number();
                        Some([number(place.slice(..at))?, number(place.slice(at + 1..))?])
                    });
                numbers.extend(coordinates.ok_or_else(|| Error::new("Invalid geo string"))?);
            }
            (None, _) => return Ok(Datum::Number(f64::NAN)),
        }
    }
    let [a, b, c, d] = numbers[..] else { return Ok(Datum::Number(f64::NAN)) };
    let metres = Point { longitude: a, latitude: b }.distance(Point { longitude: c, latitude: d });
    Ok(Datum::Number((metres * 100.0).round() / 100.0))
}
