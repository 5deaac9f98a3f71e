//! FT.ALTER.

use nodesync_search::schema::clamp_graph_options;
use nodesync_search::{Catalog, Definition, Error};

use super::change::*;
use crate::prelude::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.alter", -6, ADDS, NO_KEY, alter, "Adds fields to an index, and builds it anew.")
        .syntax("name SCHEMA ADD field type [field type ...]"),
];

fn alter(args: Args<'_>) -> Parsed<'_> {
    let (index, mut words) = (args.at(1), bounded(args)?.rest(2).collect::<Vec<_>>());
    clamp_graph_options(&mut words);
    if level_of(&words).rules().has_newer_fields {
        return plain(ChangeCatalog::new(FtAlterNewer { index, words }));
    }
    plain(ChangeCatalog::new(FtAlter { index, words }))
}

/// The feature level of the fields in these words.
fn level_of(words: &[&[u8]]) -> Level {
    Definition::default().altered(words).map_or(Level::SEARCH, |it| it.level())
}

/// FT.ALTER, with the words after the name of the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAlter<'a> {
    pub index: &'a [u8],
    pub words: Vec<&'a [u8]>,
}

encoding!(FtAlter<'a> = 1 { index, words });

impl CatalogEdit for FtAlter<'_> {
    fn level(&self) -> Level {
        Level::SEARCH
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        // A node of level 8 proposes any words, also to the log of an upgraded group.
        if level_of(&self.words).rules().has_newer_fields {
            return Err(Error::new("ERR Command not allowed until all nodes are upgraded"));
        }
        catalog.alter(self.index, &self.words)
    }
}

/// FT.ALTER with a kind of field above level 8. Its connection has checked the levels of all
/// groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAlterNewer<'a> {
    pub index: &'a [u8],
    pub words: Vec<&'a [u8]>,
}

encoding!(FtAlterNewer<'a> = 9 { index, words });

impl CatalogEdit for FtAlterNewer<'_> {
    fn level(&self) -> Level {
        level_of(&self.words).max(Level::LEXICON)
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.alter(self.index, &self.words)
    }
}
