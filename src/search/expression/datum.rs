//! The values of expressions and of the rows of FT.AGGREGATE.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, fallible, put_count};

use crate::words::parse_number;

/// The most lists inside one another. Each step of a pipeline adds at most one.
pub const LIST_DEPTH_MAX: usize = 128;

/// The significant digits of a printed fraction, as in Redis.
const DIGITS: usize = 12;

/// A value in an expression or a row. A property without a value is `None`, not [`Datum::Null`].
///
/// The order is total: null, numbers (NaN last), strings, lists.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Datum {
    Null,
    Number(f64),
    String(Bytes),
    // An `Arc<[Datum]>` would copy a long list, and abort the node if no block is free.
    List(Arc<Vec<Datum>>),
}

impl Datum {
    /// A string with a copy of these bytes.
    pub fn string(bytes: &[u8]) -> Datum {
        Datum::String(Bytes::copy_from_slice(bytes))
    }

    /// 1 or 0.
    pub fn truth(is_true: bool) -> Datum {
        Datum::Number(f64::from(u8::from(is_true)))
    }

    /// False for null, zero, the empty string and the empty list.
    pub fn is_true(&self) -> bool {
        match self {
            Datum::Null => false,
            Datum::Number(number) => *number != 0.0,
            Datum::String(string) => !string.is_empty(),
            Datum::List(items) => !items.is_empty(),
        }
    }

    /// The number that it is or spells.
    pub fn number(&self) -> Option<f64> {
        match self {
            Datum::Number(number) => Some(*number),
            Datum::String(string) => parse_number(string.trim_ascii()),
            Datum::Null | Datum::List(_) => None,
        }
    }

    /// A string or a number as a reply shows it; `None` for null and lists.
    pub fn text(&self) -> Option<Bytes> {
        match self {
            Datum::Number(number) => Some(print_number(*number).into()),
            Datum::String(string) => Some(string.clone()),
            Datum::Null | Datum::List(_) => None,
        }
    }

    /// Its bytes in memory. Shared parts count each time, because a reply repeats them.
    #[inline]
    pub fn size(&self) -> usize {
        size_of::<Datum>()
            + match self {
                Datum::Null | Datum::Number(_) => 0,
                Datum::String(string) => string.len(),
                Datum::List(items) => list_size(items),
            }
    }

    /// The number of its variant. Values of different variants compare as these do.
    pub fn tag(&self) -> u8 {
        match self {
            Datum::Null => 0,
            Datum::Number(_) => 1,
            Datum::String(_) => 2,
            Datum::List(_) => 3,
        }
    }

    fn take_within(reader: &mut Reader<'_>, depth_left: usize) -> Result<Datum, Malformed> {
        match reader.u8("datum")? {
            0 => Ok(Datum::Null),
            1 => Ok(Datum::Number(f64::from_bits(reader.u64("number")?))),
            2 => <Bytes as ByteForm>::take(reader).map(Datum::String),
            3 if depth_left > 0 => {
                let mut items = Vec::new();
                for _ in 0..reader.count(1, "list")? {
                    fallible::reserve(&mut items, 1)?;
                    items.push(Datum::take_within(reader, depth_left - 1)?);
                }
                Ok(Datum::List(items.into()))
            }
            _ => Err(Malformed("datum")),
        }
    }
}

fn list_size(items: &[Datum]) -> usize {
    items.iter().map(Datum::size).sum()
}

/// One zero and one NaN. They compare as equal, so nothing may tell them apart later.
pub fn canonical(number: f64) -> f64 {
    if number.is_nan() { f64::from_bits(0x7ff8 << 48) } else { number + 0.0 }
}

/// A number as Redis's search prints it: an integer in full, any other like C's `%.12g`.
pub fn print_number(number: f64) -> String {
    if number == number.trunc() && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", DIGITS - 1);
    // Only `inf`, `-inf` and `NaN` have no exponent.
    let Some((digits, Ok(exponent))) =
        scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>()))
    else {
        return scientific.to_ascii_lowercase();
    };
    let trimmed = |digits: &str| {
        let kept = if digits.contains('.') { digits.trim_end_matches('0') } else { digits };
        kept.trim_end_matches('.').to_owned()
    };
    if (-4..DIGITS as i32).contains(&exponent) {
        trimmed(&format!("{number:.*}", (DIGITS as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}

impl Ord for Datum {
    fn cmp(&self, other: &Datum) -> Ordering {
        match (self, other) {
            (Datum::Number(a), Datum::Number(b)) => canonical(*a).total_cmp(&canonical(*b)),
            (Datum::String(a), Datum::String(b)) => a.cmp(b),
            (Datum::List(a), Datum::List(b)) => a.cmp(b),
            _ => self.tag().cmp(&other.tag()),
        }
    }
}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Datum) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Datum {
    fn eq(&self, other: &Datum) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Datum {}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Datum::Null => state.write_u8(0),
            Datum::Number(number) => state.write_u64(canonical(*number).to_bits()),
            Datum::String(string) => string.hash(state),
            Datum::List(items) => items.hash(state),
        }
    }
}

impl ByteForm for Datum {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.tag());
        match self {
            Datum::Null => {}
            Datum::Number(number) => canonical(*number).to_bits().put(out),
            Datum::String(string) => string.put(out),
            Datum::List(items) => {
                put_count(out, items.len());
                items.iter().for_each(|item| item.put(out));
            }
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Datum, Malformed> {
        Datum::take_within(reader, LIST_DEPTH_MAX)
    }
}
