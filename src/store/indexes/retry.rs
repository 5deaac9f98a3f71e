//! Decides when an index that has failed for lack of memory is built again.
//!
//! Only a build can tell whether the index fits, and it may load as much as `maxmemory` from the
//! disk. So the next one waits until the *margin* has grown: by deletions, by a higher limit, or by
//! the end of another index.

/// The margin must exceed that of the failed build by `maxmemory` divided by this, …
const GAIN_PART: u64 = 64;

/// … or its least value since then by `maxmemory` divided by this. Other data may have grown before
/// documents were deleted. A small part would repeat the build at each swing of the data.
const RECOVERY_PART: u64 = 4;

/// The margins with which a failed index compares the present one.
#[derive(Debug)]
pub(super) struct RetryMarks {
    at_failure: i128,
    least: i128,
}

impl RetryMarks {
    /// The marks of an index that has fitted, and that is built again with any margin.
    pub const DUE: RetryMarks = RetryMarks { at_failure: i128::MIN / 2, least: 0 };

    /// The marks of a build that has failed with this margin.
    pub fn new(margin: Option<i128>) -> RetryMarks {
        let margin = margin.unwrap_or_default();
        RetryMarks { at_failure: margin, least: margin }
    }

    /// Takes in the present margin, which is `None` without a limit. True if a build should begin.
    pub fn is_due(&mut self, margin: Option<i128>, memory_max: u64) -> bool {
        let Some(margin) = margin else { return true };
        self.least = self.least.min(margin);
        margin - self.at_failure > (memory_max / GAIN_PART).into()
            || margin - self.least > (memory_max / RECOVERY_PART).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_follows_a_net_gain_or_a_large_recovery_and_no_small_swing() {
        let dues = |margins: &[i128]| {
            let mut marks = RetryMarks::new(Some(0));
            Vec::from_iter(margins.iter().map(|it| marks.is_due(Some(*it), 6_400)))
        };
        assert_eq!(dues(&[100, -1_000, 0, 101]), [false, false, false, true]);
        assert_eq!(dues(&[-9_000, -7_400, -7_399]), [false, false, true]);
        assert!(RetryMarks::new(Some(0)).is_due(None, 0));
        assert!({ RetryMarks::DUE }.is_due(Some(-9_000), 6_400));
    }
}
