//! The scores of sorted sets.

use std::fmt;

use crate::codec::{BorrowedForm, Malformed, Reader};

/// Integers below this have a packed form of up to seven bytes.
const SHORT_END: f64 = (1_u64 << 53) as f64;

/// Redis prints integers up to here without an exponent (`double2ll`).
const PLAIN_MAX: f64 = (i64::MAX / 2) as f64;

/// A score: any number but NaN and the negative zero, infinities included.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Score(f64);

impl BorrowedForm<'_> for Score {
    fn encode(&self, out: &mut Vec<u8>) {
        self.get().to_bits().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Score, Malformed> {
        let bits = reader.u64("score")?;
        // Each score has one form, and none is a negative zero.
        let score = Score::new(f64::from_bits(bits)).filter(|score| score.get().to_bits() == bits);
        score.ok_or(Malformed("score"))
    }
}

/// The packed form of a score.
#[derive(Clone, Copy, Debug)]
pub struct PackedScore {
    bytes: [u8; 8],
    len: usize,
}

impl Score {
    /// The lowest score.
    pub const MIN: Score = Score(f64::NEG_INFINITY);

    /// The highest score.
    pub const MAX: Score = Score(f64::INFINITY);

    /// A score, unless the number is NaN. A negative zero becomes a positive one, as in Redis's
    /// small sorted sets.
    pub fn new(number: f64) -> Option<Score> {
        (!number.is_nan()).then_some(Score(number + 0.0))
    }

    /// The number.
    pub fn get(self) -> f64 {
        self.0
    }

    /// The number, if it is an integer with fewer than 54 bits.
    pub fn as_integer(self) -> Option<i64> {
        let integer = self.0 as i64;
        (self.0.abs() < SHORT_END && integer as f64 == self.0).then_some(integer)
    }

    /// The score in a text, as C's `strtod` reads it. A number that is too large or too small for a
    /// float is none.
    pub fn parse(text: &[u8]) -> Option<Score> {
        let text = std::str::from_utf8(text).ok()?;
        let number: f64 = text.parse().ok()?;
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        let has_digits = mantissa.bytes().any(|byte| byte.is_ascii_digit());
        let is_too_large = number.is_infinite() && has_digits;
        let is_too_small =
            number == 0.0 && mantissa.bytes().any(|byte| (b'1'..=b'9').contains(&byte));
        if is_too_large || is_too_small { None } else { Score::new(number) }
    }

    /// A number that grows with the score.
    pub fn mark(self) -> u64 {
        let bits = self.0.to_bits();
        bits ^ if self.0 < 0.0 { u64::MAX } else { 1 << 63 }
    }

    /// The score with this [`Score::mark`].
    pub fn of_mark(mark: u64) -> Option<Score> {
        Score::new(f64::from_bits(mark ^ if mark >> 63 == 0 { u64::MAX } else { 1 << 63 }))
    }

    /// Most scores are integers, and short: these take a byte or a few, any other takes eight.
    pub fn pack(self) -> PackedScore {
        let Some(number) = self.as_integer() else {
            return PackedScore { bytes: self.0.to_le_bytes(), len: 8 };
        };
        // The sign goes to the lowest bit, so that the highest bytes of every small number are
        // zeros.
        let folded = (number << 1 ^ number >> 63).cast_unsigned();
        let len = 8 - folded.leading_zeros() as usize / 8;
        PackedScore { bytes: folded.to_le_bytes(), len }
    }

    /// The score of a packed form.
    #[inline]
    pub fn unpack(packed: &[u8]) -> Score {
        if let Ok(bytes) = packed.try_into() {
            return Score(f64::from_le_bytes(bytes));
        }
        // A search compares some dozen scores, most of two or three bytes: a copy of so few, whose
        // number varies, would cost more than these steps.
        let folded = packed.iter().rev().fold(0_u64, |number, &byte| number << 8 | u64::from(byte));
        Score(((folded >> 1).cast_signed() ^ -((folded & 1).cast_signed())) as f64)
    }

    /// True for bytes that [`Score::pack`] makes: each score has one form.
    pub fn is_packed(packed: &[u8]) -> bool {
        let score = Score::unpack(packed);
        !score.0.is_nan() && packed.len() <= 8 && &*score.pack() == packed
    }
}

impl std::ops::Deref for PackedScore {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

// Without NaN every score equals itself.
impl Eq for Score {}

/// As Redis 7.2 prints it (`d2string`, `fpconv_dtoa`): the fewest digits that mean this number.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0;
        if number.is_infinite() {
            return f.write_str(if number > 0.0 { "inf" } else { "-inf" });
        }
        // These are plain with any number of digits, so they need not be printed twice.
        let has_small_exponent = (1e-3..1e4).contains(&number.abs());
        if has_small_exponent || number == number.trunc() && number.abs() <= PLAIN_MAX {
            return write!(f, "{number}");
        }
        let text = format!("{number:e}");
        let (digits, exponent) = text.split_once('e').expect("this form has an exponent");
        let exponent: i32 = exponent.parse().expect("it is a number");
        let count = digits.bytes().filter(u8::is_ascii_digit).count() as i32;
        // The power of ten behind the last digit.
        let power = exponent - (count - 1);
        let is_plain = match power {
            0.. => exponent < count + 7,
            _ => power > -7 || exponent.abs() < 4,
        };
        match is_plain {
            true => write!(f, "{number}"),
            false => write!(f, "{digits}e{exponent:+}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn scores_are_read_and_printed_as_redis_does() {
        for (text, printed) in [
            ("1", "1"),
            ("-0", "0"),
            ("+3.50", "3.5"),
            ("1e3", "1000"),
            ("0.1", "0.1"),
            ("123456789012", "123456789012"),
            ("1e22", "1e+22"),
            ("1.5e-10", "1.5e-10"),
            ("0.000001", "0.000001"),
            ("0.0012345678", "0.0012345678"),
            ("0.00012345678", "1.2345678e-4"),
            ("9999.1234567", "9999.1234567"),
            ("-inf", "-inf"),
            ("+Infinity", "inf"),
        ] {
            let score = Score::parse(text.as_bytes()).unwrap();
            assert_eq!(score.to_string(), printed, "{text}");
        }
        for text in ["", " 1", "1 ", "x", "nan", "1e400", "1e-400", "1,5", "--1"] {
            assert_eq!(Score::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn an_integer_has_the_text_of_its_score() {
        for score in [0.0, -7.0, 1e15, SHORT_END - 1.0, 1.0 - SHORT_END].map(Score) {
            assert_eq!(score.as_integer().unwrap().to_string(), score.to_string());
        }
        for score in [0.5, -1e-300, SHORT_END, -1e22, f64::INFINITY].map(Score) {
            assert_eq!(score.as_integer(), None);
        }
    }

    #[test]
    fn common_scores_are_short() {
        let len = |number| Score(number).pack().len;
        assert_eq!([0.0, 1.0, -64.0, 127.0, 128.0, 0.5].map(len), [0, 1, 1, 1, 2, 8]);
        assert_eq!(len(1_700_000_000_000.0), 6);
    }

    proptest! {
        #[test]
        fn a_packed_score_comes_back_and_marks_are_in_order(
            numbers in prop::collection::vec(
                prop_oneof![any::<f64>(), any::<i32>().prop_map(f64::from), Just(-0.0)], 2,
            ),
        ) {
            let scores: Vec<Score> = numbers.into_iter().filter_map(Score::new).collect();
            for score in &scores {
                prop_assert_eq!(Score::unpack(&score.pack()), *score);
                prop_assert!(Score::is_packed(&score.pack()));
            }
            if let [a, b] = &scores[..] {
                prop_assert_eq!(a.get().partial_cmp(&b.get()), Some(a.mark().cmp(&b.mark())));
            }
        }
    }
}
