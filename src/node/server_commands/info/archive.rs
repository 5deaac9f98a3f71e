//! The `archive_` fields of INFO. They tell an operator whether the archive, the continuous copy of
//! the log and its snapshots, is up to date and can be restored. The archive's *head* is the object
//! that says which entries it has.

use std::time::Duration;

use super::line;
use super::privacy::without_key;
use crate::state::archive::{Archive, ArchiveProgress};
use crate::state::shared::Shared;

/// Appends the `archive_` fields.
pub(super) fn fields(out: &mut String, shared: &Shared, archive: &Archive) {
    let progress = archive.progress.lock().clone();
    let (head, snapshot) = (progress.head, progress.snapshots.newest);
    line(out, "archive_status", if progress.any_error().is_some() { "err" } else { "ok" });
    let error = without_key(progress.any_error().unwrap_or(""));
    line(out, "archive_error", error.replace(['\r', '\n'], " "));
    let refusal = progress.snapshots.refused_deletion.as_deref().unwrap_or("");
    line(out, "archive_delete_error", refusal.replace(['\r', '\n'], " "));
    line(out, "archive_move", progress.move_status.as_str());
    line(out, "archive_restorable", if progress.is_restorable() { "yes" } else { "no" });
    line(out, "archive_lag_ms", lag(shared, &progress).as_millis());
    line(out, "archive_last_index", head.map_or(0, |head| head.last));
    line(out, "archive_complete_until_ms", head.map_or(0, |head| head.time.0));
    line(out, "archive_snapshot_index", snapshot.map_or(0, |name| name.index));
    line(out, "archive_snapshot_time", snapshot.map_or(0, |name| name.time.0 / 1000));
    line(out, "archive_gap_time", progress.gap_time().map_or(0, |time| time.0 / 1000));
}

/// The time since the archive was last known to be complete. If it never was, the time since the
/// node's start.
pub fn lag(shared: &Shared, progress: &ArchiveProgress) -> Duration {
    match progress.current_until.0 {
        0 => shared.boot.uptime(),
        time => Duration::from_millis(shared.core.time().0.saturating_sub(time)),
    }
}
