//! The generator behind `math.random`.

/// POSIX's `lrand48`. Redis uses it, so a script that sets a seed gets the numbers that it knows.
#[derive(Clone, Copy, Default)]
pub struct Random(u64);

impl Random {
    /// Makes the generator of a run.
    pub fn new(seed: u64) -> Random {
        // Mix first: the first numbers of neighbouring states are close to each other.
        let mixed = (seed ^ (seed >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Random(mixed >> 16)
    }

    /// Makes the generator that `srand48` makes of this seed.
    pub fn seeded(seed: u32) -> Random {
        Random(u64::from(seed) << 16 | 0x330e)
    }

    /// Returns a number from 0 up to, but without, 1.
    pub fn next(&mut self) -> f64 {
        const MAX: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11) & ((1 << 48) - 1);
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}
