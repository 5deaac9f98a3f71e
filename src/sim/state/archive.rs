//! The archive of a world, and the threads that write to it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_persistence::archive::upload::{EntryUploader, Schedule, SnapshotUploader};
use nodesync_persistence::archive::{Catalog, LogFolder};
use nodesync_persistence::testing::SimObjects;
use nodesync_service::RequestHandle;

use super::client_loop::LoopInbox;

/// The object store, with its faults.
#[derive(Debug)]
pub struct SimArchive {
    pub objects: SimObjects,
    pub rng: Rng,
    pub schedule: Schedule,
    /// The share of calls that fail before the calm, in percent.
    pub failure_percent: u64,
    /// The period of its retention lock. Half of all archives have none.
    pub lock: Duration,
    /// The end of the latest outage, and its node. Without a node it concerns all.
    pub outage: (Now, Option<usize>),
    /// The id of the log, once a node has uploaded anything.
    pub log: Option<u64>,
    /// True once any node has reported a gap.
    pub has_reported_gap: bool,
}

impl SimArchive {
    /// An empty archive. Its times are so short that a run sees several snapshots expire.
    pub fn new(mut rng: Rng) -> SimArchive {
        let schedule = Schedule {
            round: Duration::from_millis(50 << rng.below(2)),
            snapshot_every: Duration::from_millis(300 << rng.below(3)),
            keep: Duration::from_millis(1_000 << rng.below(3)),
            object_bytes: 4_000 << rng.below(5),
        };
        SimArchive {
            objects: SimObjects::default(),
            schedule,
            failure_percent: 5 * rng.below(3),
            // Locks that end before the retention, soon after it, and never.
            lock: schedule.keep / 2 * [0, 0, 0, 1, 3, 1_000][rng.below(6) as usize],
            rng,
            outage: (Now(0), None),
            log: None,
            has_reported_gap: false,
        }
    }

    /// The content of the archive, read without faults.
    pub fn catalog(&self) -> Option<Catalog> {
        Some(Catalog::read(self.folder()?).expect("the head comes first"))
    }

    /// The log's folder as it is now, without faults.
    pub fn folder(&self) -> Option<LogFolder> {
        Some(LogFolder::new(Arc::new(self.objects.healthy_copy()), self.log?))
    }
}

/// The two threads of a process.
pub struct ArchiveThreads {
    pub entries: EntryUploader,
    pub snapshots: SnapshotUploader,
    /// The read for which the entries wait, its deadline, and the place of its answer.
    pub read: Option<(RequestHandle, Now, Arc<LoopInbox>)>,
}

impl fmt::Debug for ArchiveThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.entries.head(), self.entries.error(), self.snapshots.progress()).fmt(f)
    }
}
