//! FT.CREATE. Snapshots hold its words too, so `search/schema.rs` has their grammar.

use nodesync_search::{Catalog, Definition, Error};

use super::change::*;
use crate::prelude::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.create", -5, ADDS, NO_KEY, create, "Creates an index of hashes or JSON documents.")
        .shows(ShownKeys::Prefixes)
        .syntax("name [ON HASH|JSON] [PREFIX count prefix [prefix ...]] [FILTER expression] \
                 [TEMPORARY seconds] [SKIPINITIALSCAN] SCHEMA field type [field type ...]"),
];

fn create(args: Args<'_>) -> Parsed<'_> {
    let mut words = bounded(args)?.rest(1).collect::<Vec<_>>();
    // A wrong definition needs no entry.
    Definition::clamp_and_parse(&mut words).map_err(refusal)?;
    plain(ChangeCatalog::new(FtCreate { words }))
}

/// FT.CREATE, with the words after the command's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtCreate<'a> {
    pub words: Vec<&'a [u8]>,
}

encoding!(FtCreate<'a> = 0 { words });

impl CatalogEdit for FtCreate<'_> {
    fn level(&self) -> Level {
        Definition::parse(&self.words).map_or(Level::SEARCH, |it| it.level())
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        // The new index would hide an alias of its name, and get the queries for that alias.
        let name = self.words.first().copied().unwrap_or_default();
        [catalog.get(name).filter(|index| index.name != name), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.create(Definition::parse(&self.words)?)
    }
}
