//! The settings of the archive: a directory or S3 bucket to which a node uploads snapshots and log
//! entries, so that an earlier state can be restored.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::heading;
use super::values::Span;

/// The flags of the archive.
#[derive(Clone, Debug, Args)]
pub struct ArchiveFlags {
    /// Directory or `s3://BUCKET/PREFIX` for the continuous backup
    #[arg(long, env = "NODESYNC_ARCHIVE", value_name = "LOCATION")]
    #[arg(help_heading = heading::STORAGE)]
    pub archive: Option<PathBuf>,

    /// Time for which the archive keeps each state
    #[arg(long, env = "NODESYNC_ARCHIVE_KEEP", value_name = "TIME", default_value = "7d")]
    #[arg(help_heading = heading::STORAGE)]
    pub archive_keep: Span,

    /// Interval of the archive's snapshots
    #[arg(long, env = "NODESYNC_ARCHIVE_SNAPSHOT_EVERY", value_name = "TIME")]
    #[arg(default_value = "1h", help_heading = heading::STORAGE)]
    pub archive_snapshot_every: Span,
}

/// The archive that a node writes to.
#[derive(Clone, Debug)]
pub struct ArchivePlan {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub location: PathBuf,
    /// Each state can be restored for at least this long.
    pub keep: Duration,
    /// The time between two snapshots.
    pub snapshot_every: Duration,
}

impl ArchiveFlags {
    /// The archive's settings, if `--archive` is given.
    pub(super) fn plan(self) -> Option<ArchivePlan> {
        let (keep, snapshot_every) = (self.archive_keep.0, self.archive_snapshot_every.0);
        Some(ArchivePlan { location: self.archive?, keep, snapshot_every })
    }
}
