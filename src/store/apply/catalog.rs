//! The definitions of indexes in the store.
//!
//! Every change replaces the whole [`Catalog`], so its address shows whether it has changed. A
//! definition that stays the same keeps its address too.
//!
//! With several groups the catalog changes in the log of the metadata group alone, also by a flush.
//! The other groups take a copy (`metadata/copy.rs`). So a flush goes to the metadata group first,
//! even if that owns no slot.

use std::sync::Arc;

use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Database, Metadata, Outcome};
use nodesync_commands::{ChangeCatalog, Command, error};
use nodesync_search::{Catalog, Cutoffs, Error};

use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::metadata::SharedMetadata;
use crate::records::stage::Stage;

const FLUSH_KEEPS_INDEXES: &str =
    "ERR another group keeps the indexes: flush outside of MULTI and scripts";

impl SharedMetadata {
    /// The error for a transaction with these encoded commands, if it would flush the documents of
    /// indexes that only another group can drop.
    pub(crate) fn flush_refusal(
        &self,
        layout: Option<Arc<Layout>>,
        commands: &[u8],
    ) -> Option<Outcome> {
        let has_copy = layout.is_some_and(|layout| !layout.keeps_metadata());
        let is_refused = has_copy
            && !self.catalog.get().is_default()
            && Command::decode_all(commands).flatten().any(|it| it.drops_indexes());
        is_refused.then(|| error(FLUSH_KEEPS_INDEXES))
    }
}

/// The catalog as the commands of a batch see and change it.
///
/// Invariant: the changes of a transaction stay on its stage, and appear with its records.
pub(crate) struct BatchCatalog<'b> {
    store: &'b Store,
    accounting: &'b mut Accounting,
    layout: Option<&'b Layout>,
    stage: Option<&'b mut Stage>,
}

impl<'b> BatchCatalog<'b> {
    pub fn new(
        store: &'b Store,
        accounting: &'b mut Accounting,
        layout: Option<&'b Layout>,
        stage: Option<&'b mut Stage>,
    ) -> BatchCatalog<'b> {
        BatchCatalog { store, accounting, layout, stage }
    }

    /// Changes the catalog.
    pub fn change(&mut self, change: &ChangeCatalog<'_>) -> Outcome {
        // A transaction runs where its keys are, and that group may have only a copy.
        if self.stage.is_some() && self.layout.is_some_and(has_other_groups) {
            return error("ERR with several groups, indexes cannot be changed inside MULTI");
        }
        let former = self.catalog();
        let mut catalog = Catalog::clone(&former);
        if let Err(refusal) =
            change.apply_to(&mut catalog).and_then(|()| self.stamp(&mut catalog, change))
        {
            return error(&refusal.0);
        }
        let outcome = change.change.outcome(&former, &catalog);
        self.put(catalog);
        outcome
    }

    /// Gives a changed catalog the version of its change.
    fn stamp(&mut self, catalog: &mut Catalog, change: &ChangeCatalog<'_>) -> Result<(), Error> {
        // An index has one version up to which it skips documents, and that fits only one log.
        if self.layout.is_some_and(has_other_groups)
            && catalog.definitions().any(|it| it.skips_up_to_now())
        {
            return Err(Error::new("SKIPINITIALSCAN is not supported with several groups"));
        }
        let version = self.accounting.version;
        let digest = catalog.digest();
        let mut cutoffs = change.cutoffs.as_deref().map_or_else(Cutoffs::default, Cutoffs::clone);
        cutoffs.0.push((self.store.groups.log_id(), version));
        // A source sends a DEL for each document.
        if !self.store.following.is_following() {
            catalog.hide_dropped(&self.catalog(), version, &cutoffs)?;
        }
        catalog.stamp(version, &cutoffs)?;
        // The catalog has taken the version, so later writes of this entry need a higher one.
        if catalog.digest() != digest {
            self.accounting.rise_above(version);
        }
        Ok(())
    }

    /// Ends the SKIPINITIALSCAN of FT.CREATE when the cluster gets a second group. If the clock of
    /// that group lags, its new documents would be skipped too.
    pub fn adapt(&mut self, next: &Layout) {
        if next.keeps_metadata() && has_other_groups(next) {
            let mut catalog = Catalog::clone(&self.catalog());
            if catalog.include_skipped_documents() {
                self.put(catalog);
            }
        }
    }

    /// Drops all indexes and dictionaries if the flush of a database, or of all, removes documents.
    pub fn flush(&mut self, database: Option<Database>) {
        let keeps_metadata = self.layout.is_none_or(|layout| layout.keeps_metadata());
        let has_documents = database.is_none_or(|database| database == Database::ZERO);
        if keeps_metadata && has_documents && !self.catalog().is_default() {
            self.put(Catalog::default());
        }
    }

    /// The catalog with the changes of the transaction that runs.
    fn catalog(&self) -> Arc<Catalog> {
        let staged = self.stage.as_ref().and_then(|stage| stage.catalog.clone());
        staged.unwrap_or_else(|| self.store.catalog())
    }

    fn put(&mut self, catalog: Catalog) {
        match &mut self.stage {
            Some(stage) => stage.catalog = Some(Arc::new(catalog)),
            None => self.store.metadata.catalog.set(Arc::new(catalog)),
        }
    }
}

fn has_other_groups(layout: &Layout) -> bool {
    layout.remaining().ne([layout.own])
}
