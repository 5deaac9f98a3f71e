//! The chunks that a change needs of a partly cold series.
//!
//! An append needs at most the last chunk, and is made in place. Any other change is rehearsed, and
//! so is the rare append by which a chunk expires.

use super::edit::SeriesEdit;
use super::family::NOW;
use crate::prelude::*;

/// The pages of fewer late samples are not worth the searches that would bound them better.
const ROUGH_COUNT_MAX: usize = 4;

/// Appends to one series that follow each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct Appends {
    count: usize,
    newest: u64,
}

impl Appends {
    /// Loads the chunk that they may continue. False if they need others too.
    pub fn load_pages(self, held: CollectionRef<'_>) -> bool {
        let stay_in_head = |count| {
            held.series().is_some_and(|it| it.adds_to_head(count, self.newest..=self.newest))
        };
        stay_in_head(self.count) || stay_in_head(0) && held.load(held.count() - 1..held.count())
    }
}

impl SeriesEdit<'_> {
    /// The `earlier` appends with its own, if it only appends, and no rule reads older samples.
    pub fn appends(
        &self,
        held: CollectionRef<'_>,
        now: UnixTime,
        earlier: Appends,
    ) -> Option<Appends> {
        let series = held.series()?;
        let (mut newest, rules, mut count) = (series.last()?, series.rules(), earlier.count);
        newest.timestamp = newest.timestamp.max(earlier.newest);
        for sample in self.change.samples() {
            let timestamp =
                if sample.timestamp == NOW { self.at.unwrap_or(now).0 } else { sample.timestamp };
            // After a NaN, `twa` searches for the last number.
            if timestamp < newest.timestamp
                || rules
                    .iter()
                    .any(|rule| sample.value.is_nan() || rule.may_recompute(newest, timestamp))
            {
                return None;
            }
            (newest.timestamp, count) = (timestamp, count + 1);
        }
        (count > earlier.count).then_some(Appends { count, newest: newest.timestamp })
    }

    /// [`Edit::loaded_bytes_max`]. Appends share their page, as those of a stream do.
    pub fn loaded_bytes_max(&self, held: CollectionRef<'_>) -> usize {
        let Some(series) = held.series() else { return 0 };
        let block = held.bytes_per_load();
        // The chunks within a removed range pass through a window.
        if self.change.removes_range() {
            return 2 * block;
        }
        let newest = series.last().map_or(0, |last| last.timestamp);
        let late = || self.change.samples().map(|it| it.timestamp).filter(move |it| *it < newest);
        let scattered = late().count().saturating_mul(block);
        if scattered <= ROUGH_COUNT_MAX * block {
            return scattered;
        }
        // The samples of a backfill lie side by side.
        let [first, last] = [late().min(), late().max()]
            .map(|it| it.and_then(|it| series.chunk_row_at(it)).unwrap_or(0));
        scattered.min(last.saturating_sub(first) * held.mean_len() + 2 * block)
    }
}
