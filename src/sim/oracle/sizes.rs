//! The size of the data decides the results of entries. So all members count the same, whatever
//! the history of their copies, and each feature level has its own way to count.

use std::collections::BTreeMap;

use nodesync_base::types::{Discount, Entry, Index, Level, Members};

use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;

/// The discounts are added up anew at each change of the level, and after this many entries.
const RECOUNT_ENTRIES: u64 = 32;

/// The level and the size after each entry, at the first node that applied it.
#[derive(Debug, Default)]
pub struct SizeHistory(BTreeMap<Index, (Level, u64)>);

impl SizeHistory {
    /// Checks a node that has just applied an entry.
    pub fn check(&mut self, node: &SimNode, entry: &Entry, coverage: &mut Coverage) -> Checked {
        const PROMISE: &str = "all members count the data as their level does";
        let Some(process) = &node.process else { return Ok(()) };
        let (store, index) = (process.writer.store(), entry.index);
        let level = process.writer.members().map(Members::level).unwrap_or_default();
        let size = store.bounded_bytes();
        let (_, first) = *self.0.entry(index).or_insert((level, size));
        if size != first {
            return Err((PROMISE, format!("{node} has {size} bytes at {index}, another {first}")));
        }
        let former = self.0.get(&(index - 1)).map_or(level, |(level, _)| *level);
        if former == level && !index.is_multiple_of(RECOUNT_ENTRIES) {
            return Ok(());
        }
        let (weight, mut discount) = (store.stats().memory(), Discount::default());
        store.slots.base_records().iter().for_each(|record| discount += record.weight_discount());
        let [before, now] = [former, level].map(|it| weight - discount.at(it.rules()));
        coverage.lighter_rises += u64::from(former == Level::RELEASED && now < before);
        let counted = store.data_bytes();
        if counted != now {
            let how = format!("{node} counts {counted} bytes at {index}, its records have {now}");
            return Err((PROMISE, how));
        }
        Ok(())
    }
}
