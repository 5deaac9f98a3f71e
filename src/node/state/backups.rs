//! The scheduled backups, as their thread reports them to INFO.

use nodesync_persistence::archive::upload::MoveStatus;

/// The news of the backup thread.
#[derive(Clone, Default)]
pub struct BackupProgress {
    /// The time of the newest backup in seconds since 1970, or 0.
    pub last_time: u64,
    /// The reason why the latest attempt has failed.
    pub error: Option<String>,
    /// The reason why expired backups have stayed after the latest one.
    pub delete_error: Option<String>,
    /// Whether the node leaves the backups from its former addresses alone.
    pub move_status: MoveStatus,
    /// The space of this node's backups on the volume of its data.
    pub local_bytes: u64,
    /// The backups that have given way since the node last had all of `--backup-keep`.
    pub dropped: u64,
}
