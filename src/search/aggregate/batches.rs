//! Runs a pipeline in batches, for a cursor whose whole result is too large.
//!
//! The rows or groups after a barrier have a total order, so each batch is a query of its own for
//! the first ones from an order key on (keyset pagination). A group of the cluster keeps only a
//! cache between two batches. A cursor therefore pins no old records, and survives the failover of
//! another group and the move of a slot.
//!
//! A later SORTBY or GROUPBY collects all batches at the cursor's node. If its own result is too
//! large, it returns the first part, and the batches start again for the next part.

use std::mem;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use roaring::RoaringBitmap;

use super::collector::{BatchShape, Collector};
use super::execution::{PartialAggregate, process};
use super::order::OrderRange;
use super::partition::{Candidates, Partition};
use super::plan::{Plan, Processor};
use super::result::Aggregate;
use super::rows::{Row, Window, foreign_partial};
use super::sorter::Sorter;
use crate::index::{Index, KeyScope, Matches, Options};
use crate::query::Query;
use crate::{Budget, Error};

/// A batch takes the memory of a query divided by this, so that many cursors fit into a node.
const BATCH_PARTS: usize = 64;

/// A later SORTBY keeps the memory of a query divided by this, so two such cursors fit into a node.
const SORTED_PARTS: usize = 3;

/// A later GROUPBY keeps the memory of a query divided by this.
const COLLECTED_PARTS: usize = 4;

/// The batches before a later barrier are larger, because each one copies that barrier's rows.
const COLLECTED_BATCH_PARTS: usize = 8;

/// The start of a batch after the first one.
#[derive(Clone, Debug)]
pub struct BatchPosition {
    /// The number of batches before it.
    pub(super) number: u64,
    /// Its least order key; `None` if the cursor's node has the rows already.
    from: Option<Bytes>,
}

byte_form!(struct BatchPosition { number, from });

/// The state of a pipeline between two batches. The default is that before the first.
#[derive(Clone, Debug, Default)]
pub struct BatchProgress {
    pub(super) batches: u64,
    /// One for each processor from the first barrier on.
    states: Vec<ProcessorState>,
    /// The later barrier for which the batches have started again.
    repeating: Option<usize>,
    /// The number of columns before the first GROUPBY.
    width: Option<usize>,
}

#[derive(Clone, Debug, Default)]
struct ProcessorState {
    collector: Collector,
    /// A later SORTBY uses it instead of the collector.
    sorter: Sorter,
    /// The number of rows that the collector was offered.
    offered: u64,
    /// The number of rows that have passed a window, with those before its offset.
    passed: usize,
}

/// One group's part of an index, and the query for its matches.
#[expect(missing_docs, reason = "the arguments of `Index::find`")]
pub struct BatchSource<'a> {
    pub index: &'a Index,
    pub query: &'a Query,
    pub options: &'a Options,
    pub scope: &'a KeyScope<'a>,
}

/// One group's first rows from a position on.
#[derive(Debug, Default)]
pub struct PartialBatch {
    /// Only its count and its failure are set.
    scanned: PartialAggregate,
    collector: Collector,
}

byte_form!(struct PartialBatch { scanned, collector });

/// Consecutive rows of a result. A FILTER, an offset or a later barrier may have left none.
#[derive(Debug)]
pub struct RowBatch {
    /// The rows. Only the total of the first batch counts.
    pub aggregate: Aggregate,
    /// The state before the next batch; `None` after the last one.
    pub next: Option<BatchProgress>,
}

impl BatchProgress {
    /// The start of the next batch; `None` for the first one.
    pub(super) fn position(&self) -> Option<BatchPosition> {
        let from = self.states.first()?.collector.range.from.clone();
        let from = self.draining().is_none().then_some(from);
        Some(BatchPosition { number: self.batches, from })
    }

    /// The later SORTBY that has sorted rows left.
    fn draining(&self) -> Option<usize> {
        self.states.iter().position(|it| it.sorter.is_draining)
    }

    pub(super) fn memory(&self) -> usize {
        let rows = self.states.iter().map(|it| it.collector.memory() + it.sorter.memory());
        size_of_val(&self.states[..]) + rows.sum::<usize>()
    }
}

impl ProcessorState {
    fn collect(
        &mut self,
        barrier: &Processor,
        rows: Vec<Row>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        if barrier.window().is_some() {
            return self.sorter.offer(batch_shape(barrier, SORTED_PARTS, budget), rows, budget);
        }
        let shape = batch_shape(barrier, COLLECTED_PARTS, budget);
        for row in rows {
            // The reducers of a later GROUPBY see the rows in the order of their arrival.
            let rank = self.offered.to_be_bytes();
            budget.release(row.size());
            self.collector.offer(shape, &row.values, &rank, budget)?;
            self.offered += 1;
        }
        Ok(())
    }

    /// Returns the collector, and begins one for the range after it.
    fn take_collector(&mut self) -> Collector {
        let from = self.collector.range.until.clone().unwrap_or_default();
        self.offered = 0;
        mem::replace(&mut self.collector, Collector::new(OrderRange { from, until: None }))
    }

    /// Drops the rows outside of a window. Returns true if all later rows are outside too.
    fn cut(&mut self, window: &Window, rows: &mut Vec<Row>) -> bool {
        let before = self.passed;
        self.passed += rows.len();
        rows.truncate(window.end().saturating_sub(before));
        rows.drain(..window.offset.saturating_sub(before).min(rows.len()));
        self.passed >= window.end()
    }
}

impl BatchSource<'_> {
    fn find(
        &self,
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
    ) -> Result<Matches<'_>, Error> {
        self.index.find_within(self.query, self.options, self.scope, within, budget)
    }
}

impl Plan {
    /// The first half of the first batch, which also tells the total.
    pub fn run_first_batch(
        &self,
        source: &BatchSource<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        if !self.is_in_key_order() || !self.halves().0.is_empty() {
            return self.collect(source, Candidates::default(), budget);
        }
        // The index knows the total and the first keys without a look at each match.
        let partition = Partition::new(source.index, source.scope);
        let candidates = partition.candidates(self, source.index, Bytes::new());
        let mut share = self.collect(source, candidates, budget)?;
        share.scanned.count = source.find(None, budget)?.count() as u64;
        Ok(share)
    }

    /// The first half of a later batch.
    pub fn run_batch(
        &self,
        source: &BatchSource<'_>,
        position: &BatchPosition,
        cached: &mut Option<Partition>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        let Some(from) = &position.from else { return Ok(PartialBatch::default()) };
        let partition = match cached.take().filter(|it| it.is_valid(source.index, source.scope)) {
            Some(partition) => cached.insert(partition),
            None => cached.insert(self.partition(source, budget)?),
        };
        let candidates = partition.candidates(self, source.index, from.clone());
        let until = candidates.range.until.clone();
        let share = self.collect(source, candidates, budget)?;
        let has_memory = 2 * share.collector.memory() <= self.first_shape(budget).bytes_max;
        if share.collector.range.until != until {
            partition.narrow();
        } else if has_memory && until.is_some() {
            partition.widen();
        }
        Ok(share)
    }

    fn partition(
        &self,
        source: &BatchSource<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Partition, Error> {
        let mut partition = Partition::new(source.index, source.scope);
        if !self.is_in_key_order() {
            let held = budget.held();
            partition.fill(self, &source.find(None, budget)?, budget)?;
            // The scores and the distances of all matches are gone.
            budget.release(budget.held().saturating_sub(held));
        }
        Ok(partition)
    }

    fn collect(
        &self,
        source: &BatchSource<'_>,
        candidates: Candidates,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        let matches = source.find(candidates.documents.as_ref(), budget)?;
        let (shape, mut collector) = (self.first_shape(budget), Collector::new(candidates.range));
        let scanned = self.scan(&mut matches.iter(), budget, &mut |values, found, budget| {
            collector.offer(shape, values, found.key(), budget)
        })?;
        if shape.barrier.window().is_some() {
            let (_, late) = self.early_and_late_columns();
            collector.load(shape, budget, &|row, budget| {
                let found = matches.with_key(&row.rank).expect("the rank of a match is its key");
                self.load(&found, &late, &mut row.values, budget)
            })?;
        }
        // The bounds travel too.
        budget.hold(Collector::new(collector.range.clone()).memory())?;
        Ok(PartialBatch { scanned, collector })
    }

    /// The second half of a batch. It changes a copy of the progress, so a failed batch can be
    /// repeated.
    pub fn merge_batch(
        &self,
        shares: Vec<PartialBatch>,
        progress: &BatchProgress,
        budget: &mut Budget<'_>,
    ) -> Result<RowBatch, Error> {
        let (_, barrier, rest) = self.halves();
        budget.hold(progress.memory())?;
        let mut progress = progress.clone();
        progress.states.resize_with(1 + rest.len(), ProcessorState::default);
        // The collected rows do not fit if another kind of index has taken the name meanwhile.
        if *progress.width.get_or_insert(self.origins.len()) != self.origins.len() {
            return Err(foreign_partial());
        }
        progress.batches += 1;
        let width =
            if let Processor::Group(it) = barrier { it.by.len() } else { self.origins.len() };
        let (shape, mut scans) = (self.first_shape(budget), Vec::new());
        for PartialBatch { scanned, collector } in shares {
            progress.states[0].collector.merge(shape, collector, width, budget)?;
            scans.push(scanned);
        }
        progress.states[0].collector.shorten_end(budget)?;
        let mut total = self.checked_count(&scans)?;
        if let Processor::Nearest(window) = barrier {
            total = total.min(window.count as u64);
        }
        let (rows, is_last) = self.advance(&mut progress, budget)?;
        let aggregate = Aggregate { total, rows: self.name_all(rows, budget)? };
        Ok(RowBatch { aggregate, next: (!is_last).then_some(progress) })
    }

    /// Passes the rows of the first barrier through the rest of the pipeline. Returns the rows that
    /// leave it, and true if no more will follow.
    fn advance(
        &self,
        progress: &mut BatchProgress,
        budget: &mut Budget<'_>,
    ) -> Result<(Vec<Row>, bool), Error> {
        let (_, barrier, rest) = self.halves();
        let (mut rows, mut is_last) = (Vec::new(), true);
        let first = progress.draining().unwrap_or(0);
        for (at, processor) in [barrier].into_iter().chain(rest).enumerate().skip(first) {
            let state = &mut progress.states[at];
            let is_later_barrier = at > 0 && self.is_later_barrier(at - 1);
            if is_later_barrier && at > first {
                state.collect(processor, mem::take(&mut rows), budget)?;
                if !is_last {
                    break;
                }
            }
            if is_later_barrier && processor.window().is_some() {
                (rows, is_last) = state.sorter.take_rows(budget)?;
            } else if at == 0 || is_later_barrier {
                let collector = state.take_collector();
                is_last = collector.range.until.is_none();
                rows = collector.into_rows(processor, budget)?;
            } else if processor.takes_rows_alone() {
                rows = process(processor, rows, budget)?;
            }
            if let Some(window) = processor.window() {
                is_last |= state.cut(window, &mut rows);
            }
            if is_later_barrier && !is_last {
                // Each further barrier that repeats its input would multiply the time.
                if !state.sorter.is_draining && *progress.repeating.get_or_insert(at) != at {
                    return Err(Budget::OUT_OF_MEMORY);
                }
                progress.states[..at].fill_with(ProcessorState::default);
            }
        }
        Ok((rows, is_last))
    }

    /// True if this one of the processors after the first barrier needs all rows.
    fn is_later_barrier(&self, at: usize) -> bool {
        let (_, barrier, rest) = self.halves();
        let Some(window) = rest[at].window() else { return !rest[at].takes_rows_alone() };
        // Clients sort the nearest neighbours by their distance, which is their order already.
        let is_sorted = at == 0 && barrier.window().is_some_and(|it| it.keys == window.keys);
        !window.keys.is_empty() && !is_sorted
    }

    fn first_shape(&self, budget: &Budget<'_>) -> BatchShape<'_> {
        let (_, barrier, rest) = self.halves();
        let is_collected = (0..rest.len()).any(|at| self.is_later_barrier(at));
        batch_shape(barrier, if is_collected { COLLECTED_BATCH_PARTS } else { BATCH_PARTS }, budget)
    }
}

fn batch_shape<'a>(barrier: &'a Processor, parts: usize, budget: &Budget<'_>) -> BatchShape<'a> {
    let len_max = barrier.window().map_or(usize::MAX, Window::end).min(budget.batch_len_max());
    BatchShape { barrier, bytes_max: budget.bytes_max() / parts, len_max }
}
