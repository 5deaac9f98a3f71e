//! The compression of up to 32 integers: each is its distance from a base, and all have the
//! same number of bits. Unlike the codes of Gorilla, these are read without a branch for each.
//!
//! | field | |
//! |---|---|
//! | u8 | the number of bits, and the flag `SPARSE` |
//! | varint, u32 | only with that flag: the usual integer, and a bit for each other one |
//! | varint | the base of the packed integers, without the zeros at its end |
//! | bits | their distances from it, the lowest bit first |

/// The most integers of a column.
pub const COUNT_MAX: usize = 32;

/// Only the exceptions are packed, so that one gap or jump does not widen all integers.
const SPARSE: u8 = 0x80;

/// About the bits of the two fields that this flag adds.
const SPARSE_BITS: u32 = 48;

/// The base of wide integers is rounded down, so that only this many bits of their width remain.
const BASE_BITS: u32 = 7;

/// The most bytes of packed integers, with padding for a wide load of the last one.
const PADDED_LEN: usize = 8 * COUNT_MAX + size_of::<u128>();

type UnpackFull = fn(&[u8; PADDED_LEN], i64, &mut [i64; COUNT_MAX]);

/// The unpackers for the widths from 1 on. The changes of most measurements are this narrow.
#[rustfmt::skip]
const UNPACK_FULL: [UnpackFull; 16] = [
    unpack_full::<1>, unpack_full::<2>, unpack_full::<3>, unpack_full::<4>,
    unpack_full::<5>, unpack_full::<6>, unpack_full::<7>, unpack_full::<8>,
    unpack_full::<9>, unpack_full::<10>, unpack_full::<11>, unpack_full::<12>,
    unpack_full::<13>, unpack_full::<14>, unpack_full::<15>, unpack_full::<16>,
];

/// Appends a column.
pub fn put(out: &mut Vec<u8>, numbers: &[i64]) {
    let usual = majority(numbers);
    let (mut others, mut count, mut mask) = ([0; COUNT_MAX], 0, 0_u32);
    for (at, number) in numbers.iter().enumerate() {
        others[count] = *number;
        count += usize::from(*number != usual);
        mask |= u32::from(*number != usual) << at;
    }
    let (dense, sparse) = (Frame::of(numbers), Frame::of(&others[..count]));
    if sparse.bits() + SPARSE_BITS < dense.bits() {
        out.push(sparse.width as u8 | SPARSE);
        put_varint(out, usual);
        out.extend_from_slice(&mask.to_le_bytes());
        sparse.put(out);
    } else {
        out.push(dense.width as u8);
        dense.put(out);
    }
}

/// Takes the column at the front of `input` if all its integers are equal, and returns that one.
#[inline]
pub fn take_constant(input: &mut &[u8]) -> Option<i64> {
    let mut rest = input.strip_prefix(&[0])?;
    let number = take_varint(&mut rest)?;
    *input = rest;
    Some(number)
}

/// Fills `numbers` from the column at the front of `input`. `None` if there is no such column.
pub fn take(input: &mut &[u8], numbers: &mut [i64]) -> Option<()> {
    let first = *input.split_off_first()?;
    if first & SPARSE == 0 {
        return unpack(input, first, numbers);
    }
    numbers.fill(take_varint(input)?);
    let mut mask = u32::from_le_bytes(*input.split_off(..4)?.first_chunk()?);
    let others = &mut [0; COUNT_MAX][..mask.count_ones() as usize];
    unpack(input, first & !SPARSE, others)?;
    for other in others {
        *numbers.get_mut(mask.trailing_zeros() as usize)? = *other;
        mask &= mask - 1;
    }
    Some(())
}

/// The integer that more than half of them equal, or else any (the vote of Boyer and Moore).
fn majority(numbers: &[i64]) -> i64 {
    let (mut candidate, mut lead) = (0, 0);
    for number in numbers {
        if lead == 0 {
            candidate = *number;
        }
        lead += if *number == candidate { 1 } else { -1 };
    }
    candidate
}

/// Integers with their base, and the bits of the longest distance from it.
struct Frame<'n> {
    numbers: &'n [i64],
    base: i64,
    width: u32,
}

impl Frame<'_> {
    fn of(numbers: &[i64]) -> Frame<'_> {
        let lowest = numbers.iter().copied().min().unwrap_or(0);
        let highest = numbers.iter().copied().max().unwrap_or(0);
        let width_from = |base| i64::BITS - highest.wrapping_sub(base).leading_zeros();
        let base_for = |width: u32| lowest & (-1_i64 << width.saturating_sub(BASE_BITS));
        // The rounding may take one more bit.
        let width = width_from(base_for(width_from(lowest)));
        Frame { numbers, base: base_for(width), width }
    }

    fn bits(&self) -> u32 {
        self.numbers.len() as u32 * self.width
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.base >> self.width.saturating_sub(BASE_BITS));
        let (mut pending, mut bits) = (0_u128, 0);
        for number in self.numbers {
            pending |= u128::from(number.wrapping_sub(self.base).cast_unsigned()) << bits;
            bits += self.width;
            if bits >= u64::BITS {
                out.extend_from_slice(&(pending as u64).to_le_bytes());
                (pending, bits) = (pending >> u64::BITS, bits - u64::BITS);
            }
        }
        out.extend_from_slice(&pending.to_le_bytes()[..bits.div_ceil(8) as usize]);
    }
}

fn unpack(input: &mut &[u8], width: u8, numbers: &mut [i64]) -> Option<()> {
    let base = take_varint(input)?.checked_shl(u32::from(width).saturating_sub(BASE_BITS))?;
    if width == 0 {
        numbers.fill(base);
        return Some(());
    }
    let (mask, width) = (u64::MAX >> u64::BITS.checked_sub(width.into())?, usize::from(width));
    let rest = *input;
    let packed = input.split_off(..(numbers.len() * width).div_ceil(8))?;
    // With a fixed length and the remainder below, no load needs a check of bounds.
    let mut copy;
    let padded = if let Some(padded) = rest.first_chunk::<PADDED_LEN>() {
        padded
    } else {
        copy = [0; PADDED_LEN];
        copy[..packed.len()].copy_from_slice(packed);
        &copy
    };
    if let (Some(unpack_full), Some(full)) = (UNPACK_FULL.get(width - 1), numbers.first_chunk_mut())
    {
        unpack_full(padded, base, full);
        return Some(());
    }
    for (at, number) in numbers.iter_mut().enumerate() {
        let (bytes, shift) = (&padded[at * width / 8 % (8 * COUNT_MAX)..], at * width % 8);
        let word = if width <= 56 {
            u64::from_le_bytes(*bytes.first_chunk()?) >> shift
        } else {
            (u128::from_le_bytes(*bytes.first_chunk()?) >> shift) as u64
        };
        *number = base.wrapping_add_unsigned(word & mask);
    }
    Some(())
}

/// Unpacks a full column. Eight integers take `WIDTH` whole bytes, so each shift is a constant.
fn unpack_full<const WIDTH: usize>(
    packed: &[u8; PADDED_LEN],
    base: i64,
    numbers: &mut [i64; COUNT_MAX],
) {
    for (group, eight) in numbers.as_chunks_mut::<8>().0.iter_mut().enumerate() {
        let bytes = packed[group * WIDTH..].first_chunk().expect("the column is padded");
        let word = u128::from_le_bytes(*bytes);
        for (at, number) in eight.iter_mut().enumerate() {
            *number = base.wrapping_add((word >> (at * WIDTH)) as i64 & ((1 << WIDTH) - 1));
        }
    }
}

/// Appends seven bits a byte. The sign is the lowest bit, so a small negative number is short too.
fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut rest = (number << 1 ^ number >> 63).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[inline]
fn take_varint(input: &mut &[u8]) -> Option<i64> {
    let (mut folded, mut shift) = (0, 0);
    loop {
        let byte = *input.split_off_first()?;
        folded |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some((folded >> 1).cast_signed() ^ -(folded & 1).cast_signed());
        }
        shift += 7;
    }
}
