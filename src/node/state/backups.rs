//! The status of scheduled backups. The backup thread writes it, so that INFO can report it without
//! touching the backups.

use nodesync_persistence::archive::upload::MoveStatus;

/// The progress that the backup thread has last reported.
#[derive(Clone, Default)]
pub struct BackupProgress {
    /// The time of the newest backup in seconds since 1970, or 0.
    pub last_time: u64,
    /// The reason why the latest attempt has failed.
    pub error: Option<String>,
    /// The reason why expired backups could not be deleted after the latest backup.
    pub delete_error: Option<String>,
    /// Whether the node leaves the backups from its former addresses alone.
    pub move_status: MoveStatus,
    /// The space of this node's backups on the volume of its data.
    pub local_bytes: u64,
    /// The number of backups deleted early for space since the node last had all of
    /// `--backup-keep`.
    pub dropped: u64,
}
