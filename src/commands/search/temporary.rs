//! The operations of temporary indexes. Nodes propose them, and no client can name them.

use nodesync_base::types::Version;
use nodesync_search::{Catalog, Cutoffs, Error, Lease};

use super::change::*;
use crate::prelude::*;

/// Renews the lease of an index before a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenewIndex<'a> {
    pub index: &'a [u8],
}

encoding!(RenewIndex<'a> = 20 { index });

impl CatalogEdit for RenewIndex<'_> {
    fn level(&self) -> Level {
        Level::TEMPORARY_INDEXES
    }

    fn grows(&self) -> bool {
        false
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    /// Every change renews the indexes that it affects.
    fn apply(&self, _: &mut Catalog) -> Result<(), Error> {
        Ok(())
    }
}

/// Drops an idle index, unless its lease was renewed since the leader's decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpireIndex<'a> {
    pub index: &'a [u8],
    /// The version in its lease.
    pub renewed: Version,
}

encoding!(ExpireIndex<'a> = 21 { index, renewed });

impl CatalogEdit for ExpireIndex<'_> {
    fn level(&self) -> Level {
        Level::TEMPORARY_INDEXES
    }

    fn grows(&self) -> bool {
        false
    }

    fn affected<'c>(&self, _: &'c Catalog) -> Affected<'c> {
        [None, None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        if catalog.lease(self.index) != Some(&Lease::Renewed(self.renewed)) {
            return Err(Error::new("ERR the index was used meanwhile"));
        }
        catalog.drop_index(self.index)
    }
}

/// Deletes a document of a dropped temporary index, unless it was written after its group's cutoff
/// → `Integer`. So a late proposal of a former leader does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteDropped<'a> {
    pub key: &'a [u8],
    pub cutoffs: Cutoffs,
}

scope!(DeleteDropped<'a> = keys { key });
encoding!(DeleteDropped<'a> = SEARCH {} 20 { key, cutoffs });
bindings!(DeleteDropped<'_> {});

impl<'a> Operation<'a> for DeleteDropped<'a> {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::TEMPORARY_INDEXES, CHEAP)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH + estimate.may_remove(self.key)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let cutoff = self.cutoffs.of(keys.log_id());
        let version = keys.see_stored(self.key, |held| held.map(Record::version));
        let is_old = version.is_some() && version <= cutoff;
        Ok(Outcome::Integer(if is_old { keys.delete(&[self.key]) } else { 0 }))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }
}
