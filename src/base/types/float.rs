//! INCRBYFLOAT: sums of decimal numbers, as Redis prints them.
//!
//! Redis adds with the 80-bit floats of its processor and prints up to 17 decimals, without zeros
//! at the end. Here the sum is exact, in units of 10^-17, up to 10^21; so 0.1 + 0.2 is 0.3 on every
//! machine, and replicas agree by construction. Beyond that `long_float` has the floats of Redis.
//! Entries from before [`Level::SECOND_RELEASE`](crate::types::Level::SECOND_RELEASE) have floats
//! of 64 bits there, and must keep their meaning.

use super::long_float;
use crate::types::Failure;

/// From this length on no string is a float, as in Redis (`MAX_LONG_DOUBLE_CHARS`).
pub const FLOAT_LEN_END: usize = 5 << 10;

/// A unit of the exact numbers has this many decimals.
const DECIMALS: u32 = 17;

/// Exact numbers stay below this: 10^21 in units.
const EXACT_MAX: i128 = 10_i128.pow(21 + DECIMALS);

/// A number of Redis's notation for floats.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Number {
    /// In units of 10^-17.
    Exact(i128),
    Rough(f64),
}

/// The sum of two numbers in text form. `is_long` is false for floats of 64 bits.
pub fn add(number: &[u8], by: &[u8], is_long: bool) -> Result<String, Failure> {
    let parse = |text| {
        let text = std::str::from_utf8(text).ok()?;
        Some((text, Number::parse(text)?))
    };
    let (number_text, number) = parse(number).ok_or(Failure::NotAFloat)?;
    let (by_text, by) = parse(by).ok_or(Failure::NotAFloat)?;
    if let (Number::Exact(number), Number::Exact(by)) = (number, by)
        && let Some(sum) = number.checked_add(by).filter(|sum| sum.abs() < EXACT_MAX)
    {
        return Ok(print(sum));
    }
    if is_long {
        return long_float::add(number_text, by_text);
    }
    let sum = number.rough() + by.rough();
    // Rust prints a float without an exponent, and the shortest digits that mean it.
    if sum.is_finite() { Ok(format!("{sum}")) } else { Err(Failure::NotFinite) }
}

/// The difference of two numbers in text form, as [`add`] prints it.
pub fn subtract(number: &[u8], less: &[u8]) -> Result<String, Failure> {
    let negated = match less {
        [b'-', digits @ ..] => digits.to_vec(),
        [b'+', digits @ ..] | digits => [b"-", digits].concat(),
    };
    add(number, &negated, true)
}

/// True if a number in text form is less than another one.
pub fn is_less(number: &[u8], other: &[u8]) -> Result<bool, Failure> {
    match subtract(number, other) {
        // Only numbers of opposite signs are that far apart.
        Err(Failure::NotFinite) => Ok(number.starts_with(b"-")),
        difference => Ok(difference?.starts_with('-')),
    }
}

impl Number {
    fn parse(text: &str) -> Option<Number> {
        let (is_negative, digits) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text.strip_prefix('+').unwrap_or(text)),
        };
        // Neither `nan` nor a second sign.
        if !digits.starts_with(|c: char| c.is_ascii_digit() || ".iI".contains(c)) {
            return None;
        }
        let rough: f64 = digits.parse().ok()?;
        let exact = exact(digits).filter(|units| *units < EXACT_MAX);
        let sign = if is_negative { -1.0 } else { 1.0 };
        Some(match exact {
            Some(units) if is_negative => Number::Exact(-units),
            Some(units) => Number::Exact(units),
            None => Number::Rough(sign * rough),
        })
    }

    fn rough(self) -> f64 {
        match self {
            Number::Exact(units) => print(units).parse().unwrap_or(f64::NAN),
            Number::Rough(number) => number,
        }
    }
}

/// The units of a number in the notation `12.34e5`; `None` if they do not fit.
fn exact(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut shift = exponent.parse::<i64>().ok()? - fraction.len() as i64 + i64::from(DECIMALS);
    let mut units: i128 = 0;
    for digit in whole.bytes().chain(fraction.bytes()) {
        let digit = i128::from((digit as char).to_digit(10)?);
        units = units.checked_mul(10)?.checked_add(digit)?;
    }
    while units != 0 && shift > 0 {
        units = units.checked_mul(10)?;
        shift -= 1;
    }
    // Digits behind the last decimal are rounded once, the tie away from zero.
    while shift < -1 && units != 0 {
        units /= 10;
        shift += 1;
    }
    Some(if shift < 0 { (units + 5) / 10 } else { units })
}

fn print(units: i128) -> String {
    let unit = 10_u128.pow(DECIMALS);
    let (whole, fraction) = (units.unsigned_abs() / unit, units.unsigned_abs() % unit);
    let sign = if units < 0 { "-" } else { "" };
    let text = format!("{sign}{whole}.{fraction:0width$}", width = DECIMALS as usize);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_printed_as_redis_prints_them() {
        for (number, by, sum) in [
            ("0", "1", "1"),
            ("1", "0.25", "1.25"),
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("10.6", "-5", "5.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("3", "-1.1", "1.9"),
            ("1", "-1", "0"),
            ("-0.5", "0.5", "0"),
            ("17179869184", "17179869184", "34359738368"),
            ("1e22", "1e22", "20000000000000000000000"),
            ("3.0e-30", "1", "1"),
            (".5", "1.", "1.5"),
            ("0.00000000000000001", "0", "0.00000000000000001"),
            ("1000000000000000000000", "0.5", "1000000000000000000000"),
        ] {
            for is_long in [false, true] {
                let found = add(number.as_bytes(), by.as_bytes(), is_long);
                assert_eq!(found.as_deref(), Ok(sum), "{number} {by}");
            }
        }
    }

    #[test]
    fn an_old_entry_keeps_its_floats_of_64_bits() {
        assert_eq!(add(b"1e30", b"0", false).unwrap(), format!("1{}", "0".repeat(30)));
        assert_eq!(add(b"1e30", b"0", true).unwrap(), "1000000000000000000024696061952");
        assert_eq!(add(b"1.7e308", b"1.7e308", false), Err(Failure::NotFinite));
        assert_eq!(add(b"1.7e308", b"1.7e308", true).unwrap().len(), 309);
    }

    #[test]
    fn what_is_no_number_is_refused() {
        for text in ["", " 1", "1 ", "abc", "nan", "-nan", "--1", "+-1", "1,5", "0x", "1\0", "e5"] {
            assert_eq!(add(text.as_bytes(), b"1", true), Err(Failure::NotAFloat), "{text:?}");
        }
        for is_long in [false, true] {
            assert_eq!(add(b"1", b"+inf", is_long), Err(Failure::NotFinite));
            assert_eq!(add(b"\xff", b"1", is_long), Err(Failure::NotAFloat));
        }
    }
}
