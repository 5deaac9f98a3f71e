//! Logs flushes, and keeps the states before them by [`nodesync_persistence::archive::flushed`].
//! The apply thread notes a flush, and the snapshot thread does the rest.

use std::io;

use nodesync_base::types::Index;
use nodesync_persistence::archive::flushed::NodeState;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::FileDisk;
use nodesync_store::Writer;

use crate::state::shared::Shared;

/// The bytes of one read from the log.
const READ_BYTES: usize = 256 << 10;

/// Takes in the flushes of the latest entry, and logs them if it `is_news`.
#[cold]
pub fn note(shared: &Shared, writer: &Writer, is_news: bool) {
    shared.files.kept_flushes().note(writer);
    for flush in writer.mass_deletions().iter().filter(|it| is_news && it.is_flush()) {
        let by = flush.by.as_ref().map(|user| format!(" by user {}", user.escape_debug()));
        let (scope, by, dir) = (flush.scope, by.unwrap_or_default(), shared.config.dir.display());
        // Without index and count, so that the repeated flushes of a test suite are folded.
        let text = format!("Keys were deleted: {scope}{by}; see `nodesync archive log {dir}`");
        shared.log_limiter.warn(&text);
    }
}

/// Keeps the states that the new snapshot at `covered` would end. False if the node stops instead:
/// the log must then stay as it is, for the next start.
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

/// Drops the states that have expired, were purged, or must give way.
pub fn trim(shared: &Shared) {
    let node = state_of(shared);
    match shared.files.kept_flushes().trim(&node) {
        Ok(None) => {}
        Ok(Some(reason)) => warn_of_loss(shared, reason),
        Err(error) => shared.log_limiter.warn(&format!("Cannot remove an old snapshot: {error}")),
    }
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
