//! The *ghosts* of the cold keys that were read lately: 16 bits of the hash of each name.
//!
//! The table remembers about as many keys as the cache could hold. So a key is found again only if
//! the cache would have kept it until then, and even a repeated scan of all data promotes little.

use xxhash_rust::xxh3::xxh3_64;

/// The ghosts in a bucket, the newest first.
const WAYS: usize = 4;

const BUCKETS_MIN: usize = 1 << 8;

/// They take 8 MB.
const BUCKETS_MAX: usize = 1 << 20;

/// A table in which each new ghost displaces the oldest of its bucket. 0 is an empty place.
#[derive(Default)]
pub(super) struct Ghosts(Vec<[u16; WAYS]>);

impl Ghosts {
    /// Reserves capacity for about this many keys. That forgets all, so a small difference is
    /// ignored.
    pub fn fit(&mut self, keys: u64) {
        let buckets = (keys as usize / WAYS).clamp(BUCKETS_MIN, BUCKETS_MAX);
        if !(buckets / 2..=buckets * 2).contains(&self.0.len()) {
            self.0 = vec![[0; WAYS]; buckets];
        }
    }

    /// Notes a read, after [`Ghosts::fit`]. True if it is the key's second one.
    pub fn is_second_read(&mut self, key: &[u8]) -> bool {
        let hash = xxh3_64(key);
        let buckets = self.0.len();
        let ghost = (hash as u16).max(1);
        let bucket = &mut self.0[(hash >> 16) as usize % buckets];
        let found = bucket.iter().position(|it| *it == ghost);
        if let Some(at) = found {
            bucket.copy_within(at + 1.., at);
            bucket[WAYS - 1] = 0;
        } else {
            bucket.copy_within(..WAYS - 1, 1);
            bucket[0] = ghost;
        }
        found.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_again_unless_a_long_scan_came_between() {
        let mut ghosts = Ghosts::default();
        ghosts.fit(4_000);
        let mut found = |keys: std::ops::Range<u32>| {
            keys.filter(|key| ghosts.is_second_read(&key.to_le_bytes())).count()
        };
        assert_eq!([found(0..100), found(0..100), found(0..100)], [0, 100, 0]);
        assert!(found(100..40_000) + found(100..40_000) < 20);
    }
}
