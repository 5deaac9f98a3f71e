//! One run of a node on its data directory, from the start to the stop.
//!
//! A restarted node has the same id as before, but has forgotten its requests and publications.
//! So each run has a boot id, by which the node and its peers tell the runs apart. The run also
//! holds the directory's lock, which keeps a second process out.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_base::types::{Founding, Level};
use nodesync_raft::wal::{DataDir, DataDirError, StartTrace};
use parking_lot::Mutex;

/// The identity of this run, its locked directory, and the facts of its start.
pub struct Boot {
    id: u64,
    incarnation: u64,
    /// Holds the directory's lock.
    data_dir: Mutex<DataDir>,
    started: Instant,
    recovery_time: Duration,
    trace: Arc<StartTrace>,
}

impl Boot {
    /// A run that began at `started`, and has recovered `data_dir` in `recovery_time`.
    pub fn new(
        data_dir: DataDir,
        started: Instant,
        recovery_time: Duration,
        trace: StartTrace,
    ) -> Boot {
        let (id, incarnation) = (data_dir.boot(), data_dir.incarnation());
        let (data_dir, trace) = (Mutex::new(data_dir), Arc::new(trace));
        Boot { id, incarnation, data_dir, started, recovery_time, trace }
    }

    /// The boot id, which is larger than that of any earlier run.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The id of the data directory. It stays the same across restarts, and the cluster records the
    /// settings of this node's configuration under it.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The time since the start began.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The time that loading the snapshot and the log took.
    pub fn recovery_time(&self) -> Duration {
        self.recovery_time
    }

    /// The record of the start's progress, from which the next start learns where this one crashed.
    pub fn trace(&self) -> &Arc<StartTrace> {
        &self.trace
    }

    /// Records the cluster's founding (its id) and its feature level (the version of the formats in
    /// use) in the data directory. False if the disk is full or the directory has vanished: the
    /// caller can try again later.
    ///
    /// # Errors
    /// Any other failure of the write.
    pub fn record_cluster(&self, founding: Founding, level: Level) -> Result<bool, DataDirError> {
        self.data_dir.lock().found(founding, level)
    }
}
