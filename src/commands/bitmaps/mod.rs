//! Commands on the bits of strings. Bits count from the highest of the first byte, as in Redis. A
//! string continues with zeros, and a missing key is an empty string.

mod bit;
mod bitcount;
mod bitfield;
mod bitop;
mod integers;

pub use bit::{GetBit, SetBit};
pub use bitcount::{BitCount, BitPos, BitSpan};
pub use bitfield::{BitField, BitFieldRo};
pub use bitop::{BitOp, Combine};
pub use integers::{BitAction, BitOperation, Overflow};

pub(super) const ROWS: &[&[super::table::Row]] =
    &[bit::ROWS, bitcount::ROWS, bitfield::ROWS, bitop::ROWS];
