//! Makes an accidental FLUSHALL or FLUSHDB visible and undoable (`keep-flushed`).
//!
//! The thread `apply` logs and records each flush. Before a new snapshot replaces the data from
//! before a flush, the thread `snapshot` keeps that state. It drops the state later.
//! [`nodesync_persistence::archive::flushed`] manages the files.

use std::io;

use nodesync_base::types::Index;
use nodesync_persistence::archive::flushed::NodeState;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::FileDisk;
use nodesync_store::Writer;

use crate::state::shared::Shared;

/// The bytes of one read from the log.
const READ_BYTES: usize = 256 << 10;

/// Records the flushes of the latest entry. Logs them if `is_news`, which is false during a replay.
#[cold]
pub fn note(shared: &Shared, writer: &Writer, is_news: bool) {
    shared.files.kept_flushes().note(writer);
    for flush in writer.mass_deletions().iter().filter(|deletion| is_news && deletion.is_flush()) {
        let by = flush.by.as_ref().map(|user| format!(" by user {}", user.escape_debug()));
        let (scope, by, dir) = (flush.scope, by.unwrap_or_default(), shared.config.dir.display());
        // Leave out index and count, so that the log limiter folds the repeated flushes of a test
        // suite.
        let text = format!("Keys were deleted: {scope}{by}; see `nodesync archive log {dir}`");
        shared.log_limiter.warn(&text);
    }
}

/// Keeps the states before flushes that the new snapshot at `covered` would replace. False if the
/// node stops instead: the log must then stay as it is, for the next start.
pub fn save(shared: &Shared, covered: Index) -> bool {
    let mut reader = shared.files.new_log_reader();
    let mut read = |first| {
        if shared.stop.is_set() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        shared.core.read_committed(&mut reader, first, READ_BYTES)
    };
    match shared.files.kept_flushes().save(&state_of(shared), covered, &mut read) {
        Ok(()) => {}
        Err(_) if shared.stop.is_set() => return false,
        Err(error) => warn_of_loss(shared, &error.to_string()),
    }
    true
}

/// Drops the kept states that have expired or were purged, or whose space is needed.
pub fn trim(shared: &Shared) {
    let node = state_of(shared);
    match shared.files.kept_flushes().trim(&node) {
        Ok(None) => {}
        Ok(Some(reason)) => warn_of_loss(shared, reason),
        Err(error) => shared.log_limiter.warn(&format!("Cannot remove an old snapshot: {error}")),
    }
    // `keep-flushed 0` purges all kept states. That is complete only after a new snapshot.
    if node.relied_on < shared.files.kept_flushes().purged_upto() {
        shared.core.step([Input::TakeSnapshot]);
    }
}

fn warn_of_loss(shared: &Shared, reason: &str) {
    shared.log_limiter.warn(&format!("The state before a flush is not kept any longer: {reason}"));
}

fn state_of(shared: &Shared) -> NodeState<'_, FileDisk> {
    let status = shared.core.status();
    shared.files.snapshots().volume.update(&status, shared.store.stats().memory_with_tombstones());
    NodeState {
        snapshots: shared.files.snapshots(),
        relied_on: status.snapshot,
        now: shared.core.time(),
    }
}
