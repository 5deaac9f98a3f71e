//! FT.EXPLAIN and FT.EXPLAINCLI. They accept every option of FT.SEARCH.

use std::sync::Arc;

use nodesync_search::words::Words;
use nodesync_search::{Budget, Definition, Error};

use super::ft_search::FtSearch;
use super::replies::name;
use super::request::*;
use super::selection::Selection;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.explain", -3, FtExplain::<false>::HANDLER, "Returns the tree of a query as text.")
        .syntax("name query [DIALECT dialect]"),
    read_row("ft.explaincli", -3, FtExplain::<true>::HANDLER,
        "Returns the tree of a query, line by line.")
        .syntax("name query [DIALECT dialect]"),
];

struct FtExplain<const SPLITS_LINES: bool> {
    selection: Selection,
    definition: Arc<Definition>,
}

impl<const SPLITS_LINES: bool> IndexQuery for FtExplain<SPLITS_LINES> {
    /// The text follows from the definition alone.
    type Partial = [u8; 0];

    const PARTIAL_TAG: u8 = 4;
    const NEEDS_DOCUMENTS: bool = false;

    fn parse(words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let selection = FtSearch::parse(words, target)?.selection;
        Ok(FtExplain { selection, definition: Arc::clone(target.definition) })
    }

    fn run(&self, _: &IndexShard<'_>, _: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        Ok([])
    }

    fn merge(
        &self,
        _: Vec<Self::Partial>,
        _: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let language = self.selection.language(&self.definition);
        let text = self.selection.query.explain(&self.definition, language, budget)?;
        Ok(SearchResponse::Reply(if SPLITS_LINES {
            Reply::Array(text.split('\n').map(|line| name(line.as_bytes())).collect())
        } else {
            Reply::text(text)
        }))
    }
}
