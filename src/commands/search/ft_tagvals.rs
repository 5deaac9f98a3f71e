//! FT.TAGVALS.

use bytes::Bytes;
use nodesync_search::schema::FieldId;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Error};

use super::replies::bulk;
use super::request::*;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.tagvals", 3, FtTagVals::HANDLER, "Returns the distinct values of a tag field.")
        .syntax("name field"),
];

struct FtTagVals {
    field: FieldId,
}

impl IndexQuery for FtTagVals {
    type Partial = Vec<Bytes>;

    const PARTIAL_TAG: u8 = 3;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let definition = target.definition;
        let field =
            definition.field_id(words.value("field")?).ok_or(Error::new("No such field"))?;
        definition.fields[field].tag().ok_or(Error::new("Not a tag field"))?;
        Ok(FtTagVals { field })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        shard.index.tag_values(self.field, shard.scope, budget)
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        _: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let tags = sorted_union(partials, budget)?;
        let replies = budget.collect(tags.iter().map(|tag| bulk(tag)))?;
        Ok(SearchResponse::Reply(Reply::Set(replies)))
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown Index name")
    }
}
