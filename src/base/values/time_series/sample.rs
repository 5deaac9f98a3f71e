//! A sample, and the text of its value.

use std::fmt;

use crate::codec::{ByteForm, Malformed, Reader, owned_form};
use crate::values::Score;

/// The highest timestamp, which is the highest integer of RESP.
pub const TIMESTAMP_MAX: u64 = i64::MAX as u64;

/// A value at a time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Milliseconds, up to [`TIMESTAMP_MAX`].
    pub timestamp: u64,
    /// Any number, or NaN for a missing measurement.
    pub value: f64,
}

impl Sample {
    /// The length of its packed form.
    pub const LEN: usize = 16;

    /// Its packed form.
    #[inline]
    pub fn pack(self) -> [u8; Sample::LEN] {
        (u128::from(Float(self.value).bits()) << 64 | u128::from(self.timestamp)).to_le_bytes()
    }

    /// The sample in a packed form.
    #[inline]
    pub fn unpack(packed: &[u8; Sample::LEN]) -> Sample {
        let both = u128::from_le_bytes(*packed);
        Sample { timestamp: both as u64, value: f64::from_bits((both >> 64) as u64) }
    }
}

impl PartialEq for Sample {
    fn eq(&self, other: &Sample) -> bool {
        self.pack() == other.pack()
    }
}

impl Eq for Sample {}

impl ByteForm for Sample {
    fn put(&self, out: &mut Vec<u8>) {
        self.pack().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Sample, Malformed> {
        Ok(Sample::unpack(&ByteForm::take(reader)?))
    }
}

owned_form!(Sample);

/// The value of a sample. Unlike a score it may be NaN or the negative zero.
#[derive(Clone, Copy, Debug, Default)]
pub struct Float(pub f64);

impl Float {
    /// Its bits. Processors differ in the NaN that they compute, so every NaN gets the same ones.
    #[inline]
    pub fn bits(self) -> u64 {
        if self.0.is_nan() { 0x7ff8 << 48 } else { self.0.to_bits() }
    }

    /// Reads a number of JSON, NaN in any case, or an infinity as RESP2 shows it. A sum can
    /// overflow, and an export must be able to write that sample again.
    pub fn parse(text: &[u8]) -> Option<Float> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        let digits = unsigned.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let is_valid = match unsigned.split_at(digits) {
            ([], word) => word == b"Infinity" || word.eq_ignore_ascii_case(b"nan"),
            ([b'0', _, ..], _) => false,
            (_, [b'.', fraction @ ..]) => fraction.first().is_some_and(u8::is_ascii_digit),
            _ => true,
        };
        let number: f64 = str::from_utf8(text).ok().filter(|_| is_valid)?.parse().ok()?;
        (digits == 0 || number.is_finite()).then_some(Float(number))
    }

    /// The digits of its text in both protocols, and how many of them follow the point, if it is a
    /// short decimal. Most values are, and this is several times as fast as the general printer.
    pub fn as_short_decimal(self) -> Option<(i64, usize)> {
        let (mut digits, mut decimals) = ((self.0 * 1e4 + 0.5_f64.copysign(self.0)) as i64, 4);
        // No two decimals of up to 15 digits mean the same float.
        if !(1.0..1e11).contains(&self.0.abs()) || digits as f64 / 1e4 != self.0 {
            return None;
        }
        while decimals > 0 && digits % 10 == 0 {
            (digits, decimals) = (digits / 10, decimals - 1);
        }
        Some((digits, decimals))
    }

    /// Its text as a double of RESP3.
    pub fn resp3_text(self) -> String {
        match Score::new(self.0) {
            None => "nan".into(),
            Some(score) if self.0 != 0.0 => score.to_string(),
            Some(_) => self.to_string(),
        }
    }
}

/// As Redis prints it in RESP2: the fewest digits that mean this number.
impl fmt::Display for Float {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            f64::INFINITY => f.write_str("Infinity"),
            f64::NEG_INFINITY => f.write_str("-Infinity"),
            number if number == 0.0 || (1.0..1e16).contains(&number.abs()) => write!(f, "{number}"),
            number => write!(f, "{number:E}"),
        }
    }
}

impl PartialEq for Float {
    fn eq(&self, other: &Float) -> bool {
        self.bits() == other.bits()
    }
}

impl Eq for Float {}

impl ByteForm for Float {
    fn put(&self, out: &mut Vec<u8>) {
        self.bits().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Float, Malformed> {
        let bits = reader.u64("float")?;
        Some(Float(f64::from_bits(bits))).filter(|it| it.bits() == bits).ok_or(Malformed("NaN"))
    }
}

owned_form!(Float);
