//! Runs a pipeline in two halves: over the documents of one group, and over all partial results.

use std::collections::BTreeSet;

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use super::grouping::{Buckets, Grouper};
use super::load::Origin;
use super::plan::{BoundExpression, Plan, Processor};
use super::result::{Aggregate, NamedRow, named_row_size};
use super::rows::{Column, Leaders, Row, Values, Window, cell_size, foreign_partial, normalize};
use crate::expression::Datum;
use crate::index::{Match, Matches, Order};
use crate::{Budget, Error};

/// One group's share of an aggregation.
#[derive(Clone, Debug, Default)]
pub struct PartialAggregate {
    /// The number of rows that have reached the barrier.
    pub(super) count: u64,
    /// Before a window: the rows that may be in it.
    rows: Vec<Row>,
    /// Before GROUPBY: the states of its reducers.
    buckets: Buckets,
    /// The least key for which an expression has failed, and the error. So the reply names the same
    /// error in whichever order the documents are visited.
    pub(super) failure: Option<(Bytes, String)>,
}

byte_form!(struct PartialAggregate { count, rows, buckets, failure });

/// The barrier of a pipeline that only applies and filters.
static ALL_ROWS: Processor = Processor::Window(Window::ALL);

/// Takes a row that has reached the barrier, and its match.
type RowVisitor<'f, 'm> = dyn FnMut(&Values, Match<'m>, &mut Budget<'_>) -> Result<(), Error> + 'f;

impl Plan {
    /// The processors that take each row alone; the barrier, which is the first that needs all
    /// rows; and the processors after it.
    pub fn halves(&self) -> (&[Processor], &Processor, &[Processor]) {
        let count = self.processors.iter().take_while(|it| it.takes_rows_alone()).count();
        let (local, rest) = self.processors.split_at(count);
        let (barrier, rest) = rest.split_first().unwrap_or((&ALL_ROWS, &[]));
        (local, barrier, rest)
    }

    /// True if the rows leave the barrier in the order of their documents' keys.
    pub fn is_in_key_order(&self) -> bool {
        self.halves().1.window().is_some_and(|window| window.keys.is_empty())
    }

    /// The columns that are needed up to the barrier, and those that only the rows after it need.
    pub fn early_and_late_columns(&self) -> (Vec<Column>, Vec<Column>) {
        let (local, barrier, _) = self.halves();
        let touched: BTreeSet<Column> =
            local.iter().chain([barrier]).flat_map(Processor::columns).collect();
        (0..self.origins.len()).partition(|column| touched.contains(column))
    }

    /// The first half: up to the barrier.
    pub fn run(
        &self,
        matches: &Matches<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialAggregate, Error> {
        let (local, barrier, _) = self.halves();
        let window = barrier.window().unwrap_or(const { &Window::ALL });
        if let Processor::Group(grouping) = barrier {
            let mut grouper = Grouper::new(grouping);
            let partial =
                self.scan(&mut matches.iter(), budget, &mut |values, found, budget| {
                    grouper.add(values, &|| found.key(), budget)
                })?;
            let buckets = grouper.into_buckets();
            budget.lap_in_loop(1 + local.len(), &|| barrier.kind(), buckets.count as usize);
            return Ok(PartialAggregate { buckets, ..partial });
        }
        let mut leaders = Leaders::new(window);
        let offer: &mut RowVisitor<'_, '_> =
            &mut |values, found, budget| leaders.offer(values, &|| found.key(), found, budget);
        let is_by_key = window.keys.is_empty() && window.end() < matches.count();
        let mut partial = if local.is_empty() && (is_by_key || window.end() == 0) {
            // The index finds the least keys without a look at each match.
            let first = matches.first(window.end(), &Order::Key, budget)?;
            budget.lap("Sorter", first.len());
            let partial = self.scan(&mut first.into_iter(), budget, offer)?;
            PartialAggregate { count: matches.count() as u64, ..partial }
        } else {
            self.scan(&mut matches.iter(), budget, offer)?
        };
        let ((_, late), first) = (self.early_and_late_columns(), leaders.finish(budget));
        budget.lap_in_loop(1 + local.len(), &|| barrier.kind(), first.len());
        partial.rows = budget.list(first.len())?;
        for (mut row, found) in first {
            self.load(&found, &late, &mut row.values, budget)?;
            partial.rows.push(row);
        }
        budget.lap("Loader", partial.rows.len());
        Ok(partial)
    }

    /// Takes each match to the barrier. The result has only their count, and the failure.
    pub fn scan<'m>(
        &self,
        matches: &mut dyn Iterator<Item = Match<'m>>,
        budget: &mut Budget<'_>,
        visit: &mut RowVisitor<'_, 'm>,
    ) -> Result<PartialAggregate, Error> {
        let ((local, barrier, _), columns) = (self.halves(), self.early_and_late_columns().0);
        let (mut partial, mut values) =
            (PartialAggregate::default(), vec![None; self.origins.len()]);
        budget.hold(size_of_val(&values[..]))?;
        for found in matches {
            let key = || found.record.key();
            self.load(&found, &columns, &mut values, budget)?;
            budget.lap_in_loop(0, &|| "Loader", 1);
            match pass(local, &mut values, budget)? {
                Verdict::Kept => partial.count += 1,
                Verdict::Dropped => continue,
                Verdict::Failed(error) => {
                    if partial.failure.as_ref().is_none_or(|(least, _)| key() < least) {
                        partial.failure = Some((Bytes::copy_from_slice(key()), error.to_string()));
                    }
                    continue;
                }
            }
            visit(&values, found, budget)?;
            budget.lap_in_loop(1 + local.len(), &|| barrier.kind(), 0);
        }
        budget.release(values.iter().map(cell_size).sum());
        Ok(partial)
    }

    pub fn load(
        &self,
        found: &Match<'_>,
        columns: &[Column],
        values: &mut Values,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        for &column in columns {
            if let Some(origin) = &self.origins[column] {
                let value = origin.load(found, budget)?;
                set(&mut values[column], value, budget)?;
            }
        }
        budget.spend(2)
    }

    /// The second half: from the barrier on.
    pub fn merge(
        &self,
        partials: Vec<PartialAggregate>,
        budget: &mut Budget<'_>,
    ) -> Result<Aggregate, Error> {
        let mut total = self.checked_count(&partials)?;
        let (_, barrier, rest) = self.halves();
        let mut rows = self.gather(barrier, partials, budget)?;
        if !matches!(barrier, Processor::Window(_)) {
            total = rows.len() as u64;
        }
        for (column, origin) in self.origins.iter().enumerate() {
            if self.normalizes_scores && matches!(origin, Some(Origin::Score)) {
                normalize(&mut rows, column);
            }
        }
        budget.lap("Merger", rows.len());
        self.finish(rest, total, rows, budget)
    }

    /// Passes the rows of all groups through the last processors.
    pub fn finish(
        &self,
        processors: &[Processor],
        mut total: u64,
        mut rows: Vec<Row>,
        budget: &mut Budget<'_>,
    ) -> Result<Aggregate, Error> {
        for processor in processors {
            rows = process(processor, rows, budget)?;
            budget.lap(processor.kind(), rows.len());
            // The total tells a client how many rows there are to page through.
            if !matches!(processor, Processor::Apply(..) | Processor::Window(_)) {
                total = rows.len() as u64;
            }
        }
        Ok(Aggregate { total, rows: self.name_all(rows, budget)? })
    }

    /// The number of rows that have reached the barrier in all groups.
    ///
    /// # Errors
    /// An expression has failed in a group, or its rows are not of this pipeline.
    pub fn checked_count(&self, partials: &[PartialAggregate]) -> Result<u64, Error> {
        if let Some((_, error)) = partials.iter().filter_map(|it| it.failure.as_ref()).min() {
            return Err(Error::new(error.clone()));
        }
        let mut rows = partials.iter().flat_map(|partial| &partial.rows);
        if rows.any(|row| row.values.len() != self.origins.len()) {
            return Err(foreign_partial());
        }
        Ok(partials.iter().map(|partial| partial.count).fold(0, u64::saturating_add))
    }

    /// The rows after the last processor, with their names.
    pub fn name_all(
        &self,
        rows: Vec<Row>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<NamedRow>, Error> {
        let named = self.names.iter().flatten().map(|name| &name[..]).collect();
        let mut all = budget.list(rows.len())?;
        for row in rows {
            all.push(self.name(row, &named, budget)?);
        }
        Ok(all)
    }

    /// The rows after the barrier.
    fn gather(
        &self,
        barrier: &Processor,
        partials: Vec<PartialAggregate>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Row>, Error> {
        if let Processor::Group(grouping) = barrier {
            let mut grouper = Grouper::new(grouping);
            for partial in partials {
                grouper.merge(partial.buckets, budget)?;
            }
            return grouper.into_rows(budget);
        }
        let mut rows = budget.concat(partials.into_iter().map(|it| it.rows).collect())?;
        budget.hold(rows.iter().map(Row::size).sum())?;
        if let Some(window) = barrier.window() {
            window.sort(&mut rows, budget)?;
            window.cut(&mut rows);
        }
        Ok(rows)
    }

    /// A row with its names. The fields of `LOAD *` come last, unless a column has their name.
    fn name(
        &self,
        mut row: Row,
        named: &BTreeSet<&[u8]>,
        budget: &mut Budget<'_>,
    ) -> Result<NamedRow, Error> {
        budget.release(row.size());
        let all_fields = self.all_fields.and_then(|column| row.values[column].take());
        let mut pairs: NamedRow = (self.names.iter().zip(row.values))
            .filter_map(|(name, value)| value.and_then(|value| Some((name.clone()?, value))))
            .collect();
        if let Some(Datum::List(items)) = all_fields {
            budget.allocate(&mut pairs, items.len() / 2)?;
            for pair in items.chunks(2) {
                if let [Datum::String(name), value] = pair
                    && !named.contains(&name[..])
                {
                    pairs.push((name.clone(), value.clone()));
                }
            }
        }
        Budget::shrink(&mut pairs);
        budget.spend(5 * (self.names.len() + pairs.len()) as u64)?;
        budget.hold(named_row_size(&pairs))?;
        Ok(pairs)
    }
}

/// What APPLY and FILTER have made of a row.
enum Verdict {
    Kept,
    Dropped,
    Failed(Error),
}

/// Passes a row through processors that take each row alone. Only the budget's errors are `Err`.
fn pass(
    processors: &[Processor],
    values: &mut Values,
    budget: &mut Budget<'_>,
) -> Result<Verdict, Error> {
    for (position, processor) in (1..).zip(processors) {
        let verdict = pass_one(processor, values, budget)?;
        let is_kept = matches!(verdict, Verdict::Kept);
        budget.lap_in_loop(position, &|| processor.kind(), usize::from(is_kept));
        if !is_kept {
            return Ok(verdict);
        }
    }
    Ok(Verdict::Kept)
}

// It runs for each row and clause, and has a second caller.
#[inline(always)]
fn pass_one(
    processor: &Processor,
    values: &mut Values,
    budget: &mut Budget<'_>,
) -> Result<Verdict, Error> {
    let (Processor::Apply(bound, _) | Processor::Filter(bound)) = processor else {
        return Ok(Verdict::Kept);
    };
    let BoundExpression { expression, inputs } = bound;
    let value = match expression.evaluate(&|input| values[inputs[input]].clone(), budget) {
        Ok(value) => value,
        Err(error) if error.0 == Budget::TIMED_OUT || budget.refusal().is_some() => {
            return Err(error);
        }
        Err(error) => return Ok(Verdict::Failed(error)),
    };
    match processor {
        Processor::Apply(_, column) => set(&mut values[*column], value, budget)?,
        _ if value.is_some_and(|value| value.is_true()) => {}
        _ => return Ok(Verdict::Dropped),
    }
    Ok(Verdict::Kept)
}

/// One processor after the barrier. Here the rows have their order already.
pub fn process(
    processor: &Processor,
    mut rows: Vec<Row>,
    budget: &mut Budget<'_>,
) -> Result<Vec<Row>, Error> {
    match processor {
        Processor::Apply(..) | Processor::Filter(_) => {
            let mut kept = Vec::new();
            for mut row in rows {
                match pass_one(processor, &mut row.values, budget)? {
                    Verdict::Kept => budget.push(&mut kept, row)?,
                    Verdict::Dropped => budget.release(row.size()),
                    Verdict::Failed(error) => return Err(error),
                }
            }
            Ok(kept)
        }
        Processor::Group(grouping) => {
            let mut grouper = Grouper::new(grouping);
            for (position, row) in (0_u64..).zip(rows) {
                let rank = position.to_be_bytes();
                grouper.add(&row.values, &|| &rank, budget)?;
                budget.release(row.size());
            }
            grouper.into_rows(budget)
        }
        Processor::Window(window) | Processor::Nearest(window) => {
            if !window.keys.is_empty() {
                window.sort(&mut rows, budget)?;
            }
            window.cut(&mut rows);
            Ok(rows)
        }
    }
}

fn set(
    cell: &mut Option<Datum>,
    value: Option<Datum>,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    budget.release(cell_size(cell));
    *cell = value;
    let size = cell_size(cell);
    budget.spend(size as u64 / 16)?;
    budget.hold(size)
}
