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

/// What the next build of a failed index waits for.
#[derive(Debug)]
pub(super) enum RetryCondition {
    /// The index has fitted, so it is built again at once.
    AnyMargin,
    /// The present margin is compared with that of the failed build, and with the least one since.
    GrownMargin { at_failure: i128, least: i128 },
}

impl RetryCondition {
    /// The condition after a build that has failed with this margin.
    pub fn after_failure(margin: Option<i128>) -> RetryCondition {
        let margin = margin.unwrap_or_default();
        RetryCondition::GrownMargin { at_failure: margin, least: margin }
    }

    /// Takes in the present margin, which is `None` without a limit. True if a build should begin.
    pub fn is_due(&mut self, margin: Option<i128>, memory_max: u64) -> bool {
        let RetryCondition::GrownMargin { at_failure, least } = self else { return true };
        let Some(margin) = margin else { return true };
        *least = margin.min(*least);
        margin - *at_failure > (memory_max / GAIN_PART).into()
            || margin - *least > (memory_max / RECOVERY_PART).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_follows_a_net_gain_or_a_large_recovery_and_no_small_swing() {
        let dues = |margins: &[i128]| {
            let mut condition = RetryCondition::after_failure(Some(0));
            Vec::from_iter(margins.iter().map(|it| condition.is_due(Some(*it), 6_400)))
        };
        assert_eq!(dues(&[100, -1_000, 0, 101]), [false, false, false, true]);
        assert_eq!(dues(&[-9_000, -7_400, -7_399]), [false, false, true]);
        assert!(RetryCondition::after_failure(Some(0)).is_due(None, 0));
        assert!(RetryCondition::AnyMargin.is_due(Some(-9_000), 6_400));
    }
}
