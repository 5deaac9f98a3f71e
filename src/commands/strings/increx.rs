//! INCREX: an increment within bounds that may also set the key's expiry. The errors and their
//! order are those of Redis 8.8.

use nodesync_base::types::{FLOAT_LEN_END, float};

use super::incr::number;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("increx", -2, WRITE, &[key(1, "RW access update")], Store(increx), "string",
        "Increments the value of a key within bounds, and sets its expiration time.")
        .syntax("key [BYFLOAT float=double|BYINT integer=integer] [SATURATE] [LBOUND lowerbound] \
            [UBOUND upperbound] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
            unix-time-milliseconds|PERSIST] [ENX]"),
];

const REVERSED: &str = "ERR LBOUND can't be greater than UBOUND";

/// The lower and the upper bound, as the client has written them.
type Bounds<'a> = [Option<&'a [u8]>; 2];

/// Each option may come once.
fn increx(args: Args<'_>) -> Parsed<'_> {
    let (mut by_integer, mut by_float, mut bounds) = (None, None, [None; 2]);
    let (mut saturates, mut keeps_expiry, mut persists) = (false, false, false);
    let (mut time, mut index) = (None, 2);
    while index < args.count() {
        let (is, next) = (|word| args.is(index, word), args.rest(index + 1).next());
        let has_increment = by_integer.is_some() || by_float.is_some();
        let mut words = 2;
        match next {
            _ if is("saturate") && !saturates => (saturates, words) = (true, 1),
            _ if is("enx") && !keeps_expiry && !persists => (keeps_expiry, words) = (true, 1),
            _ if is("persist") && !keeps_expiry && !persists && time.is_none() => {
                (persists, words) = (true, 1);
            }
            Some(by) if is("byint") && !has_increment => {
                by_integer = Some(integer(by, "Increment")?)
            }
            Some(by) if is("byfloat") && !has_increment => {
                if float(by, "Increment")?.is_infinite() && is_infinity(by) {
                    return Err(Reply::error("ERR BYFLOAT increment cannot be Infinity"));
                }
                by_float = next;
            }
            Some(_) if is("lbound") && bounds[0].is_none() => bounds[0] = next,
            Some(_) if is("ubound") && bounds[1].is_none() => bounds[1] = next,
            Some(_) if time.is_none() && !persists && !is("persist") => {
                time.insert(TimeOption::default()).take(args, index, "persist")?;
            }
            _ => return Err(syntax_error()),
        }
        index += words;
    }
    let (amounts, shape) = match by_float {
        Some(by) => (float_amounts(by, bounds)?, ReplyShape::Format(decimals)),
        None => (integer_amounts(by_integer.unwrap_or(1), bounds)?, ReplyShape::Plain),
    };
    let expiry = match time.unwrap_or_default().expiry("increx")? {
        Some(expiry) => expiry,
        None if keeps_expiry => return Err(Reply::error("ERR ENX flag requires an expiration")),
        None if persists => Expiry::Never,
        None => Expiry::Keep,
    };
    let (key, amounts) = (args.at(1), Box::new(amounts));
    parsed(IncrEx { key, amounts, saturates, expiry, keeps_expiry }, shape)
}

fn integer_amounts<'a>(by: i64, [lowest, highest]: Bounds<'_>) -> Result<Amounts<'a>, Reply> {
    let lowest = lowest.map_or(Ok(i64::MIN), |word| integer(word, "LBOUND"))?;
    let highest = highest.map_or(Ok(i64::MAX), |word| integer(word, "UBOUND"))?;
    let amounts = Amounts::Integers { by, lowest, highest };
    (lowest <= highest).then_some(amounts).ok_or(Reply::error(REVERSED))
}

fn float_amounts<'a>(by: &'a [u8], bounds: Bounds<'a>) -> Result<Amounts<'a>, Reply> {
    // A missing bound is the last finite number. So `LBOUND inf` lies beyond the upper one.
    let number = |word: Option<&[u8]>, name, missing| match word {
        Some(word) if is_infinity(word) => float(word, name),
        Some(word) => float(word, name).map(|number| number.clamp(f64::MIN, f64::MAX)),
        None => Ok(missing),
    };
    if number(bounds[0], "LBOUND", f64::MIN)? > number(bounds[1], "UBOUND", f64::MAX)? {
        return Err(Reply::error(REVERSED));
    }
    let finite = |word: Option<&'a [u8]>| word.filter(|it| !is_infinity(it)).unwrap_or_default();
    Ok(Amounts::Floats { by, lowest: finite(bounds[0]), highest: finite(bounds[1]) })
}

fn integer(word: &[u8], name: &str) -> Result<i64, Reply> {
    parse_integer(word)
        .ok_or_else(|| Reply::error(format!("ERR {name} is not an integer or out of range")))
}

/// About the number in a word. The store reads the word itself, with more digits.
fn float(word: &[u8], name: &str) -> Result<f64, Reply> {
    let text = str::from_utf8(word).ok().filter(|text| text.len() < FLOAT_LEN_END);
    let number = text.and_then(|text| text.parse().ok()).filter(|number: &f64| !number.is_nan());
    number.ok_or_else(|| Reply::error(format!("ERR {name} is not a valid float")))
}

/// True if a float is spelled `inf` or `infinity`, and is not only beyond 64 bits.
fn is_infinity(word: &[u8]) -> bool {
    word.iter().any(|byte| byte.eq_ignore_ascii_case(&b'i'))
}

/// INCREX → `All`: the number afterwards and its change, both `Integer`s or both `Value`s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncrEx<'a> {
    pub key: &'a [u8],
    pub amounts: Box<Amounts<'a>>,
    /// True if a sum beyond a bound becomes that bound. Otherwise nothing is done.
    pub saturates: bool,
    pub expiry: Expiry,
    /// True if a key that has an expiry keeps it (ENX).
    pub keeps_expiry: bool,
}

/// An increment, and the lowest and the highest sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amounts<'a> {
    /// Of 64 bits.
    Integers { by: i64, lowest: i64, highest: i64 },
    /// The texts of finite numbers, as for INCRBYFLOAT. An empty bound is none.
    Floats { by: &'a [u8], lowest: &'a [u8], highest: &'a [u8] },
}

const INCREX: u8 = 71;

scope!(IncrEx<'a> = keys { key });
opcodes!(IncrEx<'a> = INCREX);
bindings!(IncrEx<'_> { expiry: Expiry });

/// The bits of the flags: expiry 0 to 1, `saturates` 2, `keeps_expiry` 3, floats 4.
impl<'a> BorrowedForm<'a> for IncrEx<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, millis) = self.expiry.split();
        let are_floats = matches!(*self.amounts, Amounts::Floats { .. });
        let bits = [self.saturates, self.keeps_expiry, are_floats].map(u8::from);
        ((INCREX, self.key), expiry | bits[0] << 2 | bits[1] << 3 | bits[2] << 4).encode(out);
        millis.iter().for_each(|millis| millis.encode(out));
        match *self.amounts {
            Amounts::Integers { by, lowest, highest } => (by, (lowest, highest)).encode(out),
            Amounts::Floats { by, lowest, highest } => (by, (lowest, highest)).encode(out),
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, key), flags) = <((u8, _), u8)>::decode(reader)?;
        let expiry = Expiry::join(flags, reader)?;
        let amounts = Box::new(match flags >> 4 {
            0 => {
                let (by, (lowest, highest)) = BorrowedForm::decode(reader)?;
                Amounts::Integers { by, lowest, highest }
            }
            1 => {
                let (by, (lowest, highest)) = BorrowedForm::decode(reader)?;
                Amounts::Floats { by, lowest, highest }
            }
            _ => return Err(Malformed("flags of INCREX")),
        });
        Ok(IncrEx { key, amounts, saturates: flags & 4 != 0, expiry, keeps_expiry: flags & 8 != 0 })
    }
}

impl<'a> Operation<'a> for IncrEx<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_replace(self.key, Size::of_string(FLOAT_LEN_END as u64))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let IncrEx { key, saturates, .. } = *self;
        let held = keys.find_string(key)?;
        let old = number(held.as_ref().and_then(Record::content), true);
        let (event, (text, numbers)) = match *self.amounts {
            Amounts::Integers { by, lowest, highest } => {
                (Event::Increment, add_integers(&old, by, (lowest, highest), saturates)?)
            }
            Amounts::Floats { by, lowest, highest } => {
                (Event::IncrementFloat, add_floats(&old, by, (lowest, highest), saturates)?)
            }
        };
        // A refused increment leaves the expiry alone too.
        let Some(text) = text else { return Ok(Outcome::All(numbers.into())) };
        let before = held.as_ref().and_then(Record::deadline);
        let expiry = if self.keeps_expiry && before.is_some() { Expiry::Keep } else { self.expiry };
        let after = expiry.deadline(keys.now(), before);
        let record = keys.string(key, text.as_bytes(), after);
        if after == before || !record.has_value() {
            keys.put(event, record);
        } else {
            // Two writes, for the two events of Redis.
            keys.atomically(|keys| {
                keys.put(event, keys.string(key, text.as_bytes(), before));
                keys.put(if after.is_some() { Event::Expire } else { Event::Persist }, record);
            });
        }
        Ok(Outcome::All(numbers.into()))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// The reply with BYFLOAT: the values are numbers.
fn decimals(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Value(number) => Reply::Decimal(String::from_utf8_lossy(&number).into()),
        outcome => Reply::of_nested(outcome, decimals),
    }
}

/// The new text of a counter, unless the increment is refused; its number and its change.
type Counted = Result<(Option<String>, [Outcome; 2]), Failure>;

fn add_integers(old: &[u8], by: i64, (lowest, highest): (i64, i64), saturates: bool) -> Counted {
    let old = parse_integer(old).ok_or(Failure::NotAnInteger)?;
    let new = old.saturating_add(by).min(highest).max(lowest);
    if !saturates && old.checked_add(by) != Some(new) {
        return Ok((None, [old, 0].map(Outcome::Integer)));
    }
    let change = new.checked_sub(old).ok_or(Failure::ChangeOverflows)?;
    Ok((Some(new.to_string()), [new, change].map(Outcome::Integer)))
}

fn add_floats(
    old: &[u8],
    by: &[u8],
    (lowest, highest): (&[u8], &[u8]),
    saturates: bool,
) -> Counted {
    let printed = |number| float::add(number, b"0", true);
    let outcomes = |texts: [&str; 2]| texts.map(|text| Outcome::Value(text.as_bytes().into()));
    let before = printed(old).map_err(|failure| match failure {
        Failure::NotFinite => Failure::Infinite,
        failure => failure,
    })?;
    let sum = float::add(old, by, true)?;
    let is_low = !lowest.is_empty() && float::is_less(sum.as_bytes(), lowest)?;
    let is_high = !highest.is_empty() && float::is_less(highest, sum.as_bytes())?;
    let new = match (is_low, is_high) {
        (false, false) => sum,
        _ if !saturates => return Ok((None, outcomes([&before, "0"]))),
        _ => printed(if is_low { lowest } else { highest })?,
    };
    let numbers = outcomes([&new, &float::subtract(new.as_bytes(), old)?]);
    Ok((Some(new), numbers))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{DelEx, MSetEx, Set, When};

    proptest! {
        #[test]
        fn the_newer_commands_on_strings_survive_their_encoding(
            (by, lowest, highest, millis) in any::<(i64, i64, i64, u64)>(),
            (key, text) in any::<(Vec<u8>, Vec<u8>)>(),
            (saturates, keeps_expiry, kind) in (any::<bool>(), any::<bool>(), 0..4_usize),
        ) {
            let (key, text) = (&key[..], &text[..]);
            let at = Expiry::At(UnixTime(millis));
            let expiry = [Expiry::Never, Expiry::Keep, at, Expiry::After(millis)][kind];
            let increx = |amounts| {
                let amounts = Box::new(amounts);
                Command::from(IncrEx { key, amounts, saturates, expiry, keeps_expiry })
            };
            let when = When::DigestEqual(text);
            for command in [
                increx(Amounts::Integers { by, lowest, highest }),
                increx(Amounts::Floats { by: text, lowest: key, highest: b"" }),
                MSetEx { pairs: vec![(key, text); kind], when: When::Absent, expiry }.into(),
                Set { key, value: key, when, get: saturates, expiry }.into(),
                DelEx { key, when: When::DigestDiffers(text) }.into(),
            ] {
                let bytes = command.to_vec();
                prop_assert_eq!(command.level(), Level::STREAMS);
                prop_assert!(Command::decode_all(&bytes).eq([Ok(command)]));
            }
        }
    }
}
