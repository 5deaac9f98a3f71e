//! The rows that pass through a pipeline, and the choice of the first rows in an order.

use std::cmp::Ordering;

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use crate::expression::Datum;
use crate::{Budget, Error};

/// The position of a property in a row.
pub type Column = usize;

/// The properties of a row; `None` for one without a value.
pub type Values = [Option<Datum>];

/// Gives a row's rank. Most rows never need theirs, and a key is far away in memory.
pub type Rank<'f, 'r> = &'f dyn Fn() -> &'r [u8];

/// A document or a group.
#[derive(Clone, Debug)]
pub struct Row {
    /// Breaks ties: the key of a document, or the position of a group among all groups.
    pub rank: Bytes,
    pub values: Vec<Option<Datum>>,
}

byte_form!(struct Row { rank, values });

impl Row {
    /// The number in a column, or 0.
    pub fn number(&self, column: Column) -> f64 {
        self.values[column].as_ref().and_then(Datum::number).unwrap_or(0.0)
    }

    /// Its bytes in memory.
    pub fn size(&self) -> usize {
        size_of::<Row>() + self.rank.len() + self.values.iter().map(cell_size).sum::<usize>()
    }
}

/// BM25STD.NORM: divides the scores in a column by the highest of them.
pub fn normalize(rows: &mut [Row], column: Column) {
    let highest = rows.iter().map(|row| row.number(column)).fold(0.0, f64::max);
    if highest > 0.0 {
        for row in rows {
            row.values[column] = Some(Datum::Number(row.number(column) / highest));
        }
    }
}

/// The bytes of one property of a row.
pub fn cell_size(value: &Option<Datum>) -> usize {
    value.as_ref().map_or(size_of::<Option<Datum>>(), Datum::size)
}

/// The error for a partial result that does not fit the pipeline.
pub fn foreign_partial() -> Error {
    Error::new("A group answered another aggregation: try again")
}

/// The order of two values in a sort. Missing values and nulls are last in both directions.
pub fn compare_values(a: Option<&Datum>, b: Option<&Datum>, is_descending: bool) -> Ordering {
    let is_present = |value: &&Datum| !matches!(value, Datum::Null);
    match (a.filter(is_present), b.filter(is_present)) {
        (Some(a), Some(b)) if is_descending => b.cmp(a),
        (Some(a), Some(b)) => a.cmp(b),
        (a, b) => b.is_some().cmp(&a.is_some()),
    }
}

/// One property of SORTBY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortColumn {
    pub column: Column,
    pub is_descending: bool,
}

/// SORTBY and LIMIT: some consecutive rows in an order.
#[derive(Clone, Debug)]
pub struct Window {
    pub keys: Vec<SortColumn>,
    pub offset: usize,
    pub count: usize,
}

impl Window {
    /// All rows.
    pub const ALL: Window = Window { keys: Vec::new(), offset: 0, count: usize::MAX };

    /// The number of first rows that hold the window.
    pub fn end(&self) -> usize {
        if self.count == 0 { 0 } else { self.offset.saturating_add(self.count) }
    }

    fn compare(&self, values: &Values, rank: Rank<'_, '_>, other: &Row) -> Ordering {
        let mut orders = self.keys.iter().map(|&SortColumn { column, is_descending }| {
            compare_values(values[column].as_ref(), other.values[column].as_ref(), is_descending)
        });
        orders.find(|order| order.is_ne()).unwrap_or_else(|| rank().cmp(&other.rank))
    }

    /// The order of two rows: by its keys, and then by rank.
    pub fn order(&self, a: &Row, b: &Row) -> Ordering {
        self.compare(&a.values, &|| &a.rank, b)
    }

    /// Sorts rows by its keys, and then by rank.
    pub fn sort(&self, rows: &mut [Row], budget: &mut Budget<'_>) -> Result<(), Error> {
        budget.spend((rows.len() * self.keys.len()) as u64)?;
        budget.sort(rows, &|a, b| self.order(a, b))
    }

    /// Drops the rows outside of the window.
    pub fn cut(&self, rows: &mut Vec<Row>) {
        rows.truncate(self.end());
        rows.drain(..self.offset.min(rows.len()));
    }
}

/// The first rows of a window's order among those offered so far, each with its source.
/// It holds at most twice as many as it needs.
pub struct Leaders<'a, T> {
    window: &'a Window,
    rows: Vec<(Row, T)>,
    /// The number of rows that it needs.
    end: usize,
    /// True once the row at `end - 1` is the last one that can still be needed.
    has_threshold: bool,
}

impl<'a, T> Leaders<'a, T> {
    /// Leaders before the first row.
    pub fn new(window: &'a Window) -> Leaders<'a, T> {
        Leaders { window, rows: Vec::new(), end: window.end(), has_threshold: false }
    }

    /// Keeps a copy of a row, unless enough rows precede it.
    pub fn offer(
        &mut self,
        values: &Values,
        rank: Rank<'_, '_>,
        source: T,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let end = self.end;
        let is_late = || self.window.compare(values, rank, &self.rows[end - 1].0).is_gt();
        if end == 0 || (self.has_threshold && is_late()) {
            return Ok(());
        }
        let row = Row { rank: Bytes::copy_from_slice(rank()), values: values.to_vec() };
        let size = row.size();
        budget.spend(size as u64 / 8)?;
        budget.hold(size)?;
        budget.push(&mut self.rows, (row, source))?;
        if self.rows.len() / 2 >= self.end {
            self.trim(budget);
        }
        Ok(())
    }

    /// The rows up to the end of the window, in no order.
    pub fn finish(mut self, budget: &mut Budget<'_>) -> Vec<(Row, T)> {
        if self.rows.len() > self.end {
            self.trim(budget);
        }
        self.rows
    }

    fn trim(&mut self, budget: &mut Budget<'_>) {
        let (window, end) = (self.window, self.end);
        self.rows.select_nth_unstable_by(end - 1, |(a, _), (b, _)| window.order(a, b));
        let dropped: usize = self.rows.drain(end..).map(|(row, _)| row.size()).sum();
        budget.release(dropped);
        self.has_threshold = true;
    }
}
