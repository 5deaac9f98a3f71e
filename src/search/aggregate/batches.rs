//! Runs a pipeline in batches, for a cursor whose whole result is too large.
//!
//! Rows have a total order, so each batch is a query of its own for the first rows after the last
//! one so far (keyset pagination). No group keeps anything between two batches. A cursor therefore
//! pins no old records, and survives the failover of another group and the move of a slot.

use super::execution::{PartialAggregate, process};
use super::plan::{Plan, Processor};
use super::result::Aggregate;
use super::rows::{Leaders, Row, Window, foreign_partial};
use crate::codec::byte_form;
use crate::search::index::Matches;
use crate::search::{Budget, Error};

/// A batch takes the memory of a query divided by this, so that many cursors fit into a node.
const BATCH_PARTS: usize = 64;

/// A batch of SORTBY is larger, because each one visits all matches.
const SORTED_BATCH_PARTS: usize = 16;

/// The end of the batches so far.
#[derive(Clone, Debug)]
pub struct BatchPosition {
    /// The number of rows that have passed the barrier, with those before the offset of LIMIT.
    pub(super) passed: u64,
    /// The last of them, with only the columns that order it.
    pub(super) last: Row,
}

byte_form!(struct BatchPosition { passed, last });

/// One group's first rows after a position, in order.
#[derive(Debug)]
pub struct PartialBatch {
    partial: PartialAggregate,
    has_more: bool,
}

byte_form!(struct PartialBatch { partial, has_more });

/// Consecutive rows of a result. A FILTER or an offset may have left none.
#[derive(Debug)]
pub struct RowBatch {
    /// The rows. Only the total of the first batch counts.
    pub aggregate: Aggregate,
    /// The start of the next batch; `None` after the last one.
    pub next: Option<BatchPosition>,
}

impl Plan {
    /// The window that orders the batches.
    fn batch_window(&self) -> Result<&Window, Error> {
        match self.halves() {
            (_, Processor::Window(window), rest)
                if rest.iter().all(Processor::takes_rows_alone) =>
            {
                Ok(window)
            }
            // GROUPBY, KNN and a second window need all rows at once, and these have not fitted.
            _ => Err(Budget::OUT_OF_MEMORY),
        }
    }

    /// The first half of a batch.
    pub fn run_batch(
        &self,
        matches: &Matches<'_>,
        position: Option<&BatchPosition>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        let (window, after) = (self.batch_window()?, position.map(|it| &it.last));
        if after.is_some_and(|row| row.values.len() != self.origins.len()) {
            return Err(foreign_partial());
        }
        let (early, late) = self.early_and_late_columns();
        let bytes_max = batch_bytes(window, budget);
        // Leaders that meet their limit drop half of their rows.
        let mut leaders = Leaders::of_batch(window, after, 2 * bytes_max);
        // The first batch tells the total, so it must take each match through a FILTER.
        let must_count = after.is_none() && !self.halves().0.is_empty();
        let mut partial = if window.keys.is_empty() && !must_count {
            let mut by_key = matches.after(after.map(|row| &row.rank[..]));
            let mut partial = self.scan(&mut by_key, true, &early, &mut leaders, budget)?;
            partial.count = matches.count() as u64;
            partial
        } else {
            self.scan(&mut matches.iter(), false, &early, &mut leaders, budget)?
        };
        let (mut has_more, mut bytes) = (leaders.has_dropped(), 0);
        let mut first = leaders.finish(budget);
        budget.sort(&mut first, &|a, b| window.order(&a.0, &b.0))?;
        for (mut row, found) in first {
            if bytes > bytes_max {
                has_more = true;
                break;
            }
            self.load(&found, &late, &mut row.values, budget)?;
            bytes += row.size();
            partial.rows.push(row);
        }
        Ok(PartialBatch { partial, has_more })
    }

    /// The second half of a batch.
    pub fn merge_batch(
        &self,
        shares: Vec<PartialBatch>,
        position: Option<&BatchPosition>,
        budget: &mut Budget<'_>,
    ) -> Result<RowBatch, Error> {
        let window = self.batch_window()?;
        let unfinished = shares.iter().filter(|share| share.has_more);
        let ends: Vec<_> =
            unfinished.filter_map(|it| Some(it.partial.rows.last()?.rank.clone())).collect();
        let partials: Vec<_> = shares.into_iter().map(|share| share.partial).collect();
        let total = self.checked_count(&partials)?;
        let mut rows: Vec<Row> = partials.into_iter().flat_map(|partial| partial.rows).collect();
        window.sort(&mut rows, budget)?;

        // After the last row of a group that has more, the next row of the result is unknown.
        let (bytes_max, mut bytes) = (batch_bytes(window, budget), 0);
        let last = rows.iter().position(|row| {
            bytes += row.size();
            bytes > bytes_max || ends.contains(&row.rank)
        });
        budget.hold(bytes)?;
        let before = position.map_or(0, |it| it.passed as usize);
        let len = last.map_or(rows.len(), |last| last + 1);
        let has_more = (len < rows.len() || !ends.is_empty()) && before + len < window.end();
        let next = has_more.then(|| BatchPosition {
            passed: (before + len) as u64,
            last: sort_columns(window, &rows[len - 1]),
        });
        rows.truncate(len.min(window.end().saturating_sub(before)));
        rows.drain(..window.offset.saturating_sub(before).min(rows.len()));
        for processor in self.halves().2 {
            rows = process(processor, rows, budget)?;
        }
        Ok(RowBatch { aggregate: Aggregate { total, rows: self.name_all(rows, budget)? }, next })
    }
}

fn batch_bytes(window: &Window, budget: &Budget<'_>) -> usize {
    budget.bytes_max() / if window.keys.is_empty() { BATCH_PARTS } else { SORTED_BATCH_PARTS }
}

/// A row with only the columns by which the window sorts.
fn sort_columns(window: &Window, row: &Row) -> Row {
    let mut values = vec![None; row.values.len()];
    for key in &window.keys {
        values[key.column] = row.values[key.column].clone();
    }
    Row { rank: row.rank.clone(), values }
}
