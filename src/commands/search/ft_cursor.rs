//! FT.CURSOR. A cursor holds the rest of an aggregation, at the node that has merged it.
//!
//! A result that fits into memory is computed at once, and so at one point of the log. A larger one
//! is computed in batches, as the client reads it.

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::Failure;
use nodesync_search::aggregate::{
    BatchPosition, BatchProgress, BatchSource, CursorOwner, PartialBatch,
};
use nodesync_search::words::Words;
use nodesync_search::{Budget, Catalog, Error};

use super::ft_aggregate::{self, FtAggregate, cursor_reply};
use super::request::*;
use super::selection::Selection;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.cursor", -4, SearchHandler::Local(cursor),
        "Returns the next rows of an aggregation, or drops them.")
        .syntax("(READ|DEL) name cursor [COUNT count]"),
];

/// The query for one batch. Only nodes send it, so the table of commands lacks it.
pub const BATCH_ROW: &SearchRow =
    &read_row("ft.aggregate-in-batches", -4, AggregateBatch::HANDLER, "Returns rows for a cursor.");

fn cursor(
    mut words: Words<'_>,
    catalog: &Catalog,
    caller: &SearchCaller<'_>,
) -> Result<SearchResponse, Error> {
    let deletes = words.accept("DEL");
    if !deletes && !words.accept("READ") {
        return Err(Error::new("Unknown subcommand"));
    }
    let index = words.value("index")?;
    let id = words.unsigned("cursor").map_err(|_| Error::new("Bad cursor ID"))?;
    let count = (!deletes && words.accept("COUNT")).then(|| words.unsigned("COUNT")).transpose()?;
    if !words.rest().is_empty() {
        return Err(Error::new("ERR syntax error"));
    }
    // This group's copy of the catalog may lack the index, and then a name is no alias.
    let index = catalog.get(index).map_or(index, |definition| &definition.name);
    let (owner, now_ms) = ((caller.cursor_owner)(index), (caller.now_ms)());
    if deletes {
        (caller.cursors)().delete(id, &owner, now_ms)?;
        return Ok(SearchResponse::Reply(Reply::OK));
    }
    let count = count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
    read(id, &owner, count, caller)
}

/// The next page of a cursor, or the query for the batch that it needs first.
fn read(
    id: u64,
    owner: &CursorOwner,
    count: Option<usize>,
    caller: &SearchCaller<'_>,
) -> Result<SearchResponse, Error> {
    let (now_ms, mut cursors) = ((caller.now_ms)(), (caller.cursors)());
    if let Some((position, arguments)) = cursors.missing_batch(id, owner, count, now_ms) {
        let words = batch_words(&owner.index, Some((id, position)), &arguments);
        return Ok(SearchResponse::Continue(words));
    }
    let page = cursors.read(id, owner, count, now_ms)?;
    drop(cursors);
    cursor_reply(page, owner, caller)
}

/// The query for the first batch, if this reply refuses the whole result of a cursor for its size.
pub fn retry_in_batches(row: &SearchRow, words: &[Bytes], reply: &Reply) -> Option<Vec<Bytes>> {
    let is_too_large =
        reply.error_code()? == "OOM" || *reply == Reply::of_failure(Failure::TooLongToForward);
    let has_cursor = ft_aggregate::ROWS.contains(row)
        && words.iter().any(|word| word.eq_ignore_ascii_case(b"withcursor"));
    (is_too_large && has_cursor).then(|| batch_words(&words[1], None, &words[2..]))
}

/// The command that deletes the cursor of the query for a later batch.
pub fn delete_cursor_words(batch: &[Bytes]) -> Option<Vec<Bytes>> {
    let (id, _) = decode_query_part::<Option<(u64, BatchPosition)>>(batch.get(2)?).ok()??;
    Some(vec!["FT.CURSOR".into(), "DEL".into(), batch[1].clone(), id.to_string().into()])
}

fn batch_words(
    index: &Bytes,
    cursor: Option<(u64, BatchPosition)>,
    arguments: &[Bytes],
) -> Vec<Bytes> {
    let mut words = vec![Bytes::from(BATCH_ROW.name), index.clone(), cursor.to_bytes()];
    words.extend_from_slice(arguments);
    words
}

/// The query for one batch of an FT.AGGREGATE.
struct AggregateBatch {
    /// The id of the cursor and its position; `None` for the batch that opens it.
    cursor: Option<(u64, BatchPosition)>,
    arguments: Vec<Bytes>,
    whole: FtAggregate,
}

impl IndexQuery for AggregateBatch {
    type Partial = PartialBatch;

    const PARTIAL_TAG: u8 = 5;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let cursor = decode_query_part(words.value("the cursor")?)?;
        let arguments = words.rest().iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let whole = FtAggregate::parse(words, target)?;
        if !whole.aggregation.allows_batches() {
            return Err(Budget::OUT_OF_MEMORY);
        }
        Ok(AggregateBatch { cursor, arguments, whole })
    }

    fn has_cursor(&self) -> bool {
        true
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let Selection { query, options, .. } = &self.whole.selection;
        let source = BatchSource { index: shard.index, query, options, scope: shard.scope };
        let Some((id, position)) = &self.cursor else {
            return self.whole.aggregation.run_first_batch(&source, budget);
        };
        let mut partition = (shard.cursors)().take_partition(*id);
        let share = self.whole.aggregation.run_batch(&source, position, &mut partition, budget);
        if let Some(partition) = partition {
            (shard.cursors)().keep_partition(*id, partition);
        }
        share
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        // The word WITHCURSOR may have been an argument of another option.
        let options = self.whole.aggregation.cursor().ok_or(Budget::OUT_OF_MEMORY)?;
        let aggregation = &self.whole.aggregation;
        let (owner, now_ms) = ((caller.cursor_owner)(&self.whole.index), (caller.now_ms)());
        let id = if let Some((id, from)) = &self.cursor {
            let progress = (caller.cursors)().progress(*id, from);
            let Some(progress) = progress else { return read(*id, &owner, None, caller) };
            let batch = aggregation.merge_batch(partials, &progress, budget)?;
            let mut cursors = (caller.cursors)();
            if !cursors.append(*id, from, batch, now_ms)? {
                let page = cursors.read(*id, &owner, None, now_ms)?;
                drop(cursors);
                return cursor_reply(page, &owner, caller);
            }
            *id
        } else {
            let batch = aggregation.merge_batch(partials, &BatchProgress::default(), budget)?;
            let arguments = self.arguments.clone();
            (caller.cursors)().open_in_batches(batch, arguments, options, owner.clone(), now_ms)?
        };
        read(id, &owner, None, caller)
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.whole.timeout_ms()
    }
}
