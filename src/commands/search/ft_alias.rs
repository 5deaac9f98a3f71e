//! FT.ALIASADD, FT.ALIASUPDATE and FT.ALIASDEL.

use nodesync_search::{Catalog, Error};

use super::change::*;
use crate::prelude::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.aliasadd", 3, ADDS, NO_KEY, alias_add, "Adds an alias to an index.")
        .syntax("alias name"),
    row("ft.aliasupdate", 3, ADDS, NO_KEY, alias_update,
        "Adds an alias to an index, and takes it from any other.").syntax("alias name"),
    row("ft.aliasdel", 2, REMOVES, NO_KEY, alias_del, "Deletes an alias of an index.")
        .syntax("alias"),
];

fn alias_add(args: Args<'_>) -> Parsed<'_> {
    let (alias, index) = (bounded(args)?.at(1), args.at(2));
    plain(ChangeCatalog::new(FtAliasAdd { alias, index }))
}

fn alias_update(args: Args<'_>) -> Parsed<'_> {
    let (alias, index) = (bounded(args)?.at(1), args.at(2));
    plain(ChangeCatalog::new(FtAliasUpdate { alias, index }))
}

fn alias_del(args: Args<'_>) -> Parsed<'_> {
    plain(ChangeCatalog::new(FtAliasDel { alias: bounded(args)?.at(1) }))
}

/// FT.ALIASADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAliasAdd<'a> {
    pub alias: &'a [u8],
    pub index: &'a [u8],
}

encoding!(FtAliasAdd<'a> = 3 { alias, index });

impl CatalogEdit for FtAliasAdd<'_> {
    fn level(&self) -> Level {
        Level::SEARCH
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.alias), catalog.get(self.index)]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.add_alias(self.alias, self.index)
    }
}

/// FT.ALIASUPDATE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAliasUpdate<'a> {
    pub alias: &'a [u8],
    pub index: &'a [u8],
}

encoding!(FtAliasUpdate<'a> = 4 { alias, index });

impl CatalogEdit for FtAliasUpdate<'_> {
    fn level(&self) -> Level {
        Level::SEARCH
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.alias), catalog.get(self.index)]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.update_alias(self.alias, self.index)
    }
}

/// FT.ALIASDEL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAliasDel<'a> {
    pub alias: &'a [u8],
}

encoding!(FtAliasDel<'a> = 5 { alias });

impl CatalogEdit for FtAliasDel<'_> {
    fn level(&self) -> Level {
        Level::SEARCH
    }

    fn grows(&self) -> bool {
        false
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.alias), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.delete_alias(self.alias)
    }
}
