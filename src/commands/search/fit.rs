//! The record of whether an index fits into a group. Leaders propose it, and no client can name it.

use nodesync_base::types::GroupId;
use nodesync_search::{Catalog, Error};

use super::change::*;
use crate::prelude::*;

/// Records whether an index fits into the memory of a group, unless its definition has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteIndexFit<'a> {
    pub index: &'a [u8],
    /// The digest of the definition that the leader has built.
    pub digest: u64,
    /// The id of the group.
    pub group: u32,
    pub fits: bool,
}

encoding!(NoteIndexFit<'a> = 22 { index, digest, group, fits });

impl CatalogEdit for NoteIndexFit<'_> {
    fn level(&self) -> Level {
        Level::INDEX_FITS
    }

    /// A full group needs it most.
    fn grows(&self) -> bool {
        false
    }

    /// It is no use of a temporary index.
    fn affected<'c>(&self, _: &'c Catalog) -> Affected<'c> {
        [None, None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        if catalog.get(self.index).is_none_or(|it| it.digest() != self.digest) {
            return Err(Error::new("ERR the index was changed meanwhile"));
        }
        catalog.note_fit(self.index, GroupId(self.group), self.fits)
    }
}
