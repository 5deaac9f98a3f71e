//! The digest of a list: a sum of the elements' digests, each times a power that grows with its
//! place. An element at either end changes it in one step.

use super::digest;
use super::page::Entry;

/// The factor from one place to the next. It is odd, so that division is possible.
pub const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// The inverse of the factor modulo 2^64 (Newton: each step doubles the number of right bits).
pub const INVERSE: u64 = {
    let (mut inverse, mut step) = (FACTOR, 0);
    while step < 5 {
        inverse = inverse.wrapping_mul(2_u64.wrapping_sub(FACTOR.wrapping_mul(inverse)));
        step += 1;
    }
    inverse
};

pub fn power(mut base: u64, mut exponent: usize) -> u64 {
    let mut power = 1_u64;
    while exponent > 0 {
        if exponent % 2 == 1 {
            power = power.wrapping_mul(base);
        }
        base = base.wrapping_mul(base);
        exponent /= 2;
    }
    power
}

/// The digest of elements, the first of which has the place 0.
pub fn digest_of<'a>(entries: impl Iterator<Item = Entry<'a>>) -> u64 {
    let (mut sum, mut factor) = (0_u64, 1_u64);
    for entry in entries {
        sum = sum.wrapping_add(digest(entry).wrapping_mul(factor));
        factor = factor.wrapping_mul(FACTOR);
    }
    sum
}

/// The digest of the same elements, if the first one has this place.
pub fn moved_digest(digest: u64, place: usize) -> u64 {
    digest.wrapping_mul(power(FACTOR, place))
}
