//! FT.DROPINDEX and FT.DROP. A drop that keeps the documents is a change of the catalog. A drop
//! that deletes them must ask the index for their keys first, so it begins as a query.

use bytes::Bytes;

use super::change::*;
use super::request::*;
use crate::commands::prelude::*;
use crate::search::index::Options;
use crate::search::words::Words;
use crate::search::{Budget, Catalog, Error, Query};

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

/// The query for the keys of all documents.
struct DocumentKeys;

impl IndexQuery for DocumentKeys {
    type Partial = Vec<Bytes>;

    const PARTIAL_TAG: u8 = 3;
    const NEEDS_DOCUMENTS: bool = true;

    /// [`drop_documents_row`] has checked the only option.
    fn parse(_: Words<'_>, _: SearchTarget<'_>) -> Result<Self, Error> {
        Ok(DocumentKeys)
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let mut keys = Vec::new();
        for found in shard.index.find(&Query::All, &Options::default(), shard.scope, budget)?.iter()
        {
            budget.spend(20)?;
            budget.hold(size_of::<Bytes>() + found.record.key().len())?;
            keys.push(Bytes::copy_from_slice(found.record.key()));
        }
        Ok(keys)
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        _: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        sorted_union(partials, budget).map(SearchResponse::DropDocuments)
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown Index name")
    }
}
