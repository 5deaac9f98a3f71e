//! Backups and archives: how nodes write them, and how operators restore a cluster or a past state.

pub mod archive;
mod archive_trust;
pub mod backup;
mod encryption;
pub mod flushes;
pub mod moved_cluster;
mod retention_lock;
mod s3;
mod scheduled_backups;
pub mod undo;
