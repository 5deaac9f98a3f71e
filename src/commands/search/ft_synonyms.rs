//! FT.SYNUPDATE, FT.SYNDUMP and FT.SYNADD. A query expands its words, so no index is built again.

use nodesync_search::{Budget, Catalog, Error};

use super::change::*;
use super::request::*;
use crate::prelude::*;

/// The text is that of Redis, with its typo.
const REPLACED: &str = "No longer suppoted, use FT.SYNUPDATE";

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.synupdate", -4, ADDS, NO_KEY, update, "Adds terms to a group of synonyms.")
        .syntax("name group [SKIPINITIALSCAN] term..."),
];

#[rustfmt::skip]
pub const SEARCH_ROWS: &[SearchRow] = &[
    read_row("ft.syndump", 2, SearchHandler::Catalog(dump),
        "Returns each synonym of an index with its groups.").syntax("name"),
    read_row("ft.synadd", -1, SearchHandler::Local(|_, _, _| Err(Error::new(REPLACED))),
        "Returns an error: FT.SYNUPDATE has replaced it."),
];

fn update(args: Args<'_>) -> Parsed<'_> {
    let words = bounded(args)?.rest(3).collect();
    plain(ChangeCatalog::new(FtSynUpdate::new(args.at(1), args.at(2), words)))
}

/// FT.SYNUPDATE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtSynUpdate<'a> {
    pub index: &'a [u8],
    /// The option, the terms, and then the group. A further field would enlarge every `Command`.
    pub words: Vec<&'a [u8]>,
}

encoding!(FtSynUpdate<'a> = 6 { index, words });

impl<'a> FtSynUpdate<'a> {
    /// The command with these words after the group.
    pub fn new(index: &'a [u8], group: &'a [u8], mut words: Vec<&'a [u8]>) -> FtSynUpdate<'a> {
        words.push(group);
        FtSynUpdate { index, words }
    }

    /// SKIPINITIALSCAN: the new terms apply to an older document only from its next write on.
    pub fn skips_older(&self) -> bool {
        matches!(self.words[..], [first, _, ..] if first.eq_ignore_ascii_case(b"skipinitialscan"))
    }
}

impl CatalogEdit for FtSynUpdate<'_> {
    fn level(&self) -> Level {
        Level::LEXICON
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        let (group, terms) = self.words.split_last().ok_or(Error::new("ERR syntax error"))?;
        let skips_older = self.skips_older();
        catalog.add_synonyms(self.index, group, &terms[usize::from(skips_older)..], skips_older)
    }
}

fn dump(words: &[&[u8]], catalog: &Catalog, budget: &mut Budget<'_>) -> CatalogAnswer {
    let synonyms = &catalog.get(words[0]).ok_or(Error::new("Unknown index name"))?.synonyms;
    budget.hold(4 * size_of::<Reply>() * synonyms.len() + synonyms.packed().len())?;
    let pairs = budget.collect(synonyms.iter())?;
    let terms = pairs.chunk_by(|a, b| a.0 == b.0).map(|pairs| {
        (Reply::bulk(pairs[0].0), Reply::Array(pairs.iter().map(|it| Reply::bulk(it.1)).collect()))
    });
    Ok(SearchResponse::Reply(Reply::Map(budget.collect(terms)?)))
}
