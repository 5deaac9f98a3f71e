//! The definitions of indexes in the store.
//!
//! Every change replaces the whole [`Catalog`], so its address shows whether it has changed. A
//! definition that stays the same keeps its address too.
//!
//! With several groups the catalog changes in the log of the metadata group alone, also by a flush.
//! The other groups take a copy (`groups/common.rs`). A flush goes to the owners of slots, so it
//! leaves the indexes, without documents, while the metadata group owns none.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use super::apply::Batch;
use crate::commands::{CatalogChange, error};
use crate::search::Catalog;
use crate::types::{Database, Outcome};

impl Store {
    /// The definitions of indexes as of the last applied entry, or a later one.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.read())
    }

    /// A number that grows with each new catalog. Only the writer's thread may ask.
    #[inline]
    pub(super) fn catalog_revision(&self) -> u64 {
        self.catalog_revision.load(Ordering::Relaxed)
    }

    /// Replaces the catalog by one from a snapshot or from another group.
    pub(super) fn take_catalog(&self, mut next: Catalog) {
        let former = self.catalog();
        if next != *former {
            next.share_with(&former);
            self.set_catalog(Arc::new(next));
        }
    }

    pub(super) fn set_catalog(&self, next: Arc<Catalog>) {
        // The former one is freed after the lock is released.
        let _former = std::mem::replace(&mut *self.catalog.write(), next);
        self.catalog_revision.fetch_add(1, Ordering::Relaxed);
    }
}

impl Batch<'_> {
    /// Changes the catalog.
    pub(super) fn change_catalog(&mut self, change: &CatalogChange<'_>) -> Outcome {
        // A transaction runs where its keys are, and that group may have only a copy.
        let has_other_groups = self.layout.as_ref().is_some_and(|it| it.remaining().ne([it.own]));
        if self.stage.is_some() && has_other_groups {
            return error("ERR with several groups, indexes cannot be changed inside MULTI");
        }
        let mut catalog = Catalog::clone(&self.catalog());
        match change.apply(&mut catalog) {
            Ok(()) => self.put_catalog(catalog),
            Err(refusal) => return error(&refusal.0),
        }
        Outcome::Done
    }

    /// Drops all indexes if a flush of this database, or of all, removes their documents.
    pub(super) fn flush_catalog(&mut self, database: Option<Database>) {
        let keeps_metadata = self.layout.as_ref().is_none_or(|layout| layout.keeps_metadata());
        let has_documents = database.is_none_or(|database| database == Database::ZERO);
        if keeps_metadata && has_documents && !self.catalog().is_empty() {
            self.put_catalog(Catalog::default());
        }
    }

    /// The catalog with the changes of the transaction that runs.
    fn catalog(&self) -> Arc<Catalog> {
        let staged = self.stage.as_ref().and_then(|stage| stage.catalog.clone());
        staged.unwrap_or_else(|| self.store.catalog())
    }

    fn put_catalog(&mut self, catalog: Catalog) {
        match &mut self.stage {
            Some(stage) => stage.catalog = Some(Arc::new(catalog)),
            None => self.store.set_catalog(Arc::new(catalog)),
        }
    }
}
