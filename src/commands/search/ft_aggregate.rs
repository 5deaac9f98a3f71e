//! FT.AGGREGATE. Its clauses form a pipeline, which `search/aggregate` plans and runs.

use bytes::Bytes;
use nodesync_search::aggregate::{
    Aggregate, Aggregation, Clauses, CursorOwner, CursorRead, PartialAggregate,
};
use nodesync_search::index::Normalization;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Error};

use super::replies::{count, page, row};
use super::request::*;
use super::selection::{Selection, SelectionWords};
use crate::table::Reply;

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
        clauses.normalizes_scores = selection.options.normalization == Normalization::ByHighest;
        let aggregation =
            Aggregation::new(&clauses, definition, &selection.query, selection.dialect)?;
        selection.set_scored(aggregation.needs_scores());
        selection.options.keeps_terms = aggregation.needs_terms();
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
            return reply(rows, caller.is_resp3).map(SearchResponse::Reply);
        };
        if rows.rows.len() > budget.batch_len_max() {
            return Err(Budget::OUT_OF_MEMORY);
        }
        let (owner, now_ms) = ((caller.cursor_owner)(&self.index), (caller.now_ms)());
        let page = (caller.cursors)().open(rows, options, owner.clone(), now_ms)?;
        cursor_reply(page, &owner, caller)
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.selection.timeout_ms
    }

    fn has_cursor(&self) -> bool {
        self.aggregation.cursor().is_some()
    }
}

/// The reply with one page of a cursor, and the id for the next page.
pub fn cursor_reply(
    page: CursorRead,
    owner: &CursorOwner,
    caller: &SearchCaller<'_>,
) -> Result<SearchResponse, Error> {
    let rows = reply(page.aggregate, caller.is_resp3);
    if rows.is_err() {
        // The page has left the cursor, so a further read would skip its rows.
        let now_ms = (caller.now_ms)();
        _ = (caller.cursors)().delete(page.id, owner, now_ms);
    }
    Ok(SearchResponse::Reply(Reply::Array(vec![rows?, count(page.id)])))
}

fn reply(Aggregate { total, rows }: Aggregate, is_resp3: bool) -> Result<Reply, Error> {
    let mut rows = rows.into_iter().map(|it| row(it).map(|row| vec![("extra_attributes", row)]));
    page(total, &mut rows, is_resp3)
}
