//! Questions about one value, and changes of one value that depend on it, with their byte forms.

use bytes::BufMut;

use super::VALUE_LEN_MAX;
use crate::codec::{Malformed, Reader, put_bytes};

/// From this length on no string is a float, as in Redis (`MAX_LONG_DOUBLE_CHARS`).
pub const FLOAT_LEN_END: usize = 5 << 10;

/// A change of the value of a key. A missing key has an empty value.
///
/// Limits are settings of the node that proposes, and nodes may differ. So they travel with the
/// edit, and all replicas decide alike.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit<'a> {
    /// → `Integer`, the new length; `Failure::TooLong` if that is beyond `len_max`
    Append { value: &'a [u8], len_max: u32 },
    /// → `Integer`, the new number; `Failure::{NotAnInteger, Overflow}`
    Increment { by: i64 },
    /// → `Value`, the new number; `Failure::{NotAFloat, NotFinite}`. `is_long`: beyond 10^21 it has
    /// 80 bits instead of 64
    IncrementFloat { by: &'a [u8], is_long: bool },
    /// → `Integer`, the new length; zeros fill a gap before `offset`. An empty `value` changes
    /// nothing. `Failure::TooLong`
    Overwrite { offset: u32, value: &'a [u8], len_max: u32 },
    /// → `Integer`, the bit before. Bits count from the highest of the first byte
    SetBit { offset: u32, bit: bool },
    /// → `All`, for each operation its result
    BitField { operations: Vec<BitOperation> },
}

/// A question about a value. A missing key has an empty value.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Aspect {
    /// → `Value`, the bytes from `start` to `end`, both counted from the end if negative
    Range { start: i64, end: i64 },
    /// → `Integer`, 0 or 1
    Bit { offset: u32 },
    /// → `Integer`, the bits that are set
    CountBits(BitSpan),
    /// → `Integer`, the place of the first bit like `bit`, or -1
    FindBit { bit: bool, span: BitSpan },
    /// → `All`, for each operation its result; only [`BitAction::Get`]
    BitField { operations: Vec<BitOperation> },
    /// → `Value`, its [digest](crate::types::Content::digest), or `Nil` if the key is missing
    Digest,
}

/// A part of a value, in bytes or bits, counted from the end if negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitSpan {
    /// The first place.
    pub start: i64,
    /// The last place; `None` is the end of the value.
    pub end: Option<i64>,
    /// True if places are bits.
    pub in_bits: bool,
}

/// One operation of BITFIELD on an integer of `bits` bits at any bit offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitOperation {
    /// What it does.
    pub action: BitAction,
    /// True for two's complement.
    pub signed: bool,
    /// 1 to 64, unsigned 1 to 63.
    pub bits: u8,
    /// The offset of the highest bit.
    pub offset: u32,
}

/// → `Integer`, or `Nil` if [`Overflow::Fail`] has kept it from changing anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitAction {
    /// Returns the integer.
    Get,
    /// Sets it and returns the old one.
    Set(i64, Overflow),
    /// Adds to it and returns the new one.
    Increment(i64, Overflow),
}

/// What happens to a number that does not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The higher bits are lost.
    #[default]
    Wrap,
    /// It becomes the nearest number that fits.
    Saturate,
    /// Nothing is changed.
    Fail,
}

/// The way in which BITOP combines values.
#[expect(missing_docs, reason = "the names are Redis's")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    And,
    Or,
    Xor,
    Not,
}

/// The form in which LCS tells a common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LcsForm {
    /// → `Value`, the bytes
    Text,
    /// → `Integer`
    Length,
    /// → `All`: its ranges, then its length. A range is `All`: the first and the last place in each
    /// value, and its length if `with_len`
    Matches {
        /// Shorter ranges are left out.
        len_min: u64,
        /// Tells the length of each range.
        with_len: bool,
    },
}

/// Kinds of edits and aspects in the byte form. Two edits that are older have tags of their own.
mod kind {
    pub const INCREMENT_FLOAT: u8 = 0;
    pub const OVERWRITE: u8 = 1;
    pub const SET_BIT: u8 = 2;
    pub const BIT_FIELD: u8 = 3;
    pub const RANGE: u8 = 4;
    pub const BIT: u8 = 5;
    pub const COUNT_BITS: u8 = 6;
    pub const FIND_BIT: u8 = 7;
    pub const INCREMENT_LONG_FLOAT: u8 = 8;
    pub const DIGEST: u8 = 50;
}

impl<'a> Edit<'a> {
    /// Lets the value grow up to `bytes_max` and no further. (For bits see [`Edit::len_min`].)
    pub(super) fn limit_growth(&mut self, bytes_max: u32) {
        match self {
            Edit::Append { len_max, .. } | Edit::Overwrite { len_max, .. } => {
                *len_max = (*len_max).min(bytes_max);
            }
            _ => {}
        }
    }

    /// The length that the value has at least afterwards because of the bits that this writes.
    pub fn len_min(&self) -> u64 {
        let end = match self {
            Edit::SetBit { offset, .. } => u64::from(*offset) + 1,
            Edit::BitField { operations } => {
                let writes =
                    operations.iter().filter(|operation| operation.action != BitAction::Get);
                let ends = writes.map(|write| u64::from(write.offset) + u64::from(write.bits));
                ends.max().unwrap_or(0)
            }
            _ => 0,
        };
        end.div_ceil(8)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Edit::Append { .. } | Edit::Increment { .. } => {
                unreachable!("`codec` writes these by their own tags")
            }
            Edit::IncrementFloat { by, is_long } => {
                let long = kind::INCREMENT_LONG_FLOAT;
                out.put_u8(if *is_long { long } else { kind::INCREMENT_FLOAT });
                put_bytes(out, by);
            }
            Edit::Overwrite { offset, value, len_max } => {
                out.put_u8(kind::OVERWRITE);
                out.put_u32_le(*offset);
                put_bytes(out, value);
                out.put_u32_le(*len_max);
            }
            Edit::SetBit { offset, bit } => {
                out.put_u8(kind::SET_BIT);
                out.put_u32_le(*offset);
                out.put_u8(u8::from(*bit));
            }
            Edit::BitField { operations } => put_operations(out, operations),
        }
    }

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Edit<'a>, Malformed> {
        Ok(match reader.u8("kind of an edit")? {
            kind @ (kind::INCREMENT_FLOAT | kind::INCREMENT_LONG_FLOAT) => {
                let is_long = kind == kind::INCREMENT_LONG_FLOAT;
                Edit::IncrementFloat { by: reader.bytes("increment")?, is_long }
            }
            kind::OVERWRITE => Edit::Overwrite {
                offset: reader.u32("offset")?,
                value: reader.bytes("value")?,
                len_max: reader.u32("length limit")?,
            },
            kind::SET_BIT => {
                Edit::SetBit { offset: reader.u32("offset")?, bit: reader.bool("bit")? }
            }
            kind::BIT_FIELD => Edit::BitField { operations: take_operations(reader)? },
            _ => return Err(Malformed("kind of an edit")),
        })
    }
}

impl Aspect {
    /// The bytes that it reads at most of a value that is `len` bytes long.
    pub fn bytes_read(&self, len: impl FnOnce() -> u64) -> u64 {
        let (start, end, in_bits) = match self {
            Aspect::Range { start, end } => (*start, *end, false),
            Aspect::CountBits(span) | Aspect::FindBit { span, .. } => {
                (span.start, span.end.unwrap_or(-1), span.in_bits)
            }
            Aspect::Digest => return len(),
            Aspect::Bit { .. } | Aspect::BitField { .. } => return 0,
        };
        let places_in_byte = if in_bits { 8 } else { 1 };
        let places = len().cast_signed().saturating_mul(places_in_byte);
        let place = |at: i64| if at < 0 { at.saturating_add(places) } else { at };
        let (start, end) = (place(start).max(0), place(end).min(places - 1));
        let places = end.saturating_sub(start).saturating_add(1).max(0);
        (places / places_in_byte).cast_unsigned()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Aspect::Range { start, end } => {
                out.put_u8(kind::RANGE);
                out.put_i64_le(*start);
                out.put_i64_le(*end);
            }
            Aspect::Bit { offset } => {
                out.put_u8(kind::BIT);
                out.put_u32_le(*offset);
            }
            Aspect::CountBits(span) => {
                out.put_u8(kind::COUNT_BITS);
                span.encode(out);
            }
            Aspect::FindBit { bit, span } => {
                out.put_u8(kind::FIND_BIT);
                out.put_u8(u8::from(*bit));
                span.encode(out);
            }
            Aspect::BitField { operations } => put_operations(out, operations),
            Aspect::Digest => out.put_u8(kind::DIGEST),
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Aspect, Malformed> {
        let number = |reader: &mut Reader<'_>| reader.u64("place").map(u64::cast_signed);
        Ok(match reader.u8("kind of an aspect")? {
            kind::RANGE => Aspect::Range { start: number(reader)?, end: number(reader)? },
            kind::BIT => Aspect::Bit { offset: reader.u32("offset")? },
            kind::COUNT_BITS => Aspect::CountBits(BitSpan::decode(reader)?),
            kind::FIND_BIT => {
                Aspect::FindBit { bit: reader.bool("bit")?, span: BitSpan::decode(reader)? }
            }
            kind::DIGEST => Aspect::Digest,
            kind::BIT_FIELD => Aspect::BitField { operations: take_operations(reader)? },
            _ => return Err(Malformed("kind of an aspect")),
        })
    }
}

impl BitSpan {
    /// The whole value.
    pub const WHOLE: BitSpan = BitSpan { start: 0, end: None, in_bits: false };

    fn encode(self, out: &mut Vec<u8>) {
        out.put_u8(u8::from(self.in_bits) | u8::from(self.end.is_some()) << 1);
        out.put_i64_le(self.start);
        self.end.into_iter().for_each(|end| out.put_i64_le(end));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<BitSpan, Malformed> {
        let flags = reader.u8("flags of a span")?;
        if flags > 3 {
            return Err(Malformed("flags of a span"));
        }
        let start = reader.u64("start")?.cast_signed();
        let end = if flags & 2 != 0 { Some(reader.u64("end")?.cast_signed()) } else { None };
        Ok(BitSpan { start, end, in_bits: flags & 1 != 0 })
    }
}

/// An operation takes 1 + 1 + 4 bytes, and 8 more for its number: action and overflow, sign and
/// width, offset, number.
const OPERATION_LEN_MIN: usize = 6;

fn put_operations(out: &mut Vec<u8>, operations: &[BitOperation]) {
    out.put_u8(kind::BIT_FIELD);
    out.put_u32_le(operations.len() as u32);
    for BitOperation { action, signed, bits, offset } in operations {
        let (code, number) = match action {
            BitAction::Get => (0, None),
            BitAction::Set(number, overflow) => (1 | (*overflow as u8) << 2, Some(number)),
            BitAction::Increment(number, overflow) => (2 | (*overflow as u8) << 2, Some(number)),
        };
        out.put_u8(code);
        out.put_u8(bits | u8::from(*signed) << 7);
        out.put_u32_le(*offset);
        number.into_iter().for_each(|number| out.put_i64_le(*number));
    }
}

fn take_operations(reader: &mut Reader<'_>) -> Result<Vec<BitOperation>, Malformed> {
    let malformed = || Malformed("operation of a bit field");
    let count = reader.count(OPERATION_LEN_MIN, "operations")?;
    let mut operations = Vec::with_capacity(count);
    for _ in 0..count {
        let (code, width) = (reader.u8("action")?, reader.u8("width")?);
        let (signed, bits, offset) = (width & 0x80 != 0, width & 0x7f, reader.u32("offset")?);
        if bits == 0 || bits > 63 + u8::from(signed) {
            return Err(malformed());
        }
        let overflow = [Overflow::Wrap, Overflow::Saturate, Overflow::Fail];
        let overflow = *overflow.get(usize::from(code >> 2)).ok_or_else(malformed)?;
        let action = match code & 3 {
            0 if code == 0 => BitAction::Get,
            1 => BitAction::Set(reader.u64("number")?.cast_signed(), overflow),
            2 => BitAction::Increment(reader.u64("number")?.cast_signed(), overflow),
            _ => return Err(malformed()),
        };
        operations.push(BitOperation { action, signed, bits, offset });
    }
    Ok(operations)
}

/// The longest value has this many bits, so that every offset fits `u32`.
pub const BITS_MAX: u64 = VALUE_LEN_MAX as u64 * 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Command, Level};

    #[test]
    fn floats_take_the_form_that_the_log_may_hold() {
        for log in [Level::USERS, Level::SECOND_RELEASE] {
            let edit = Edit::IncrementFloat { by: b"1", is_long: true };
            let mut command = Command::Edit { key: b"k", edit };
            command.suit(log);
            let mut bytes = Vec::new();
            command.encode(&mut bytes);
            let is_long = log == Level::SECOND_RELEASE;
            let edit = Edit::IncrementFloat { by: b"1", is_long };
            let commands: Vec<_> = Command::decode_all(&bytes).collect();
            assert_eq!(commands, [Ok(Command::Edit { key: b"k", edit })]);
            assert!(command.level() <= log);
        }
    }
}
