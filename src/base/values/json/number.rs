//! The numbers of JSON: integers of 64 bits stay exact, and all others are finite doubles.

use std::cmp::Ordering;

/// A number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer that was written without a fraction or an exponent.
    Integer(i64),
    /// Such an integer above `i64::MAX`.
    Unsigned(u64),
    /// Any other number. It is finite.
    Float(f64),
}

impl Number {
    /// The number, if it is finite.
    pub fn of_float(number: f64) -> Option<Number> {
        number.is_finite().then_some(Number::Float(number))
    }

    /// The integer, if it fits 64 bits with or without a sign.
    pub fn of_integer(number: i128) -> Option<Number> {
        let unsigned = || u64::try_from(number).ok().map(Number::Unsigned);
        i64::try_from(number).ok().map(Number::Integer).or_else(unsigned)
    }

    /// The nearest double.
    pub fn to_float(self) -> f64 {
        match self {
            Number::Integer(number) => number as f64,
            Number::Unsigned(number) => number as f64,
            Number::Float(number) => number,
        }
    }

    fn exact(self) -> Option<i128> {
        match self {
            Number::Integer(number) => Some(number.into()),
            Number::Unsigned(number) => Some(number.into()),
            Number::Float(_) => None,
        }
    }

    /// The sum, which is an integer if both are. `None` if it overflows.
    pub fn checked_add(self, other: Number) -> Option<Number> {
        match self.exact().zip(other.exact()) {
            Some((left, right)) => Number::of_integer(left + right),
            None => Number::of_float(self.to_float() + other.to_float()),
        }
    }

    /// The product, which is an integer if both are. `None` if it overflows.
    pub fn checked_mul(self, other: Number) -> Option<Number> {
        match self.exact().zip(other.exact()) {
            Some((left, right)) => Number::of_integer(left.checked_mul(right)?),
            None => Number::of_float(self.to_float() * other.to_float()),
        }
    }

    /// The power, which is an integer if both are. `None` if there is no such number.
    pub fn checked_pow(self, exponent: Number) -> Option<Number> {
        match self.exact().zip(exponent.exact()) {
            // These powers are integers for any exponent.
            Some((0, 1..)) => Some(self),
            Some((base @ (1 | -1), exponent)) => {
                Number::of_integer(base.pow((exponent & 1) as u32))
            }
            Some((base, exponent)) => {
                Number::of_integer(base.checked_pow(exponent.try_into().ok()?)?)
            }
            // C libraries round powers differently, and all replicas must store the same.
            None => Number::of_float(libm::pow(self.to_float(), exponent.to_float())),
        }
    }

    /// Compares by value, so that 2 equals 2.0.
    pub fn compare(self, other: Number) -> Option<Ordering> {
        match self.exact().zip(other.exact()) {
            Some((left, right)) => Some(left.cmp(&right)),
            None => self.to_float().partial_cmp(&other.to_float()),
        }
    }

    /// Appends its text. A double gets the fewest digits that give it back, and a fraction or an
    /// exponent, so that it stays a double. `ryu` is pinned, because scripts can store this text.
    pub fn print(self, out: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        match self {
            Number::Integer(number) => out.extend(digits.format(number).as_bytes()),
            Number::Unsigned(number) => out.extend(digits.format(number).as_bytes()),
            Number::Float(number) => out.extend(ryu::Buffer::new().format(number).as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Number::{Float, Integer, Unsigned};

    #[test]
    fn powers_of_integers_are_exact_or_refused() {
        let power = |base, exponent| Integer(base).checked_pow(Integer(exponent));
        assert_eq!(power(2, 63), Some(Unsigned(1 << 63)));
        assert_eq!(power(-2, 63), Some(Integer(i64::MIN)));
        assert_eq!([power(0, 0), power(-1, -2), power(1, i64::MAX)], [Some(Integer(1)); 3]);
        assert_eq!([power(2, 64), power(2, -1), power(0, -1), power(2, (1 << 32) + 1)], [None; 4]);
    }

    /// If a new version of `libm` changes one bit, replicas of two builds differ.
    #[test]
    fn powers_of_floats_never_change() {
        let power = |at: f64| Float(at * 0.37).checked_pow(Float(at * 0.013 - 5.0)).unwrap();
        let bits = (1..1000).map(|at| power(f64::from(at)).to_float().to_bits());
        assert_eq!(bits.fold(0, u64::wrapping_add), 4_093_819_599_981_096_193);
    }
}
