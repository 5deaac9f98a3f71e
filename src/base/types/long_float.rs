//! INCRBYFLOAT with numbers beyond 10^21, as Redis adds them on x86: with floats of 80 bits, up to
//! about 10^4932.
//!
//! Here they are made of integers, so replicas agree on every machine. A number is a mantissa of 64
//! bits times a power of two. A sum of such numbers has no decimals.

use crate::types::Failure;

/// Every number is below two to this power.
const POWER_MAX: i32 = 16_384;

/// No number has more digits.
const DIGITS_MAX: i64 = 4_933;

/// `mantissa` times two to `power`. The highest bit of the mantissa is set, unless it is 0.
#[derive(Clone, Copy)]
struct Float {
    is_negative: bool,
    mantissa: u64,
    power: i32,
}

/// The sum of two numbers in the notation `-12.34e5` or `inf`, of which one is beyond 10^21.
pub(super) fn add(number: &str, by: &str) -> Result<String, Failure> {
    if [number, by].iter().any(|text| text.contains(['i', 'I'])) {
        return Err(Failure::NotFinite);
    }
    let parse = |text| Float::parse(text).ok_or(Failure::NotAFloat);
    let sum = parse(number)?.plus(parse(by)?);
    sum.map(Float::print).ok_or(Failure::NotFinite)
}

impl Float {
    /// The nearest float; `None` if the number is too large.
    fn parse(text: &str) -> Option<Float> {
        let digits = text.trim_start_matches(['+', '-']);
        let (mantissa, exponent) = digits.split_once(['e', 'E']).unwrap_or((digits, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits: Vec<u32> = whole
            .chars()
            .chain(fraction.chars())
            .skip_while(|digit| *digit == '0')
            .map(|digit| digit.to_digit(10))
            .collect::<Option<_>>()?;
        let is_small = digits.is_empty() || exponent.starts_with('-');
        // The digits before the point, as the exponent has moved it.
        let count = match exponent.parse::<i64>() {
            Ok(exponent) => exponent.saturating_add(digits.len() as i64 - fraction.len() as i64),
            // It is beyond all integers.
            Err(_) if is_small => 0,
            Err(_) => return None,
        };
        if count > DIGITS_MAX && !digits.is_empty() {
            return None;
        }
        let count = usize::try_from(count).unwrap_or(0).min(DIGITS_MAX as usize);
        let (before, behind) = digits.split_at(count.min(digits.len()));
        let mut integer = Integer::default();
        for part in before.chunks(PART_DIGITS) {
            let number = part.iter().fold(0, |number, digit| number * 10 + digit);
            integer.times_plus(10_u32.pow(part.len() as u32), number);
        }
        let mut zeros = count - before.len();
        while zeros > 0 {
            let part = zeros.min(PART_DIGITS);
            integer.times_plus(10_u32.pow(part as u32), 0);
            zeros -= part;
        }
        // Of decimals it only counts whether there are any: they decide a tie in the sum.
        integer.times_plus(2, u32::from(behind.iter().any(|digit| *digit != 0)));
        let (top, power, has_more) = integer.top();
        let (mantissa, power) = rounded(top, power - 1, has_more)?;
        Some(Float { is_negative: text.starts_with('-'), mantissa, power })
    }

    /// The nearest float to the sum; `None` if it is too large.
    fn plus(self, other: Float) -> Option<Float> {
        /// The smaller number keeps this many bits behind the lowest one of the larger number.
        const GUARD: i32 = 62;
        let (large, small) = match (self.mantissa, other.mantissa) {
            (_, 0) => return Some(self),
            (0, _) => return Some(other),
            _ if self.power >= other.power => (self, other),
            _ => (other, self),
        };
        let distance = large.power - small.power;
        let raised = distance.min(GUARD);
        let dropped = (distance - raised).min(64);
        let (upper, lower) = (u128::from(large.mantissa) << raised, u128::from(small.mantissa));
        // The lowest bit stands for all that are dropped.
        let has_more = lower & ((1 << dropped) - 1) != 0;
        let lower = lower >> dropped | u128::from(has_more);
        let is_larger = upper >= lower;
        let sum = match large.is_negative == small.is_negative {
            true => upper + lower,
            false => upper.abs_diff(lower),
        };
        let is_negative = if is_larger { large.is_negative } else { small.is_negative };
        let (mantissa, power) = rounded(sum, large.power - raised, false)?;
        Some(Float { is_negative: is_negative && mantissa != 0, mantissa, power })
    }

    fn print(self) -> String {
        let mut integer = Integer::default();
        let whole = self.mantissa.checked_shr(self.power.min(0).unsigned_abs()).unwrap_or(0);
        integer.0 = vec![whole as u32, (whole >> 32) as u32];
        let power = self.power.max(0);
        (0..power / 31).for_each(|_| integer.times_plus(1 << 31, 0));
        integer.times_plus(1 << (power % 31), 0);
        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}{}", integer.print())
    }
}

/// The mantissa and the power that are nearest to `sum` times two to `power`, the even one of two.
/// `has_more` if the sum is a bit larger. `None` if it is too large.
fn rounded(sum: u128, power: i32, has_more: bool) -> Option<(u64, i32)> {
    if sum == 0 {
        return Some((0, 0));
    }
    let excess = 64 - sum.leading_zeros() as i32;
    let power = power + excess;
    if excess <= 0 {
        return Some(((sum << -excess) as u64, power));
    }
    let (mantissa, half) = (sum >> excess, 1 << (excess - 1));
    let lost = sum & ((1 << excess) - 1);
    let is_up = lost > half || lost == half && (has_more || mantissa & 1 == 1);
    let mantissa = mantissa + u128::from(is_up);
    let (mantissa, power) =
        if mantissa >> 64 == 0 { (mantissa, power) } else { (mantissa >> 1, power + 1) };
    (power + 64 <= POWER_MAX).then_some((mantissa as u64, power))
}

/// The number of digits that fit into a part of an [`Integer`].
const PART_DIGITS: usize = 9;

/// A large integer in parts of 32 bits, the lowest first.
#[derive(Default)]
struct Integer(Vec<u32>);

impl Integer {
    fn times_plus(&mut self, factor: u32, number: u32) {
        let mut carry = u64::from(number);
        for part in &mut self.0 {
            carry += u64::from(*part) * u64::from(factor);
            (*part, carry) = (carry as u32, carry >> 32);
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    /// The highest bits, at least 97 if there are so many; the power of two with which they are
    /// multiplied; and whether a lower bit is set.
    fn top(&self) -> (u128, i32, bool) {
        let (lower, upper) = self.0.split_at(self.0.len().saturating_sub(4));
        let top = upper.iter().rev().fold(0, |top, part| top << 32 | u128::from(*part));
        (top, 32 * lower.len() as i32, lower.iter().any(|part| *part != 0))
    }

    fn print(mut self) -> String {
        let mut parts = Vec::new();
        while let Some(top) = self.0.last() {
            if *top == 0 {
                self.0.pop();
                continue;
            }
            let mut rest = 0;
            for part in self.0.iter_mut().rev() {
                let number = rest << 32 | u64::from(*part);
                (*part, rest) = ((number / 1_000_000_000) as u32, number % 1_000_000_000);
            }
            parts.push(rest);
        }
        let highest = parts.pop().unwrap_or(0).to_string();
        parts.iter().rev().fold(highest, |text, part| text + &format!("{part:0PART_DIGITS$}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sums are those of Redis 7.0 on x86.
    #[test]
    fn sums_are_those_of_redis_to_the_last_digit() {
        let large = "199999999999999999993371759311691291321120199694831134415594095989843469737676\
                     123744200253843777078640893494450108026446304269499187921167194841628860392837\
                     535918200039206381557326219209014213335878306791577877829121087126122536729803\
                     237260434173178506889763247582601711514636284849020905456510092687857156096";
        for (number, by, sum) in [
            ("1e308", "1e308", large),
            ("1e22", "1e22", "20000000000000000000000"),
            ("1e30", "0", "1000000000000000000024696061952"),
            ("1e30", "-1e30", "0"),
            ("-1e30", "1e22", "-999999990000000000001916796928"),
            ("3e21", "-12345678901234567890.123456789", "2987654321098765432064"),
            ("123456789012345678901234567890.5", "-.5", "123456789012345678899921813504"),
            // Half of the lowest bit is rounded to the even number, unless there is more.
            ("1e21", "32", "1000000000000000000000"),
            ("1e21", "32.01", "1000000000000000000064"),
            ("1e21", "96", "1000000000000000000128"),
            ("1e-4940", "+1e21", "1000000000000000000000"),
            ("0e99999", "1e22", "10000000000000000000000"),
        ] {
            assert_eq!(add(number, by).as_deref(), Ok(sum), "{number} {by}");
        }
        assert_eq!(add("1e4932", "1e4932"), Err(Failure::NotFinite));
        assert_eq!(add("1e4933", "1"), Err(Failure::NotAFloat));
    }
}
