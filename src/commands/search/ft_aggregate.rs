//! FT.AGGREGATE. Its clauses form a pipeline, which `search/aggregate` plans and runs.

use bytes::Bytes;

use super::replies::{count, counted, envelope, result, row};
use super::request::*;
use super::selection::{Selection, SelectionWords};
use crate::commands::table::Reply;
use crate::search::aggregate::{Aggregate, Aggregation, Clauses, CursorRead, PartialAggregate};
use crate::search::words::Words;
use crate::search::{Budget, Error};

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.aggregate", -3, FtAggregate::HANDLER,
        "Groups, computes and sorts the results of a query.")
        .syntax("name query [LOAD count field...] [GROUPBY count field...] \
                 [APPLY expression AS name] [FILTER expression] [SORTBY count field...] \
                 [LIMIT offset count] [WITHCURSOR] [PARAMS count name value...] [DIALECT dialect]"),
];

/// A parsed FT.AGGREGATE.
pub struct FtAggregate {
    pub selection: Selection,
    pub aggregation: Aggregation,
    /// The name of the index, not an alias.
    pub index: Bytes,
}

impl IndexQuery for FtAggregate {
    type Partial = PartialAggregate;

    const PARTIAL_TAG: u8 = 1;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let definition = target.definition;
        let (mut selection, mut clauses) = (SelectionWords::new(&mut words)?, Clauses::default());
        while !words.rest().is_empty() {
            if !clauses.accept(&mut words)? {
                selection.read_option(&mut words, definition)?;
            }
        }
        let mut selection = selection.finish(definition)?;
        let aggregation =
            Aggregation::new(&clauses, definition, &selection.query, selection.dialect)?;
        selection.set_scored(aggregation.needs_scores());
        Ok(FtAggregate { selection, aggregation, index: definition.name.clone() })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        self.aggregation.run(&self.selection.find(shard, budget)?, budget)
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let rows = self.aggregation.merge(partials, budget)?;
        let Some(options) = self.aggregation.cursor() else {
            return Ok(SearchResponse::Reply(reply(rows, caller.is_resp3)));
        };
        let (owner, now_ms) = ((caller.cursor_owner)(&self.index), (caller.now_ms)());
        let page = (caller.cursors)().open(rows, options, owner, now_ms)?;
        Ok(SearchResponse::Reply(cursor_reply(page, caller.is_resp3)))
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.selection.timeout_ms
    }
}

/// The reply with one page of a cursor, and the id for the next page.
pub fn cursor_reply(page: CursorRead, is_resp3: bool) -> Reply {
    Reply::Array(vec![reply(page.aggregate, is_resp3), count(page.id)])
}

fn reply(Aggregate { total, rows }: Aggregate, is_resp3: bool) -> Reply {
    let rows = rows.into_iter().map(row);
    if is_resp3 {
        envelope(total, rows.map(|row| result(vec![("extra_attributes", row)])))
    } else {
        counted(total, rows)
    }
}
