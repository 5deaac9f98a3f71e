//! The choice of keys and their names.
//!
//! A name has 16 bytes: `bench:`, four characters for the run, and six for the key's number, both
//! in base 36. The name of a run follows from its seed. So a live cluster's own keys are never
//! written, what a run has left behind is found by `KEYS bench:*`, and a run with the same seed
//! finds the keys of an earlier one.
//!
//! The Zipfian choice follows Gray et al., *Quickly Generating Billion-Record Synthetic Databases*
//! (1994), with theta 0.99, and ranks scattered over the keys by a hash, both as in YCSB (Cooper et
//! al., 2010), so that the most frequent keys are not neighbours.

use clap::ValueEnum;
use nodesync_base::rng::Rng;

/// Length of a key in bytes.
pub const KEY_BYTES: usize = 16;
/// The beginning of every key.
const PREFIX: &[u8; 6] = b"bench:";
/// Length of the part of a key that is the same in all keys of a run.
const RUN_BYTES: usize = 10;
/// As many keys as six characters can number.
pub const NUMBERS_MAX: u64 = 36u64.pow((KEY_BYTES - RUN_BYTES) as u32);
/// The exponent of the distribution, as in YCSB and Gray et al.
const THETA: f64 = 0.99;

/// The distribution of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// All keys equally often
    Uniform,
    /// A few keys very often, most keys rarely (theta 0.99, as in YCSB)
    Zipfian,
}

/// A random choice of keys.
#[derive(Clone, Debug)]
pub enum Keys {
    /// Uniform among this many keys.
    Uniform(u64),
    /// Zipfian.
    Zipfian(Zipfian),
}

impl Keys {
    /// A choice among `count` keys.
    pub fn new(distribution: Distribution, count: u64) -> Keys {
        match distribution {
            Distribution::Uniform => Keys::Uniform(count),
            Distribution::Zipfian => Keys::Zipfian(Zipfian::new(count)),
        }
    }

    /// The number of the next key.
    #[inline]
    pub fn draw(&self, rng: &mut Rng) -> u64 {
        match self {
            Keys::Uniform(count) => rng.below(*count),
            Keys::Zipfian(zipfian) => scatter(zipfian.rank(rng)) % zipfian.count,
        }
    }
}

/// The constants of Gray's formula.
#[derive(Clone, Debug)]
pub struct Zipfian {
    count: u64,
    alpha: f64,
    zeta: f64,
    eta: f64,
}

impl Zipfian {
    fn new(count: u64) -> Zipfian {
        let zeta: f64 = (1..=count).map(|rank| (rank as f64).powf(-THETA)).sum();
        let zeta_of_two = 1.0 + 0.5f64.powf(THETA);
        let eta = (1.0 - (2.0 / count as f64).powf(1.0 - THETA)) / (1.0 - zeta_of_two / zeta);
        Zipfian { count, alpha: 1.0 / (1.0 - THETA), zeta, eta }
    }

    /// The rank of the next key; 0 is the most frequent one.
    fn rank(&self, rng: &mut Rng) -> u64 {
        // 53 bits: as many as the fraction of a float has.
        let uniform = (rng.bits() >> 11) as f64 / (1u64 << 53) as f64;
        let scaled = uniform * self.zeta;
        if scaled < 1.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5f64.powf(THETA) {
            return 1.min(self.count - 1);
        }
        let share = (self.eta * uniform - self.eta + 1.0).powf(self.alpha);
        // The cast turns NaN into 0.
        ((self.count as f64 * share) as u64).min(self.count - 1)
    }
}

/// The FNV-1a hash of the eight bytes of a rank.
fn scatter(rank: u64) -> u64 {
    let bytes = rank.to_le_bytes();
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The names of the keys of a run.
#[derive(Clone, Copy, Debug)]
pub struct KeyNames([u8; RUN_BYTES]);

impl KeyNames {
    /// The names in a run with this seed.
    pub fn new(seed: u64) -> KeyNames {
        let mut prefix = [0; RUN_BYTES];
        let (begin, run) = prefix.split_at_mut(PREFIX.len());
        begin.copy_from_slice(PREFIX);
        write_digits(seed, run);
        KeyNames(prefix)
    }

    /// The beginning of all names.
    pub fn prefix(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }

    /// The name of the key with this number, which is below [`NUMBERS_MAX`].
    #[inline]
    pub fn name(&self, number: u64) -> [u8; KEY_BYTES] {
        let mut name = [0; KEY_BYTES];
        let (prefix, digits) = name.split_at_mut(RUN_BYTES);
        prefix.copy_from_slice(&self.0);
        write_digits(number, digits);
        name
    }
}

/// Writes the last digits of a number in base 36.
#[inline]
fn write_digits(number: u64, out: &mut [u8]) {
    let mut rest = number;
    for digit in out.iter_mut().rev() {
        *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(rest % 36) as usize];
        rest /= 36;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_belong_to_their_run_and_differ() {
        let names = KeyNames::new(1);
        assert_eq!(names.prefix(), "bench:0001");
        assert_eq!(&names.name(999_999), b"bench:000100lflr");
        assert_eq!(&names.name(NUMBERS_MAX - 1), b"bench:0001zzzzzz");
        assert_eq!(&KeyNames::new(u64::MAX).name(0)[..6], PREFIX);
        assert_ne!(KeyNames::new(2).name(0), names.name(0));
    }

    #[test]
    fn uniform_choice_reaches_every_key_about_as_often() {
        let (keys, mut rng) = (Keys::new(Distribution::Uniform, 10), Rng::new(1));
        let mut hits = [0u32; 10];
        (0..100_000).for_each(|_| hits[keys.draw(&mut rng) as usize] += 1);
        assert!(hits.iter().all(|hits| (9_000..11_000).contains(hits)), "{hits:?}");
    }

    #[test]
    fn the_share_of_a_rank_falls_as_zipf_says() {
        const DRAWS: u32 = 400_000;
        let (zipfian, mut rng) = (Zipfian::new(1000), Rng::new(2));
        let mut hits = vec![0u32; 1000];
        (0..DRAWS).for_each(|_| hits[zipfian.rank(&mut rng) as usize] += 1);
        // The first two ranks are exact, the others an approximation by Gray.
        for (rank, tolerance) in [(0, 0.02), (1, 0.03), (9, 0.2), (99, 0.2)] {
            let expected = ((rank + 1) as f64).powf(-THETA) / zipfian.zeta * f64::from(DRAWS);
            let ratio = f64::from(hits[rank]) / expected;
            assert!((1.0 - tolerance..1.0 + tolerance).contains(&ratio), "rank {rank}: {ratio}");
        }
    }

    #[test]
    fn frequent_keys_are_scattered_and_all_are_in_range() {
        let (keys, mut rng) = (Keys::new(Distribution::Zipfian, 1000), Rng::new(3));
        let mut hits = vec![0u32; 1000];
        (0..100_000).for_each(|_| hits[keys.draw(&mut rng) as usize] += 1);
        let most = (0..1000).max_by_key(|key| hits[*key]).unwrap();
        assert_eq!(most as u64, scatter(0) % 1000);
        assert!(hits[most] > 10_000 && most > 1, "{most}: {}", hits[most]);
    }

    #[test]
    fn small_numbers_of_keys_stay_in_range() {
        for count in 1..4 {
            let (keys, mut rng) = (Keys::new(Distribution::Zipfian, count), Rng::new(4));
            assert!((0..1000).all(|_| keys.draw(&mut rng) < count));
        }
    }
}
