//! FT.DICTADD, FT.DICTDEL and FT.DICTDUMP. As in Redis 8, a missing dictionary is an empty one.

use nodesync_search::{Budget, Catalog, Error};

use super::change::*;
use super::request::*;
use crate::prelude::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.dictadd", -3, ADDS, NO_KEY, |args| change(args, true),
        "Adds terms to a dictionary for FT.SPELLCHECK.").syntax("dictionary term..."),
    row("ft.dictdel", -3, REMOVES, NO_KEY, |args| change(args, false),
        "Deletes terms from a dictionary.").syntax("dictionary term..."),
];

#[rustfmt::skip]
pub const SEARCH_ROWS: &[SearchRow] = &[
    read_row("ft.dictdump", 2, SearchHandler::Catalog(dump), "Returns the terms of a dictionary.")
        .syntax("dictionary"),
];

fn change(args: Args<'_>, adds: bool) -> Parsed<'_> {
    let (name, terms) = (args.at(1), bounded(args)?.rest(2).collect());
    plain(ChangeCatalog::new(FtDictChange { name, adds, terms }))
}

/// FT.DICTADD or FT.DICTDEL → `Integer`, the number of added or deleted terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtDictChange<'a> {
    pub name: &'a [u8],
    pub adds: bool,
    pub terms: Vec<&'a [u8]>,
}

encoding!(FtDictChange<'a> = 7 { name, adds, terms });

impl CatalogEdit for FtDictChange<'_> {
    fn level(&self) -> Level {
        Level::LEXICON
    }

    fn grows(&self) -> bool {
        self.adds
    }

    fn affected<'c>(&self, _: &'c Catalog) -> Affected<'c> {
        [None, None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        let terms = catalog.dictionary(self.name).changed(&self.terms, &[], self.adds)?;
        catalog.put_dictionary(self.name, terms)
    }

    fn outcome(&self, before: &Catalog, after: &Catalog) -> Outcome {
        let [before, after] = [before, after].map(|it| it.dictionary(self.name).len());
        Outcome::count(before.abs_diff(after))
    }
}

fn dump(words: &[&[u8]], catalog: &Catalog, budget: &mut Budget<'_>) -> CatalogAnswer {
    let terms = catalog.dictionary(words[0]);
    budget.hold(size_of::<Reply>() * terms.len() + terms.packed().len())?;
    let replies = budget.collect(terms.iter().map(|(term, _)| Reply::bulk(term)))?;
    Ok(SearchResponse::Reply(Reply::Set(replies)))
}
