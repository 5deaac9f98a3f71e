//! The operation that changes the definitions of indexes, and the trait of the commands in it.
//!
//! The log holds a command's words, and each replica changes its [`Catalog`] by them
//! (`store/catalog.rs`).

use super::{CatalogChange, each_catalog_change};
use crate::commands::prelude::*;
use crate::search::{Catalog, Error};

/// The tag of the operations of search.
const SEARCH: u8 = FAMILY_TAG_MIN + 9;

/// The work of one change, which copies the tables of a full catalog and may encode a large
/// definition: about a millisecond.
const CHANGE_WORK: u64 = 2 << 20;

family_row!("search", "@search");

// A script runs once and logs its writes, on the condition that its keys are unchanged. The catalog
// is no key, so a logged change could have another outcome than the script has seen.
pub const ADDS: &str = "write denyoom noscript";
pub const REMOVES: &str = "write noscript";

/// Returns the arguments, unless no catalog could hold them.
pub fn bounded(args: Args<'_>) -> Result<Args<'_>, Reply> {
    if args.end() > Catalog::BYTES_MAX { Err(refusal(Catalog::too_large())) } else { Ok(args) }
}

pub fn refusal(error: Error) -> Reply {
    Reply::error(error.0)
}

/// A command that changes the catalog.
pub trait CatalogEdit {
    /// The feature level from which a log may hold it.
    fn level(&self) -> Level;

    /// True if it can add data, so that a full memory refuses it.
    fn grows(&self) -> bool;

    /// Makes the change. An error is the reply, and leaves the catalog unchanged.
    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error>;
}

impl CatalogChange<'_> {
    /// Makes the change.
    ///
    /// # Errors
    /// The reply. The catalog is unchanged.
    pub fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        each_catalog_change!(self, it => it.apply(catalog))
    }
}

/// A change of the catalog → `Done`, or `Error`. The store of the metadata group runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeCatalog<'a> {
    pub change: CatalogChange<'a>,
}

scope!(ChangeCatalog<'a> = Scope::Metadata);
encoding!(ChangeCatalog<'a> = SEARCH {} 0 { change });
bindings!(ChangeCatalog<'_> {});

impl<'a> ChangeCatalog<'a> {
    /// The operation with this command.
    pub fn new(change: impl Into<CatalogChange<'a>>) -> ChangeCatalog<'a> {
        ChangeCatalog { change: change.into() }
    }
}

impl<'a> Operation<'a> for ChangeCatalog<'a> {
    access!(Write by store);

    fn properties(&self) -> Properties {
        let (level, grows) = each_catalog_change!(&self.change, it => (it.level(), it.grows()));
        Properties::new(level, if grows { LONG | GROWS } else { LONG })
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(CHANGE_WORK)
    }
}
