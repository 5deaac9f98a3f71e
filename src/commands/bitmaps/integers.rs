//! The integers of a bit field: their encoding, their bits, and their overflow.

use nodesync_base::types::Content;

use super::bit::{bit_at, mask};
use crate::prelude::*;

/// The most bytes that an operation touches: 64 bits at any offset.
pub const WINDOW_LEN: usize = 9;

/// One operation on an integer at any bit offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitOperation {
    pub action: BitAction,
    /// True for two's complement.
    pub signed: bool,
    /// The width: 1 to 64, unsigned 1 to 63.
    pub bits: u8,
    /// The offset of the highest bit.
    pub offset: u32,
}

/// What a [`BitOperation`] does → `Integer`, or `Nil` if [`Overflow::Fail`] prevents the change.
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

/// The action and the overflow share a byte, and so do the sign and the width.
impl BorrowedForm<'_> for BitOperation {
    fn encode(&self, out: &mut Vec<u8>) {
        let (code, number) = match self.action {
            BitAction::Get => (0, None),
            BitAction::Set(number, overflow) => (1 | (overflow as u8) << 2, Some(number)),
            BitAction::Increment(number, overflow) => (2 | (overflow as u8) << 2, Some(number)),
        };
        out.extend([code, self.bits | u8::from(self.signed) << 7]);
        self.offset.encode(out);
        if let Some(number) = number {
            number.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<BitOperation, Malformed> {
        let malformed = Malformed("operation of a bit field");
        let (code, width) = (reader.u8("action")?, reader.u8("width")?);
        let (signed, bits, offset) = (width & 0x80 != 0, width & 0x7f, reader.u32("offset")?);
        if bits == 0 || bits > 63 + u8::from(signed) {
            return Err(malformed);
        }
        let overflow = [Overflow::Wrap, Overflow::Saturate, Overflow::Fail];
        let overflow = *overflow.get(usize::from(code >> 2)).ok_or(malformed)?;
        let action = match code & 3 {
            0 if code == 0 => BitAction::Get,
            1 => BitAction::Set(i64::decode(reader)?, overflow),
            2 => BitAction::Increment(i64::decode(reader)?, overflow),
            _ => return Err(malformed),
        };
        Ok(BitOperation { action, signed, bits, offset })
    }
}

impl BitOperation {
    /// True unless it only gets.
    pub(super) fn is_write(&self) -> bool {
        self.action != BitAction::Get
    }

    /// The offset of the bytes that it touches, these bytes, and the same operation on them alone.
    pub(super) fn window(&self, value: Content<'_>) -> (usize, [u8; WINDOW_LEN], BitOperation) {
        let (at, mut window) = (self.offset as usize / 8, [0; WINDOW_LEN]);
        value.read(at, &mut window);
        (at, window, BitOperation { offset: self.offset % 8, ..*self })
    }

    /// The integer that it names.
    pub(super) fn get(&self, value: Content<'_>) -> i64 {
        let (_, window, BitOperation { offset, .. }) = self.window(value);
        let window = Content::Whole(&window);
        let bits = (0..usize::from(self.bits)).map(|at| bit_at(window, offset as usize + at));
        let number = bits.fold(0_u64, |number, bit| number << 1 | u64::from(bit));
        let unused = 64 - u32::from(self.bits);
        // An arithmetic shift back repeats the sign.
        if self.signed { (number << unused).cast_signed() >> unused } else { number.cast_signed() }
    }

    /// Runs it on `value`, which must be long enough if it writes.
    pub(super) fn run(&self, value: &mut [u8]) -> Outcome {
        let old = self.get(Content::Whole(value));
        let (wanted, overflow) = match self.action {
            BitAction::Get => return Outcome::Integer(old),
            BitAction::Set(number, overflow) => (i128::from(number), overflow),
            BitAction::Increment(by, overflow) => (i128::from(old) + i128::from(by), overflow),
        };
        let Some(new) = self.fit(wanted, overflow) else { return Outcome::Nil };
        for at in 0..usize::from(self.bits) {
            let offset = self.offset as usize + at;
            let is_set = new >> (usize::from(self.bits) - 1 - at) & 1 != 0;
            let byte = &mut value[offset / 8];
            *byte = if is_set { *byte | mask(offset) } else { *byte & !mask(offset) };
        }
        Outcome::Integer(if matches!(self.action, BitAction::Set(..)) { old } else { new })
    }

    /// The number that it writes for `number`; `None` if it must write none.
    fn fit(&self, number: i128, overflow: Overflow) -> Option<i64> {
        let values = 1_i128 << self.bits;
        let least = if self.signed { -values / 2 } else { 0 };
        let greatest = least + values - 1;
        match overflow {
            _ if (least..=greatest).contains(&number) => Some(number as i64),
            Overflow::Wrap => Some((least + (number - least).rem_euclid(values)) as i64),
            Overflow::Saturate => Some(number.clamp(least, greatest) as i64),
            Overflow::Fail => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{BitAction, BitOperation, Content, Outcome, Overflow};

    #[test]
    fn integers_wrap_saturate_or_fail() {
        let mut value = vec![0; 9];
        let mut run = |signed, bits, offset, action| {
            BitOperation { action, signed, bits, offset }.run(&mut value)
        };
        let (wrap, saturate, fail) = (Overflow::Wrap, Overflow::Saturate, Overflow::Fail);
        assert_eq!(run(true, 8, 0, BitAction::Set(255, wrap)), Outcome::Integer(0));
        assert_eq!(run(true, 8, 0, BitAction::Get), Outcome::Integer(-1));
        assert_eq!(run(false, 8, 0, BitAction::Get), Outcome::Integer(255));
        assert_eq!(run(false, 8, 0, BitAction::Increment(10, wrap)), Outcome::Integer(9));
        assert_eq!(run(false, 8, 0, BitAction::Increment(-10, saturate)), Outcome::Integer(0));
        assert_eq!(run(true, 8, 0, BitAction::Increment(200, saturate)), Outcome::Integer(127));
        assert_eq!(run(true, 8, 0, BitAction::Increment(1, fail)), Outcome::Nil);
        assert_eq!(run(true, 8, 0, BitAction::Increment(1, wrap)), Outcome::Integer(-128));
        assert_eq!(run(true, 64, 5, BitAction::Set(i64::MIN, wrap)), Outcome::Integer(0));
        assert_eq!(run(true, 64, 5, BitAction::Increment(-1, wrap)), Outcome::Integer(i64::MAX));
        assert_eq!(run(false, 63, 6, BitAction::Get), Outcome::Integer(i64::MAX));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(
            before in prop::collection::vec(any::<u8>(), 20),
            signed: bool,
            bits in 1..=63_u8,
            offset in 0..90_u32,
            number: i64,
        ) {
            let mut value = before.clone();
            let set = BitAction::Set(number, Overflow::Wrap);
            let operation = BitOperation { action: set, signed, bits, offset };
            let old = operation.get(Content::Whole(&value));
            prop_assert_eq!(operation.run(&mut value), Outcome::Integer(old));
            let written = offset as usize..offset as usize + usize::from(bits);
            let kept = |value: &[u8]| -> Vec<u8> {
                let others = (0..value.len() * 8).filter(|at| !written.contains(at));
                others.map(|at| value[at / 8] >> (7 - at % 8) & 1).collect()
            };
            prop_assert_eq!(kept(&value), kept(&before), "other bits stay");
            let read = operation.get(Content::Whole(&value));
            prop_assert_eq!((read ^ number) << (64 - u32::from(bits)), 0);
        }
    }
}
