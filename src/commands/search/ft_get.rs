//! FT.GET and FT.MGET: the fields of those keys that are documents of an index.

use bytes::Bytes;
use nodesync_search::expression::Datum;
use nodesync_search::index::Options;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Error, Query};

use super::replies::bulk;
use super::request::*;
use crate::table::{KeySpec, Reply, key, keys_from};

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    with_keys(&[key(2, "RO access")], read_row("ft.get", 3, FtGet::<false>::HANDLER,
        "Returns the fields of an indexed document.")).syntax("name key"),
    with_keys(&[keys_from(2, "RO access")], read_row("ft.mget", -3, FtGet::<true>::HANDLER,
        "Returns the fields of indexed documents.")).syntax("name key..."),
];

const fn with_keys(keys: &'static [KeySpec], mut row: SearchRow) -> SearchRow {
    row.keys = keys;
    row
}

struct FtGet<const IS_LIST: bool> {
    keys: Vec<Bytes>,
}

/// The position of each found key in the command, with its names and values in turn.
type Documents = Vec<(u32, Vec<Bytes>)>;

impl<const IS_LIST: bool> IndexQuery for FtGet<IS_LIST> {
    type Partial = Documents;

    const PARTIAL_TAG: u8 = 31;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(words: Words<'_>, _: SearchTarget<'_>) -> Result<Self, Error> {
        Ok(FtGet { keys: words.map(Bytes::copy_from_slice).collect() })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Documents, Error> {
        load(&self.keys, shard, budget)
    }

    fn merge(
        &self,
        partials: Vec<Documents>,
        _: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let mut replies = budget.collect(self.keys.iter().map(|_| Reply::Null))?;
        for (position, words) in partials.into_iter().flatten() {
            if let Some(reply) = replies.get_mut(position as usize) {
                *reply = Reply::Array(budget.collect(words.iter().map(|word| bulk(word)))?);
            }
        }
        let reply = if IS_LIST { Some(Reply::Array(replies)) } else { replies.pop() };
        Ok(SearchResponse::Reply(reply.unwrap_or(Reply::Null)))
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown Index name")
    }
}

fn load(
    keys: &[Bytes],
    shard: &IndexShard<'_>,
    budget: &mut Budget<'_>,
) -> Result<Documents, Error> {
    budget.hold(keys.len() * (size_of::<Bytes>() + size_of::<Reply>()))?;
    let options = Options { in_keys: Some(keys.to_vec()), ..Options::default() };
    let matches = shard.index.find(&Query::All, &options, shard.scope, budget)?;
    let mut documents = Vec::new();
    for (position, key) in (0..).zip(keys) {
        let Some(found) = matches.with_key(key) else { continue };
        let mut words = Vec::new();
        for (name, value) in found.document().all(1, budget)? {
            let Datum::String(value) = value else { continue };
            budget.hold(2 * size_of::<Reply>() + name.len() + value.len())?;
            budget.push(&mut words, name)?;
            budget.push(&mut words, value)?;
        }
        budget.push(&mut documents, (position, words))?;
    }
    Ok(documents)
}
