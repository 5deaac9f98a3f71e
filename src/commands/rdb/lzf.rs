//! LZF, with which Redis compresses strings. Three bytes copy at most 264 earlier ones.

use super::error::Error;

/// The most bytes of output for each byte of input.
const RATIO_MAX: usize = 88;

/// Replaces the content of `out` by the `len` bytes that `compressed` stands for.
pub fn decompress(mut compressed: &[u8], len: usize, out: &mut Vec<u8>) -> Result<(), Error> {
    let damaged = || Error::Damaged("compressed string");
    if len > compressed.len().saturating_mul(RATIO_MAX) {
        return Err(damaged());
    }
    out.clear();
    out.reserve_exact(len);
    while let Some(&control) = compressed.split_off_first() {
        let (high, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if high == 0 {
            let literal = compressed.split_off(..low + 1).ok_or_else(damaged)?;
            if out.len() + literal.len() > len {
                return Err(damaged());
            }
            out.extend_from_slice(literal);
            continue;
        }
        let mut next =
            || compressed.split_off_first().copied().map(usize::from).ok_or_else(damaged);
        let count = 2 + high + if high == 7 { next()? } else { 0 };
        let distance = (low << 8 | next()?) + 1;
        let (start, end) =
            (out.len().checked_sub(distance).ok_or_else(damaged)?, out.len() + count);
        if end > len {
            return Err(damaged());
        }
        // The copy may overlap its own output, which then repeats: each step doubles it.
        while out.len() < end {
            let step = (out.len() - start).min(end - out.len());
            out.extend_from_within(start..start + step);
        }
    }
    if out.len() == len { Ok(()) } else { Err(damaged()) }
}
