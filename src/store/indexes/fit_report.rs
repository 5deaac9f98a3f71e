//! Finds what a leader with `maxdisk` has to record in the catalog about the fit of its indexes.

use std::sync::Arc;

use nodesync_base::types::GroupId;
use nodesync_search::{Definition, IndexFailure};

use super::build_limit::{FitHistory, used_bytes};
use super::shared::sizes;
use crate::Store;

/// A finding that the catalog lacks.
pub struct FitReport {
    /// The definition as the catalog has it.
    pub definition: Arc<Definition>,
    /// This node's group.
    pub group: GroupId,
    /// True if the index is complete, and false if it has failed for lack of memory.
    pub fits: bool,
}

impl Store {
    /// The first such finding.
    pub fn fit_report(&self) -> Option<FitReport> {
        let catalog = Some(self.catalog()).filter(|it| !it.is_empty())?;
        let limits = self.build_limits(self.memory_without_indexes())?;
        // Far below the limit any member builds all indexes without a record. Older tools cannot
        // read a backup that has one.
        let is_near_limit =
            used_bytes(&sizes(self)) > limits.limit_for(FitHistory::NeverFitted) / 2;
        let group = self.own_group();
        catalog.definitions().find_map(|definition| {
            let index = self.indexes.get(definition)?;
            let recorded = catalog.has_fitted(&definition.name, group);
            let fits = index.has_completed();
            let is_news = if fits {
                recorded == Some(false) || recorded.is_none() && is_near_limit
            } else {
                recorded.is_none() && index.failure() == Some(IndexFailure::DocumentsDoNotFit)
            };
            is_news.then(|| FitReport { definition: Arc::clone(definition), group, fits })
        })
    }
}
