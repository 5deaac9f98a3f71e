//! Sums of floats without rounding, so that they do not depend on the order of their terms.
//!
//! A sum is a fixed-point number that is as wide as its terms need: a long accumulator, with spare
//! bits for carries in each limb. Only the result is rounded.

use nodesync_base::codec::{ByteForm, Malformed, Reader};

/// Each limb weighs 2^32 times as much as the one before it.
const DIGIT_BITS: i32 = 32;

/// No digit of a sum of squares of floats is farther from the units than this.
const PLACE_MAX: i64 = 80;

/// An exact sum of finite numbers.
#[derive(Clone, Debug, Default)]
pub struct ExactSum {
    /// The first limb weighs 2^(32 × place).
    place: i32,
    /// A term adds less than 2^85 to a limb, so it takes 2^42 terms to overflow one.
    limbs: Vec<i128>,
}

/// A sum with its carries done: a sign, and the digits of the magnitude from the lowest on.
struct Digits {
    is_negative: bool,
    place: i32,
    digits: Vec<u32>,
}

/// The integer and the power of two whose product is a finite number.
fn decompose(number: f64) -> (i128, i32) {
    let (fraction, exponent) = libm::frexp(number);
    let integer = (fraction * (1_u64 << 53) as f64) as i64;
    // Without its zeros at the end, a small integer stays in one limb.
    let zeros = integer.trailing_zeros().min(53);
    (i128::from(integer >> zeros), exponent - 53 + zeros as i32)
}

impl ExactSum {
    /// Adds a finite number.
    pub fn add(&mut self, number: f64) {
        let (integer, power) = decompose(number);
        self.add_term(integer, power);
    }

    /// Adds the square of a finite number.
    pub fn add_square(&mut self, number: f64) {
        let (integer, power) = decompose(number);
        let square = integer * integer;
        self.add_term(square & ((1 << 53) - 1), 2 * power);
        self.add_term(square >> 53, 2 * power + 53);
    }

    /// Adds another sum.
    pub fn absorb(&mut self, other: &ExactSum) {
        for (digit, power) in other.digits().terms() {
            self.add_term(digit, power);
        }
    }

    /// The bytes that it has allocated.
    pub fn size(&self) -> usize {
        self.limbs.capacity() * size_of::<i128>()
    }

    /// The sum divided by `divisor`. Only the quotient can overflow.
    pub fn divided_by(&self, divisor: f64) -> f64 {
        let (fraction, power) = self.digits().rounded();
        libm::scalbn(fraction / divisor, power)
    }

    /// The standard deviation of a sample of `count` numbers with this sum; 0 for fewer than two.
    pub fn deviation(&self, squares: &ExactSum, count: u64) -> f64 {
        if count < 2 {
            return 0.0;
        }
        // n Σx² − (Σx)² cancels badly in floats. Here it is exact.
        let (sum, mut spread) = (self.digits(), ExactSum::default());
        for (digit, power) in squares.digits().terms() {
            spread.add_term(digit * i128::from(count as u32), power);
            spread.add_term(digit * i128::from(count >> DIGIT_BITS), power + DIGIT_BITS);
        }
        for (digit, power) in sum.terms() {
            for (other_digit, other_power) in sum.terms() {
                spread.add_term(-digit * other_digit, power + other_power);
            }
        }
        let (fraction, power) = spread.digits().rounded();
        libm::scalbn((fraction / (count as f64 * (count - 1) as f64)).sqrt(), power / 2)
    }

    /// Adds `integer` × 2^`power`.
    fn add_term(&mut self, integer: i128, power: i32) {
        if integer == 0 {
            return;
        }
        let place = power.div_euclid(DIGIT_BITS);
        if self.limbs.is_empty() {
            self.place = place;
        } else if place < self.place {
            self.limbs.splice(..0, (place..self.place).map(|_| 0));
            self.place = place;
        }
        let position = (place - self.place) as usize;
        if position >= self.limbs.len() {
            self.limbs.reserve_exact(position + 1 - self.limbs.len());
            self.limbs.resize(position + 1, 0);
        }
        self.limbs[position] += integer << power.rem_euclid(DIGIT_BITS);
    }

    fn digits(&self) -> Digits {
        // Three more digits take the carry out of the last limb. After them only its sign is left.
        let carried = |sign: i128| {
            let (mut digits, mut carry) = (Vec::with_capacity(self.limbs.len() + 3), 0);
            for limb in self.limbs.iter().chain(&[0; 3]) {
                carry += sign * limb;
                digits.push(carry as u32);
                carry >>= DIGIT_BITS;
            }
            (digits, carry < 0)
        };
        let (mut digits, is_negative) = carried(1);
        if is_negative {
            digits = carried(-1).0;
        }
        digits.truncate(digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1));
        Digits { is_negative, place: self.place, digits }
    }
}

impl Digits {
    /// Each digit with the sign, and its power of two.
    fn terms(&self) -> impl Iterator<Item = (i128, i32)> {
        let sign = if self.is_negative { -1 } else { 1 };
        let powers = (self.place..).map(|place| place * DIGIT_BITS);
        self.digits.iter().map(move |digit| sign * i128::from(*digit)).zip(powers)
    }

    /// The nearest float, as a factor and an even power of two.
    fn rounded(&self) -> (f64, i32) {
        let mut from_top = self.digits.iter().rev();
        let top = (0..4).fold(0, |top: u128, _| {
            top << DIGIT_BITS | u128::from(from_top.next().copied().unwrap_or(0))
        });
        // The lower digits matter only where the top is halfway between two floats.
        let magnitude = (top | u128::from(from_top.any(|digit| *digit != 0))) as f64;
        let power = (self.place + self.digits.len() as i32 - 4) * DIGIT_BITS;
        (if self.is_negative { -magnitude } else { magnitude }, power)
    }
}

impl ByteForm for ExactSum {
    fn put(&self, out: &mut Vec<u8>) {
        let Digits { is_negative, place, digits } = self.digits();
        is_negative.put(out);
        i64::from(place).put(out);
        digits.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<ExactSum, Malformed> {
        let sign = if bool::take(reader)? { -1 } else { 1 };
        let (place, digits) = (i64::take(reader)?, Vec::<u32>::take(reader)?);
        if !(-PLACE_MAX..=PLACE_MAX - digits.len() as i64).contains(&place) {
            return Err(Malformed("sum"));
        }
        let limbs = digits.iter().map(|digit| sign * i128::from(*digit)).collect();
        Ok(ExactSum { place: place as i32, limbs })
    }
}
