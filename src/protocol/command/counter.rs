//! INCREX: from arguments to a [`Command`]. The errors and their order are those of Redis 8.8.

use crate::protocol::args::Args;
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::expiry::TimeOption;
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{Amounts, Command, Counting, Expiry, FLOAT_LEN_END, parse_integer};

const REVERSED: &str = "ERR LBOUND can't be greater than UBOUND";

/// The lower and the upper bound, as the client has written them.
type Bounds<'a> = [Option<&'a [u8]>; 2];

/// `INCREX key [BYFLOAT float|BYINT integer] [SATURATE] [LBOUND bound] [UBOUND bound] [EX seconds|
/// PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] [ENX]`, each option
/// once.
pub fn increx(args: Args<'_>) -> Parsed<'_> {
    let (mut by_integer, mut by_float, mut bounds) = (None, None, [None; 2]);
    let (mut saturates, mut keeps_deadline, mut persists) = (false, false, false);
    let (mut time, mut index) = (None, 2);
    while index < args.count() {
        let (is, next) = (|word| args.is(index, word), args.rest(index + 1).next());
        let has_increment = by_integer.is_some() || by_float.is_some();
        let mut words = 2;
        match next {
            _ if is("saturate") && !saturates => (saturates, words) = (true, 1),
            _ if is("enx") && !keeps_deadline && !persists => (keeps_deadline, words) = (true, 1),
            _ if is("persist") && !keeps_deadline && !persists && time.is_none() => {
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
        Some(by) => (floats(by, bounds)?, ReplyShape::Decimals),
        None => (integers(by_integer.unwrap_or(1), bounds)?, ReplyShape::Plain),
    };
    let expiry = match time.unwrap_or_default().expiry("increx")? {
        Some(expiry) => expiry,
        None if keeps_deadline => return Err(Reply::error("ERR ENX flag requires an expiration")),
        None if persists => Expiry::Never,
        None => Expiry::Keep,
    };
    let counting = Box::new(Counting { amounts, saturates, expiry, keeps_deadline });
    parsed(Command::CountWithin { key: args.at(1), counting }, shape)
}

fn integers<'a>(by: i64, [lowest, highest]: Bounds<'_>) -> Result<Amounts<'a>, Reply> {
    let lowest = lowest.map_or(Ok(i64::MIN), |word| integer(word, "LBOUND"))?;
    let highest = highest.map_or(Ok(i64::MAX), |word| integer(word, "UBOUND"))?;
    (lowest <= highest)
        .then_some(Amounts::Integers { by, lowest, highest })
        .ok_or(Reply::error(REVERSED))
}

fn floats<'a>(by: &'a [u8], bounds: Bounds<'a>) -> Result<Amounts<'a>, Reply> {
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
