//! The options of a series, and the rules that follow from them.

use super::sample::{Float, Sample};
use crate::codec::{byte_form, owned_form};

/// The options of TS.CREATE, without the labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The highest age of a sample, counted from the newest one; 0 keeps all.
    pub retention_ms: u64,
    /// CHUNK_SIZE, in bytes.
    pub chunk_size: u32,
    /// ENCODING.
    pub is_compressed: bool,
    /// `None` acts as `Block`. Redis 7.4 shows the difference in TS.INFO.
    pub duplicate_policy: Option<DuplicatePolicy>,
    /// IGNORE: the most milliseconds, and the largest difference of values.
    pub ignore: (u64, Float),
}

impl Default for Options {
    fn default() -> Options {
        Options {
            retention_ms: 0,
            chunk_size: 4096,
            is_compressed: true,
            duplicate_policy: None,
            ignore: (0, Float(0.0)),
        }
    }
}

impl Options {
    /// The lowest timestamp that is retained beside this newest one.
    #[inline]
    pub fn retained_from(&self, newest: u64) -> u64 {
        if self.retention_ms == 0 { 0 } else { newest.saturating_sub(self.retention_ms) }
    }

    /// True if a sample is so close after the newest one that IGNORE drops it under the policy
    /// LAST. NaN never is.
    #[inline]
    pub fn ignores(&self, newest: Sample, sample: Sample) -> bool {
        let (millis, Float(difference)) = self.ignore;
        sample.timestamp.checked_sub(newest.timestamp).is_some_and(|gap| gap <= millis)
            && (sample.value - newest.value).abs() <= difference
            // One zero replaces the other.
            && (difference > 0.0 || Float(sample.value) == Float(newest.value))
    }
}

/// The treatment of a sample whose timestamp exists already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum DuplicatePolicy {
    Block,
    Last,
    First,
    Min,
    Max,
    Sum,
}

byte_form!(enum DuplicatePolicy { 0 Block, 1 Last, 2 First, 3 Min, 4 Max, 5 Sum });
owned_form!(DuplicatePolicy);

/// Why a sample was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It is older than the retention.
    Expired,
    /// Its timestamp exists, and the policy is BLOCK.
    Duplicate,
    /// MIN, MAX or SUM would have to combine NaN with a number.
    MixedNan,
}

impl DuplicatePolicy {
    /// All policies.
    pub const ALL: [DuplicatePolicy; 6] =
        [Self::Block, Self::Last, Self::First, Self::Min, Self::Max, Self::Sum];

    /// Its name in lower case.
    pub fn name(self) -> &'static str {
        ["block", "last", "first", "min", "max", "sum"][self as usize]
    }

    /// The policy with this name, in any case.
    pub fn named(name: &[u8]) -> Option<DuplicatePolicy> {
        Self::ALL.into_iter().find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    /// The value that a timestamp has after a second sample.
    pub fn resolve(self, old: f64, new: f64) -> Result<f64, Refused> {
        Ok(match self {
            Self::Block => return Err(Refused::Duplicate),
            Self::Last => new,
            Self::First => old,
            _ if old.is_nan() != new.is_nan() => return Err(Refused::MixedNan),
            Self::Min if new < old => new,
            Self::Max if new > old => new,
            Self::Min | Self::Max => old,
            Self::Sum => old + new,
        })
    }
}
