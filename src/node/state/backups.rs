//! The progress of `--backup-every`. The thread `backup` reports it here, so that INFO need not
//! list the directory of the backups.

use nodesync_persistence::archive::upload::MoveStatus;
use parking_lot::Mutex;

/// The latest reports of the thread `backup`.
#[derive(Default)]
pub struct ScheduledBackups(Mutex<BackupProgress>);

/// The state of the scheduled backups, as INFO shows it.
#[derive(Clone, Default)]
pub struct BackupProgress {
    /// The time of the newest backup in seconds since 1970, or 0.
    pub last_time: u64,
    /// The reason why the latest attempt has failed.
    pub error: Option<String>,
    /// The reason why expired backups could not be deleted after the latest backup.
    pub delete_error: Option<String>,
    /// Whether the node leaves the backups from its former addresses alone: it may be a copy of the
    /// node that wrote them.
    pub move_status: MoveStatus,
    /// The space of this node's backups on the volume of its data.
    pub local_bytes: u64,
    /// The number of backups deleted for space since the node last had all of `--backup-keep`.
    pub dropped: u64,
}

impl ScheduledBackups {
    /// A copy of the present state.
    pub fn progress(&self) -> BackupProgress {
        self.0.lock().clone()
    }

    /// Records the outcome of an attempt to write a backup.
    pub fn note_attempt(&self, error: Option<String>) {
        self.0.lock().error = error;
    }

    /// Records the outcome of deleting expired backups. Returns the error of the time before.
    pub fn note_deletion(&self, error: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.0.lock().delete_error, error)
    }

    /// Records the backups that exist: their space on the data's volume, and the newest one's time.
    pub fn note_files(&self, local_bytes: u64, last_time: u64) {
        let mut progress = self.0.lock();
        (progress.local_bytes, progress.last_time) = (local_bytes, last_time);
    }

    /// Records whether the backups from former addresses wait for MEMBER CONFIRMMOVE.
    pub fn note_move(&self, status: MoveStatus) {
        self.0.lock().move_status = status;
    }

    /// Counts a backup that was deleted early, for its space.
    pub fn note_dropped(&self) {
        self.0.lock().dropped += 1;
    }

    /// Records that the node has all the backups of `--backup-keep` again.
    pub fn note_complete(&self) {
        self.0.lock().dropped = 0;
    }
}
