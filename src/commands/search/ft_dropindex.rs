//! FT.DROPINDEX and FT.DROP. A drop that keeps the documents is a change of the catalog. A drop
//! that deletes them must ask the index for their keys first, so it begins as a query.
//!
//! The keys come in pages, by the query `FT.DROPINDEX index DELETE [digest [after]]`. Nodes
//! of older releases know only the client's own words, and expect or return all keys.

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_search::index::Options;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Catalog, Error, Query};
use xxhash_rust::xxh3::xxh3_64;

use super::change::*;
use super::request::*;
use crate::prelude::*;

/// A group's page of keys is full from this much memory on.
const PAGE_BYTES: usize = 256 << 10;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.dropindex", -2, REMOVES, NO_KEY, drop_index,
        "Deletes an index. DD deletes its documents too.").syntax("name [DD]"),
    row("ft.drop", -2, REMOVES, NO_KEY, drop_keeping,
        "Deletes an index with its documents. KEEPDOCS keeps them.").syntax("name [KEEPDOCS]"),
];

/// The rows that replace those of the table if a drop deletes documents.
pub const DROP_DOCUMENTS_ROWS: &[SearchRow; 2] = &[deleting("ft.dropindex"), deleting("ft.drop")];

const fn deleting(name: &'static str) -> SearchRow {
    let summary = "Deletes an index with its documents.";
    // The deletion takes several entries, so it cannot be a part of a transaction.
    spec(name, -2, "write noscript no_multi", NO_KEY, DocumentKeys::HANDLER, "search", summary)
}

/// The position in [`DROP_DOCUMENTS_ROWS`] of the row for a request, if it deletes documents.
#[inline]
pub fn drop_documents_row(name: &str, args: Args<'_>) -> Option<usize> {
    match name {
        "ft.dropindex" if args.count() == 3 && args.is(2, "dd") => Some(0),
        // redis-py sends an empty word in the place of KEEPDOCS.
        "ft.drop" if args.count() == 2 || args.count() == 3 && args.is(2, "") => Some(1),
        _ => None,
    }
}

fn drop_index(args: Args<'_>) -> Parsed<'_> {
    match args.count() {
        2 => plain(FtDropIndex::command(bounded(args)?.at(1))),
        3 => Err(unknown_option()),
        _ => Err(wrong_count("ft.dropindex")),
    }
}

fn drop_keeping(args: Args<'_>) -> Parsed<'_> {
    match args.count() {
        3 if args.is(2, "keepdocs") => plain(FtDropIndex::command(bounded(args)?.at(1))),
        ..=3 => Err(unknown_option()),
        _ => Err(wrong_count("ft.drop")),
    }
}

/// Redis ignores a wrong word, and so keeps or deletes documents against the client's wish. Only
/// the stream of a source can bring a deletion of documents here.
fn unknown_option() -> Reply {
    Reply::error("ERR expected FT.DROPINDEX index, or FT.DROP index KEEPDOCS")
}

/// Drops an index, and deletes no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtDropIndex<'a> {
    pub index: &'a [u8],
}

encoding!(FtDropIndex<'a> = 2 { index });

impl CatalogEdit for FtDropIndex<'_> {
    fn level(&self) -> Level {
        Level::SEARCH
    }

    fn grows(&self) -> bool {
        false
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.drop_index(self.index)
    }
}

impl FtDropIndex<'_> {
    /// The command that drops the index with this name or alias.
    pub fn command(index: &[u8]) -> Command<'_> {
        ChangeCatalog::new(FtDropIndex { index }).into()
    }
}

/// The query for the first page of keys.
pub fn drop_documents_words(index: &[u8]) -> Vec<Bytes> {
    vec!["FT.DROPINDEX".into(), Bytes::copy_from_slice(index), "DELETE".into()]
}

/// Gives a query the words that a group at this feature level knows.
pub fn downgrade_query(words: &mut Vec<Bytes>, level: Level) {
    if !level.rules().has_dropindex_query && words[0] == "FT.DROPINDEX" {
        words.truncate(2);
        words.push("DD".into());
    }
}

/// The query for a page of the documents' keys, in ascending order.
struct DocumentKeys {
    /// The name of the index. An alias might move between two pages.
    index: Bytes,
    /// The digest of its definition. Another index might take the name between two pages.
    digest: Bytes,
    after: Option<Bytes>,
    is_paged: bool,
}

impl DocumentKeys {
    fn is_full(&self, len: usize, bytes: usize, budget: &Budget<'_>) -> bool {
        self.is_paged && (bytes >= PAGE_BYTES || len >= budget.batch_len_max())
    }

    fn next_words(&self, after: &Bytes) -> Vec<Bytes> {
        let mut words = drop_documents_words(&self.index);
        words.push(self.digest.clone());
        words.push(after.clone());
        words
    }
}

fn key_bytes(key: &[u8]) -> usize {
    size_of::<Bytes>() + key.len()
}

impl IndexQuery for DocumentKeys {
    type Partial = Vec<Bytes>;

    const PARTIAL_TAG: u8 = 3;
    const NEEDS_DOCUMENTS: bool = true;

    /// [`drop_documents_row`] has checked the client's only option.
    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let is_paged = words.accept("DELETE");
        let digest = ByteForm::to_bytes(&xxh3_64(&target.definition.to_bytes()));
        if words.next().is_some_and(|first| is_paged && *first != *digest) {
            return Err(Error::new("TRYAGAIN the index has changed meanwhile"));
        }
        Ok(DocumentKeys {
            digest,
            index: target.definition.name.clone(),
            after: words.next().map(Bytes::copy_from_slice),
            is_paged,
        })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let matches = shard.index.find(&Query::All, &Options::default(), shard.scope, budget)?;
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for key in matches.after(self.after.as_deref()).map(|found| found.key()) {
            budget.spend(20)?;
            budget.hold(key_bytes(key))?;
            budget.push(&mut keys, Bytes::copy_from_slice(key))?;
            bytes += key_bytes(key);
            if self.is_full(keys.len(), bytes, budget) {
                break;
            }
        }
        Ok(keys)
    }

    fn merge(
        &self,
        mut partials: Vec<Self::Partial>,
        _: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        // A group of an older release repeats the keys of earlier pages.
        for keys in &mut partials {
            keys.retain(|key| Some(key) > self.after.as_ref());
        }
        // A group with a full page may have further keys after its last one.
        let is_full = |keys: &&Vec<Bytes>| {
            self.is_full(keys.len(), keys.iter().map(|key| key_bytes(key)).sum(), budget)
        };
        let end = partials.iter().filter(is_full).filter_map(|keys| keys.iter().max()).min();
        let next = end.map(|end| self.next_words(end));
        let keys = sorted_union(partials, budget)?;
        Ok(SearchResponse::DropDocuments { keys, next })
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown Index name")
    }
}
