//! The query for the [`Cutoffs`] of all groups, before a change of the catalog that needs them:
//! `FT.CUTOFFS index [IFTEMPORARY]`.

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::Version;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Cutoffs, Definition, Error};

use super::request::*;
use crate::table::Reply;

const IF_TEMPORARY: &str = "IFTEMPORARY";

/// The row of the query. No client can name it.
pub const CUTOFFS_ROW: &SearchRow =
    &read_row("ft.cutoffs", -2, ReadCutoffs::HANDLER, "Returns the latest version of each group.");

/// The words of the query before a change of this index.
pub fn cutoffs_words(index: &[u8], is_drop: bool) -> Vec<Bytes> {
    let mut words = vec![CUTOFFS_ROW.name.into(), Bytes::copy_from_slice(index)];
    words.extend(is_drop.then(|| Bytes::from(IF_TEMPORARY)));
    words
}

/// True if the query need not ask the groups, given the encoded definition of its index. The drop
/// of a lasting index deletes no document, and must work while a group is down.
pub fn needs_no_cutoffs(words: &[Bytes], definition: Option<&Bytes>) -> bool {
    let definition = definition.and_then(|encoded| Definition::from_bytes(encoded).ok());
    words.get(2).is_some_and(|word| word == IF_TEMPORARY)
        && definition.is_none_or(|definition| definition.idle_time.is_none())
}

/// The cutoffs in the reply to the query, if it has any.
pub fn cutoffs_in(reply: &Reply) -> Option<Box<Cutoffs>> {
    let Reply::Bulk(encoded) = reply else { return None };
    ByteForm::from_bytes(encoded).ok()
}

struct ReadCutoffs;

impl IndexQuery for ReadCutoffs {
    type Partial = (u64, Version);

    const PARTIAL_TAG: u8 = 32;
    const NEEDS_DOCUMENTS: bool = false;

    fn parse(_: Words<'_>, _: SearchTarget<'_>) -> Result<Self, Error> {
        Ok(ReadCutoffs)
    }

    fn run(&self, shard: &IndexShard<'_>, _: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        Ok((shard.scope.log, shard.latest))
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        _: &SearchCaller<'_>,
        _: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        Ok(SearchResponse::Reply(Reply::bulk(&Cutoffs(partials).to_bytes()[..])))
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown index name")
    }
}
