//! The archive as this node knows it. Its two threads write that knowledge, and INFO reads it.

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

/// The latest news of both threads.
#[derive(Clone, Default)]
pub struct ArchiveProgress {
    pub head: Option<Head>,
    /// The latest time at which the archive had all committed entries.
    pub current_until: UnixTime,
    /// True if the head does not say so yet.
    pub has_unsaved_mark: bool,
    /// The failure of the latest round of entries.
    pub error: Option<String>,
    pub move_status: MoveStatus,
    pub snapshots: SnapshotProgress,
}

impl Archive {
    /// The archive of these settings. It is not contacted: an outage must not prevent a start.
    pub fn open(config: &Config, stop: &Arc<Stop>) -> Result<Option<Arc<Archive>>, Fatal> {
        let Some(plan) = config.archive.clone() else { return Ok(None) };
        let stop = Arc::clone(stop);
        let store = objects::open(&plan.location, Some(Arc::new(move || stop.is_set())))
            .map_err(|error| Fatal::Config(format!("--archive {error}")))?;
        Ok(Some(Arc::new(Archive { plan, store, progress: Mutex::default() })))
    }

    /// True if the archive lacks this entry or its last head, and may get it soon.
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

    /// The failure of either thread.
    pub fn any_error(&self) -> Option<&str> {
        self.error.as_deref().or(self.snapshots.error.as_deref())
    }

    /// When the latest gap or lost object was noticed.
    pub fn gap_time(&self) -> Option<UnixTime> {
        let audited = self.snapshots.loss.as_ref().map(|(time, _)| *time);
        self.head.and_then(|head| head.gap_time).max(audited)
    }

    /// True if the archive has all that a restore of its latest state needs.
    pub fn is_restorable(&self) -> bool {
        // The head shows a gap before the next audit does.
        let base = self.snapshots.newest.map_or(0, |name| name.index);
        self.snapshots.is_restorable && self.head.is_some_and(|head| head.after <= base)
    }
}
