//! FT.HYBRID: fuses a ranking by text and a ranking by distance, and passes it through a pipeline.
//!
//! Each group sends the rows of its best documents in both rankings. Only the asked node counts
//! ranks and normalizes scores, so neither depends on how the groups split the documents.

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use super::clauses::{Clause, Clauses, CursorOptions};
use super::load::{FusedColumn, Origin};
use super::plan::Plan;
use super::result::Aggregate;
use super::rows::{Column, Row, SortColumn, Window, foreign_partial, normalize};
use crate::expression::Datum;
use crate::index::{Matches, Order};
use crate::schema::Definition;
use crate::vector::Metric;
use crate::{Budget, Error};

/// The rows of a reply without LIMIT, as in Redis.
const ROWS_DEFAULT: usize = 10;

const TEXT: Column = FusedColumn::Text as Column;
const DISTANCE: Column = FusedColumn::Distance as Column;
const SIMILARITY: Column = FusedColumn::Similarity as Column;
const COMBINED: Column = FusedColumn::Combined as Column;

/// The method of COMBINE. A document's score is a sum over the rankings that have it.
#[derive(Clone, Copy, Debug)]
pub enum FusionMethod {
    /// Reciprocal rank fusion: 1 ÷ (this constant + its rank).
    Rrf(f64),
    /// The weight of the text's score, and that of the vector's similarity.
    Linear(f64, f64),
}

/// The arguments of FT.HYBRID that decide the fused scores.
#[derive(Clone, Copy, Debug)]
pub struct FusionOptions {
    /// COMBINE.
    pub method: FusionMethod,
    /// The number of documents in the ranking by text.
    pub text_count: usize,
    /// The number of documents in the ranking by distance.
    pub vector_count: usize,
    /// The metric of the distances.
    pub metric: Metric,
    /// True for BM25STD.NORM.
    pub normalizes_text: bool,
}

/// One group's best documents in each ranking.
#[derive(Debug, Default)]
pub struct PartialFusion {
    text: Vec<Row>,
    vector: Vec<Row>,
}

byte_form!(struct PartialFusion { text, vector });

/// The fusion and the pipeline of one FT.HYBRID.
#[derive(Debug)]
pub struct Fusion {
    plan: Plan,
    options: FusionOptions,
    cursor: Option<CursorOptions>,
}

impl Fusion {
    /// The name under which the query of VSIM must yield its distances.
    pub const DISTANCE_NAME: Bytes = Bytes::from_static(b"distance");

    /// `aliases` are the names of YIELD_SCORE_AS: after SEARCH, VSIM and COMBINE.
    ///
    /// # Errors
    /// An alias is taken, or a clause is wrong.
    pub fn new(
        mut clauses: Clauses<'_>,
        definition: &Definition,
        dialect: u8,
        aliases: [Option<&[u8]>; 3],
        options: FusionOptions,
    ) -> Result<Fusion, Error> {
        let list = &mut clauses.list;
        if list.iter().any(|it| matches!(it, Clause::Limit { offset: 1.., count: 0 })) {
            return Err(Error::new("The offset of LIMIT must be 0 if its count is 0"));
        }
        if !list.iter().any(|it| matches!(it, Clause::Limit { .. } | Clause::SortBy(_, Some(_)))) {
            let count = if clauses.cursor.is_some() { usize::MAX } else { ROWS_DEFAULT };
            list.push(Clause::Limit { offset: 0, count });
        }
        let plan = Plan::of_fusion(&clauses, definition, dialect, aliases)?;
        Ok(Fusion { plan, options, cursor: clauses.cursor })
    }

    /// The arguments of WITHCURSOR.
    pub fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    /// True if the matches of SEARCH must keep their terms.
    pub fn needs_terms(&self) -> bool {
        self.plan.needs_terms()
    }

    /// Adds the best matches of SEARCH, or else of VSIM, to a group's share.
    ///
    /// # Errors
    /// The budget ends.
    pub fn run(
        &self,
        matches: &Matches<'_>,
        is_text: bool,
        partial: &mut PartialFusion,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let name = Fusion::DISTANCE_NAME;
        let (column, order, rows) = if is_text {
            (TEXT, Order::Score, &mut partial.text)
        } else {
            let order = Order::Distance { name: name.clone(), is_descending: false };
            (DISTANCE, order, &mut partial.vector)
        };
        let first = matches.first(self.ranking(column).count, &order, budget)?;
        budget.lap("Sorter", first.len());
        let columns: Vec<Column> = (0..self.plan.origins.len()).collect();
        for found in first {
            // This rank breaks ties as `Options::shorter_keys_first` does.
            let rank = [&(found.key().len() as u32).to_be_bytes()[..], found.key()].concat();
            let mut row = Row { rank: rank.into(), values: vec![None; columns.len()] };
            budget.hold(row.size())?;
            self.plan.load(&found, &columns, &mut row.values, budget)?;
            let value = if is_text { Some(found.score) } else { found.distance(&name) };
            row.values[column] = value.map(Datum::Number);
            budget.push(rows, row)?;
        }
        budget.lap("Loader", rows.len());
        Ok(())
    }

    /// The result of the shares of all groups, in any order.
    ///
    /// # Errors
    /// An expression fails, a share is not of this query, or the budget ends.
    pub fn merge(
        &self,
        partials: Vec<PartialFusion>,
        budget: &mut Budget<'_>,
    ) -> Result<Aggregate, Error> {
        let rows = self.fuse(partials, budget)?;
        self.finish(rows, COMBINED, budget)
    }

    /// The results for two cursors: the fused rows of SEARCH and of VSIM, each in its own order.
    ///
    /// # Errors
    /// Those of [`Fusion::merge`].
    pub fn merge_apart(
        &self,
        partials: Vec<PartialFusion>,
        budget: &mut Budget<'_>,
    ) -> Result<[Aggregate; 2], Error> {
        let rows = self.fuse(partials, budget)?;
        budget.hold(rows.iter().map(Row::size).sum())?;
        let copy = budget.collect(rows.iter().cloned())?;
        Ok([self.finish(copy, TEXT, budget)?, self.finish(rows, DISTANCE, budget)?])
    }

    /// The order and the length of the ranking by a column.
    fn ranking(&self, column: Column) -> Window {
        let count = match column {
            TEXT => self.options.text_count,
            DISTANCE => self.options.vector_count,
            _ => usize::MAX,
        };
        let keys = vec![SortColumn { column, is_descending: column != DISTANCE }];
        Window { keys, offset: 0, count }
    }

    /// One row for each document of either ranking, with all its scores.
    fn fuse(
        &self,
        partials: Vec<PartialFusion>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Row>, Error> {
        let (texts, vectors) = partials.into_iter().map(|it| (it.text, it.vector)).unzip();
        let both = vec![self.rank(texts, TEXT, budget)?, self.rank(vectors, DISTANCE, budget)?];
        let mut rows = budget.concat(both)?;
        // Of a document's two rows that of SEARCH stays, because it has the matched terms.
        let is_vector = |row: &Row| row.values[TEXT].is_none();
        budget.sort(&mut rows, &|a, b| (&a.rank, is_vector(a)).cmp(&(&b.rank, is_vector(b))))?;
        rows.dedup_by(|vector, text| {
            let is_same = vector.rank == text.rank;
            if is_same {
                text.values[COMBINED] = score(text.number(COMBINED) + vector.number(COMBINED));
                text.values[DISTANCE] = vector.values[DISTANCE].take();
                text.values[SIMILARITY] = vector.values[SIMILARITY].take();
            }
            is_same
        });
        budget.hold(rows.iter().map(Row::size).sum())?;
        Ok(rows)
    }

    /// One ranking over all groups. Each row gets this ranking's part of its combined score.
    fn rank(
        &self,
        shares: Vec<Vec<Row>>,
        column: Column,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Row>, Error> {
        let (mut rows, ranking) = (budget.concat(shares)?, self.ranking(column));
        if rows.iter().any(|row| row.values.len() != self.plan.origins.len()) {
            return Err(foreign_partial());
        }
        ranking.sort(&mut rows, budget)?;
        ranking.cut(&mut rows);
        if column == TEXT && self.options.normalizes_text {
            normalize(&mut rows, TEXT);
        }
        for (rank, row) in (1_u32..).zip(&mut rows) {
            if column == DISTANCE {
                row.values[SIMILARITY] = score(match self.options.metric {
                    Metric::L2 => 1.0 / (1.0 + row.number(DISTANCE)),
                    Metric::InnerProduct | Metric::Cosine => 1.0 - row.number(DISTANCE) / 2.0,
                });
            }
            row.values[COMBINED] = score(match self.options.method {
                FusionMethod::Rrf(constant) => 1.0 / (constant + f64::from(rank)),
                FusionMethod::Linear(alpha, _) if column == TEXT => alpha * row.number(TEXT),
                FusionMethod::Linear(_, beta) => beta * row.number(SIMILARITY),
            });
        }
        Ok(rows)
    }

    /// Passes the rows that have a value in a column through the pipeline, in that column's order.
    fn finish(
        &self,
        mut rows: Vec<Row>,
        column: Column,
        budget: &mut Budget<'_>,
    ) -> Result<Aggregate, Error> {
        rows.retain(|row| row.values[column].is_some());
        self.ranking(column).sort(&mut rows, budget)?;
        for (position, row) in (0_u32..).zip(&mut rows) {
            budget.spend(5 + row.values.len() as u64 / 4)?;
            // This order breaks the ties of SORTBY.
            row.rank = Bytes::copy_from_slice(&position.to_be_bytes());
            for (at, origin) in self.plan.origins.iter().enumerate() {
                if let Some(Origin::Fused(source)) = origin {
                    row.values[at] = row.values[*source as Column].clone();
                }
            }
        }
        budget.lap("Hybrid Merger", rows.len());
        self.plan.finish(&self.plan.processors, rows.len() as u64, rows, budget)
    }
}

/// A distance can be infinite, and infinity times 0 is NaN, which would rank first.
fn score(number: f64) -> Option<Datum> {
    Some(Datum::Number(if number.is_nan() { 0.0 } else { number + 0.0 }))
}
