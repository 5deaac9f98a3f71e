//! The status of the archive (`--archive`), an object store with snapshots and log entries for a
//! point-in-time restore.
//!
//! One thread uploads entries and another snapshots. Both record their progress here, so that INFO
//! can report it without contacting the object store. The archive's *head* is the object that says
//! which entries it has.

use std::sync::Arc;

use nodesync_base::types::{Index, UnixTime};
use nodesync_persistence::archive::Head;
use nodesync_persistence::archive::objects::{self, ObjectStore};
use nodesync_persistence::archive::upload::{MoveStatus, SnapshotProgress};
use parking_lot::Mutex;

use crate::config::{ArchivePlan, Config};
use crate::threading::stop::{Fatal, Stop};

/// The archive of `--archive`.
pub struct Archive {
    pub plan: ArchivePlan,
    pub store: Arc<dyn ObjectStore>,
    pub progress: Mutex<ArchiveProgress>,
}

/// The progress that the two upload threads have last reported.
#[derive(Clone, Default)]
pub struct ArchiveProgress {
    pub head: Option<Head>,
    /// The latest time at which the archive had all committed entries.
    pub current_until: UnixTime,
    /// True if the stored head does not record `current_until` yet.
    pub has_unsaved_mark: bool,
    /// The error of the latest upload of entries, if it failed.
    pub error: Option<String>,
    /// Whether the node leaves the archive alone, because it runs at new addresses and may be a
    /// copy.
    pub move_status: MoveStatus,
    pub snapshots: SnapshotProgress,
}

impl Archive {
    /// Opens the configured archive without contacting it: an outage must not prevent a start.
    pub fn open(config: &Config, stop: &Arc<Stop>) -> Result<Option<Arc<Archive>>, Fatal> {
        let Some(plan) = config.archive.clone() else { return Ok(None) };
        let stop = Arc::clone(stop);
        let store = objects::open(&plan.location, Some(Arc::new(move || stop.is_set())))
            .map_err(|error| Fatal::Config(format!("--archive {error}")))?;
        Ok(Some(Arc::new(Archive { plan, store, progress: Mutex::default() })))
    }

    /// True if the archive still lacks the entry at `index` or the latest head, and uploads work.
    pub fn awaits(&self, index: Index) -> bool {
        let progress = self.progress.lock();
        progress.error.is_none() && (progress.lacks(index) || progress.has_unsaved_mark)
    }
}

impl ArchiveProgress {
    /// True unless the archive is known to have reached this index.
    pub fn lacks(&self, index: Index) -> bool {
        self.head.map_or(0, |head| head.last) < index
    }

    /// The latest error of either upload thread.
    pub fn any_error(&self) -> Option<&str> {
        self.error.as_deref().or(self.snapshots.error.as_deref())
    }

    /// The time at which the latest gap or lost object was noticed.
    pub fn gap_time(&self) -> Option<UnixTime> {
        let audited = self.snapshots.loss.as_ref().map(|(time, _)| *time);
        self.head.and_then(|head| head.gap_time).max(audited)
    }

    /// True if the archive has everything needed to restore its latest state.
    pub fn is_restorable(&self) -> bool {
        // The head shows a gap before the next audit, the check of the stored objects, does.
        let base = self.snapshots.newest.map_or(0, |name| name.index);
        self.snapshots.is_restorable && self.head.is_some_and(|head| head.after <= base)
    }
}
