//! The cost of SORT, of searches for places, and of commands on HyperLogLogs.

use super::{
    COMMAND_WORK_MAX, Cost, ELEMENT_WORK, Estimate, HYPERLOGLOG_WORK, SEARCH_WORK_MAX, Size, Sizes,
};
use crate::store::computed::{FOUND_BYTES, SORT_BYTES_MAX, SORT_STEPS_MAX};
use crate::types::{Computed, Formula};
use crate::values::{Kind, hyperloglog};

/// The memory of SORT for each element that it sorts, looks up or returns, beside its bytes.
const STEP_BYTES: u64 = 64;

/// The memory that SORT needs for this many steps and bytes. Each byte is in the sorted values, and
/// in the list that is built from them.
pub fn sort_bytes(steps: u64, bytes: u64) -> u64 {
    steps * STEP_BYTES + 2 * bytes
}

impl<'a, S: Sizes> Estimate<'a, S> {
    pub(super) fn work_to_compute(&self, computed: &Computed<'_>) -> u64 {
        match &computed.formula {
            // The store bounds its work, so only a transaction with several long ones is refused.
            Formula::Sort(sort) => {
                let Size { len, count: all, .. } = self.size(computed.from[0]);
                let taken = all.min(sort.limit.take.unwrap_or(all));
                // Even BY nosort sorts a set. Of another type it only walks the part that it takes.
                let sorted = if sort.keeps_order() { taken.max(all / 8) } else { all };
                let steps = sorted.saturating_add(taken.saturating_mul(sort.gets.len() as u64));
                steps.saturating_mul(ELEMENT_WORK + len / all.max(1)).min(COMMAND_WORK_MAX)
            }
            Formula::Search(_) => {
                (self.size(computed.from[0]).count * (ELEMENT_WORK / 8)).min(SEARCH_WORK_MAX)
            }
            Formula::AddDistinct { .. }
            | Formula::MergeDistinct { .. }
            | Formula::CountDistinct
            | Formula::Probe(_) => computed.from.len() as u64 * HYPERLOGLOG_WORK,
        }
    }

    /// The cost of a command that stores its result.
    pub(super) fn compute(&mut self, computed: &Computed<'a>) -> Cost {
        let work = self.work_to_compute(computed);
        let Some(to) = computed.to else { return Cost::of_work(work) };
        let stored = match &computed.formula {
            Formula::Sort(sort) => {
                let (all, columns) = (self.size(computed.from[0]), sort.gets.len().max(1) as u64);
                let taken = all.count.min(sort.limit.take.unwrap_or(all.count));
                let count = taken.saturating_mul(columns).min(SORT_STEPS_MAX as u64);
                // The keys that patterns name are known only once the elements are read.
                let len = match sort.patterns().next() {
                    Some(_) => SORT_BYTES_MAX as u64,
                    None => all.len.saturating_mul(columns).min(SORT_BYTES_MAX as u64),
                };
                let stored = self.store(to, Kind::List, Size { len, count, weight: 0 });
                Cost { scratch: sort_bytes(2 * (all.count + count), all.len + len), ..stored }
            }
            Formula::Search(search) => {
                let all = self.size(computed.from[0]);
                let count = all.count.min(search.options.count.unwrap_or(all.count));
                let stored = self.store(to, Kind::SortedSet, Size { count, ..all });
                // All members in the area are gathered before COUNT cuts them.
                Cost { scratch: stored.scratch + all.count * FOUND_BYTES, ..stored }
            }
            Formula::AddDistinct { .. }
            | Formula::MergeDistinct { .. }
            | Formula::CountDistinct
            | Formula::Probe(_) => {
                Cost::of_growth(self.replace(to, Size::of_string(hyperloglog::LEN_MAX as u64)))
            }
        };
        Cost { work, ..stored }
    }
}
