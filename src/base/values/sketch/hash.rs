//! The hash functions of all sketches. **They are a part of the formats, and never change.**

use xxhash_rust::xxh3::xxh3_128;

use crate::rng::mix;
use crate::values::steps;

/// The hash of an item, from which all its positions follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ItemHash(pub u128);

impl ItemHash {
    /// Hashes an item.
    pub fn of(item: &[u8]) -> ItemHash {
        steps::count_bytes(item.len());
        ItemHash(xxh3_128(item))
    }

    /// The results of further hash functions, without end. Another `seed` gives unrelated ones.
    pub fn numbers(self, seed: u64) -> impl Iterator<Item = u64> {
        let (mut state, step) = (self.0 as u64 ^ seed, (self.0 >> 64) as u64 | 1);
        std::iter::repeat_with(move || {
            steps::count(1);
            // Plain double hashing would miss low error rates in small tables, where two items
            // often share both numbers modulo the size. So each number is mixed.
            state = state.wrapping_add(step);
            mix(state)
        })
    }
}

/// Maps a uniform number to `0..bound`, without a division.
pub fn below(number: u64, bound: u64) -> u64 {
    ((u128::from(number) * u128::from(bound)) >> 64) as u64
}
