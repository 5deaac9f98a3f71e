//! The time and the frequency of a record's use, for the policies LRU and LFU.
//!
//! Both fit into three spare bytes of the record's head. They are a node's own estimates, and are
//! in no snapshot and no digest. So all accesses are relaxed, and one of two concurrent updates may
//! be lost.
//!
//! The time of the latest access counts from the record's version. It is a float of 16 bits, so it
//! never wraps: exact to 100 ms in the first minutes, and later to 0.05 % of the record's age.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU16};

use super::{Head, Record};
use crate::types::UnixTime;

/// The frequency of a new key, so that it is not the first victim (Redis: `LFU_INIT_VAL`).
pub(super) const FREQUENCY_OF_NEW: u8 = 5;

/// Each step of the frequency takes this many more accesses (Redis: `lfu-log-factor`).
const LOG_FACTOR: u64 = 10;

/// The frequency falls by one in each such period (Redis: `lfu-decay-time`).
const DECAY_MS: u64 = 60_000;

/// The unit of the time of an access.
const TICK_MS: u64 = 100;

const MANTISSA_BITS: u32 = 11;

/// The least float that is not below `ticks`. A larger number never has a smaller code.
fn pack(ticks: u64) -> u16 {
    let shift = (u64::BITS - ticks.leading_zeros()).saturating_sub(MANTISSA_BITS + 1);
    let code = (u64::from(shift) << MANTISSA_BITS) + ticks.div_ceil(1 << shift);
    u16::try_from(code).unwrap_or(u16::MAX)
}

fn unpack(code: u16) -> u64 {
    let shift = (code >> MANTISSA_BITS).saturating_sub(1);
    u64::from(code - (shift << MANTISSA_BITS)) << shift
}

impl Record {
    fn access(&self) -> (&AtomicU16, &AtomicU8) {
        match self.head() {
            Head::Flat { accessed_after, frequency, .. } => (accessed_after, frequency),
            Head::Apart(apart) => (&apart.accessed_after, &apart.frequency),
            Head::Stub(stub) => (&stub.accessed_after, &stub.frequency),
            Head::Clean(clean) => clean.plain.access(),
        }
    }

    /// Takes over the time and the frequency of a record with the same version.
    pub fn copy_access_of(&self, other: &Record) {
        let (to, from) = (self.access(), other.access());
        to.0.store(from.0.load(Relaxed), Relaxed);
        to.1.store(from.1.load(Relaxed), Relaxed);
    }

    /// The time of its latest noted access, rounded up. Without one, the time of its write.
    pub fn last_access(&self) -> UnixTime {
        UnixTime(self.version().time().0 + unpack(self.access().0.load(Relaxed)) * TICK_MS)
    }

    /// The logarithm of the number of its accesses, decayed until `now` (Redis: OBJECT FREQ).
    pub fn frequency(&self, now: UnixTime) -> u8 {
        let periods = (now.0 / DECAY_MS).saturating_sub(self.last_access().0 / DECAY_MS);
        self.access().1.load(Relaxed).saturating_sub(periods.try_into().unwrap_or(u8::MAX))
    }

    /// The steps by which its frequency had risen at its latest use, beyond the first one. `None`
    /// if it was only written, and only once.
    pub fn use_steps(&self) -> Option<u8> {
        let (accessed_after, frequency) = self.access();
        let steps = frequency.load(Relaxed).checked_sub(FREQUENCY_OF_NEW + 1);
        steps.or((accessed_after.load(Relaxed) > 0).then_some(0))
    }

    /// Gives a new record the frequency of the one that it replaces.
    pub fn set_frequency(&self, frequency: u8) {
        self.access().1.store(frequency, Relaxed);
    }

    /// The frequency after one more access. As in Redis, it rises with a chance that falls with
    /// each step.
    pub fn next_frequency(&self, now: UnixTime, random: u64) -> u8 {
        let frequency = self.frequency(now);
        let steps = u64::from(frequency.saturating_sub(FREQUENCY_OF_NEW));
        frequency.saturating_add(random.is_multiple_of(steps * LOG_FACTOR + 1).into())
    }

    /// Notes an access at `now`, after which the frequency is at least this. Returns true if that
    /// is news.
    pub fn note_access(&self, now: UnixTime, frequency: u8) -> bool {
        let (accessed_after, stored) = self.access();
        let frequency = frequency.max(self.frequency(now));
        // At least one tick: this node's clock may be behind the leader's.
        let after = pack(now.0.saturating_sub(self.version().time().0).div_ceil(TICK_MS).max(1));
        // Compare first: a hot key's cache line need not be written by each reader.
        let is_news = after > accessed_after.load(Relaxed) || frequency != stored.load(Relaxed);
        if is_news {
            accessed_after.fetch_max(after, Relaxed);
            stored.store(frequency, Relaxed);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::types::Version;

    const WRITTEN: u64 = 1_800_000_000_000;

    fn record() -> Record {
        Record::new(Version::at(UnixTime(WRITTEN)), b"key", Some(b"value"))
    }

    #[test]
    fn the_time_of_an_access_is_nearly_exact_at_any_age() {
        assert!((0..u16::MAX).all(|code| pack(unpack(code)) == code));
        let record = record();
        assert_eq!(record.last_access(), UnixTime(WRITTEN));
        for age in [1, 150, 400_000, 86_400_001, 9 * 365 * 86_400_000] {
            let now = UnixTime(WRITTEN + age);
            assert!(record.note_access(now, 0) && !record.note_access(now, 0), "{age}");
            let error = record.last_access().0 - now.0;
            assert!(error < TICK_MS + age / 2_000, "{error} at {age}");
        }
        let rewritten = record.stamped(Version::at(UnixTime(WRITTEN + 7)));
        assert_eq!(rewritten.last_access(), UnixTime(WRITTEN + 7));
    }

    #[test]
    fn the_frequency_grows_as_in_redis_and_decays_each_minute() {
        let (record, mut rng, now) = (record(), Rng::new(1), UnixTime(WRITTEN + 1));
        let mut after = |accesses| {
            for _ in 0..accesses {
                record.note_access(now, record.next_frequency(now, rng.bits()));
            }
            record.frequency(now)
        };
        assert_eq!([after(0), after(1)], [5, 6]);
        // Redis's table for the factor 10 has 18 after 1,000 hits.
        let frequency = after(999);
        assert!((15..=23).contains(&frequency), "{frequency}");
        assert_eq!(record.frequency(UnixTime(now.0 + 3 * DECAY_MS)), frequency - 3);
        assert_eq!(record.frequency(UnixTime(now.0 + 999 * DECAY_MS)), 0);
    }
}
