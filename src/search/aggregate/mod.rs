//! FT.AGGREGATE: a pipeline over the matches of a query.
//!
//! | file | holds |
//! |---|---|
//! | `clauses` | the arguments of the command |
//! | `plan` | clauses to processors, names to columns |
//! | `load` | the properties of a match |
//! | `execution` | the two halves of a pipeline |
//! | `fusion` | the two halves of FT.HYBRID |
//! | `batches` | the halves of one batch of a result that is too large |
//! | `order`, `collector` | the order of batches; the rows or groups of one |
//! | `sorter` | the rows of a SORTBY over all batches |
//! | `partition` | the documents that a batch visits |
//! | `rows` | rows, SORTBY and LIMIT |
//! | `grouping`, `reducer` | GROUPBY; REDUCE |
//! | `moments`, `sum` | the state of SUM, AVG and STDDEV; sums without rounding |
//! | `result`, `cursors` | the rows of a reply; those that a client has not read yet |
//!
//! # Two halves
//! Each group of the cluster passes its matches, one at a time, through APPLY and FILTER up to the
//! *barrier*: the first GROUPBY, SORTBY or LIMIT, or the choice of the nearest neighbours. It keeps
//! only the states of the reducers, or the rows that may be in the window. The asked node merges
//! these partial results, and runs the rest.
//!
//! # One result
//! Matches come in an order that differs between nodes, and the groups split them in any way.
//! Neither shows in the result. Rows are in the order of their keys or of their group's values
//! until SORTBY says otherwise, and that order breaks all ties. Sums are exact, and a random sample
//! follows from hashes of the keys.

mod batches;
mod clauses;
mod collector;
mod cursors;
mod execution;
mod fusion;
mod grouping;
mod load;
mod moments;
mod order;
mod partition;
mod plan;
mod reducer;
mod result;
mod rows;
mod sorter;
mod sum;
#[cfg(test)]
mod tests;

pub use batches::{BatchPosition, BatchProgress, BatchSource, PartialBatch, RowBatch};
pub use clauses::{Clauses, CursorOptions};
pub use cursors::{CURSORS_MAX, CursorOwner, CursorRead, Cursors};
pub use execution::PartialAggregate;
pub use fusion::{Fusion, FusionMethod, FusionOptions, PartialFusion};
pub use partition::Partition;
pub use result::{Aggregate, NamedRow};

use super::index::Matches;
use super::query::Query;
use super::schema::Definition;
use super::{Budget, Error};

/// The pipeline of one FT.AGGREGATE.
#[derive(Clone, Debug)]
pub struct Aggregation {
    plan: plan::Plan,
    needs_scores: bool,
    cursor: Option<CursorOptions>,
}

impl Aggregation {
    /// The pipeline of these clauses over the matches of a query.
    ///
    /// # Errors
    /// A clause names a property that its rows do not have, or a reducer is wrong.
    pub fn new(
        clauses: &Clauses<'_>,
        definition: &Definition,
        query: &Query,
        dialect: u8,
    ) -> Result<Aggregation, Error> {
        Ok(Aggregation {
            plan: plan::Plan::new(clauses, definition, query, dialect)?,
            needs_scores: clauses.adds_scores,
            cursor: clauses.cursor,
        })
    }

    /// True after ADDSCORES: the matches must have scores.
    pub fn needs_scores(&self) -> bool {
        self.needs_scores
    }

    /// True if the matches must keep their terms.
    pub fn needs_terms(&self) -> bool {
        self.plan.needs_terms()
    }

    /// False if each row depends on the highest score of all rows.
    pub fn allows_batches(&self) -> bool {
        !self.plan.normalizes_scores
    }

    /// The arguments of WITHCURSOR.
    pub fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    /// The share of one group's matches.
    ///
    /// # Errors
    /// The budget ends. The error of an expression waits in the partial result for the merge.
    pub fn run(
        &self,
        matches: &Matches<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialAggregate, Error> {
        self.plan.run(matches, budget)
    }

    /// The result of the shares of all groups, in any order.
    ///
    /// # Errors
    /// An expression fails, a share is not of this aggregation, or the budget ends.
    pub fn merge(
        &self,
        partials: Vec<PartialAggregate>,
        budget: &mut Budget<'_>,
    ) -> Result<Aggregate, Error> {
        self.plan.merge(partials, budget)
    }

    /// One group's share of the first batch.
    ///
    /// # Errors
    /// The budget ends.
    pub fn run_first_batch(
        &self,
        source: &BatchSource<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        self.plan.run_first_batch(source, budget)
    }

    /// One group's share of a later batch. `cached` is what the cursor's previous batch left there.
    ///
    /// # Errors
    /// The budget ends.
    pub fn run_batch(
        &self,
        source: &BatchSource<'_>,
        position: &BatchPosition,
        cached: &mut Option<Partition>,
        budget: &mut Budget<'_>,
    ) -> Result<PartialBatch, Error> {
        self.plan.run_batch(source, position, cached, budget)
    }

    /// A batch, from the shares of all groups in any order.
    ///
    /// # Errors
    /// An expression fails, a share is not of this aggregation, or the budget ends.
    pub fn merge_batch(
        &self,
        shares: Vec<PartialBatch>,
        progress: &BatchProgress,
        budget: &mut Budget<'_>,
    ) -> Result<RowBatch, Error> {
        self.plan.merge_batch(shares, progress, budget)
    }
}
