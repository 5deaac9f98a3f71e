//! The way out of a crash loop: a node reports the work at which its starts have crashed, and
//! leaves out its indexes if they may be the cause. `wal/data_dir/start_trace.rs` has the evidence.
//!
//! A node never skips an entry, because its state would then differ from that of its peers. Nor
//! does it refuse to start: it cannot tell a crash from a `kill -9`, and may have more memory now.

use std::sync::Arc;
use std::time::Duration;

use crate::node::process::logging;
use crate::node::state::shared::Shared;
use crate::types::Index;

/// The interval between two checks whether the start is complete.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Acts on the earlier crashes. Call it before any entry is applied.
pub fn prepare(shared: &Shared) {
    let Some(crashes) = shared.start_trace.crashes() else { return };
    let (indexes, trace) = (shared.store.indexes(), Arc::clone(&shared.start_trace));
    indexes.observe(Box::new(move |name: &[u8], begins| trace.note_index(name, begins)));
    if !crashes.is_loop() {
        return;
    }
    log::error!(target: "FAILURE", "This node {crashes}");
    if crashes.disables_indexes() {
        // All of them: the named one may only have asked for the last free memory.
        indexes.disable("the node has crashed repeatedly while it started; a restart tries again");
        log::error!(target: "FAILURE", "Starting without indexes. A restart builds them again");
    }
    if let Some(entry) = crashes.fatal_entry() {
        let dir = shared.config.dir.display();
        log::error!(
            target: "FAILURE",
            "If it crashes again, give it more memory. `nodesync check {dir}` shows the entry. If \
             no member gets past it, `nodesync recover --before {entry}` cuts the log there"
        );
    }
    // The next crash may come before the log's thread has had its turn.
    logging::flush();
}

/// The thread `start`: ends the trace once the node has caught up. `last` is the end of the log
/// that the node has started with.
pub fn run(shared: &Shared, last: Index) {
    while !shared.stop.wait_for(CHECK_INTERVAL) {
        if is_complete(shared, last) {
            shared.store.indexes().enable();
            return shared.start_trace.complete();
        }
    }
}

fn is_complete(shared: &Shared, last: Index) -> bool {
    let status = shared.core.status();
    // A node without a leader awaits only the entries that it knows to be committed, and a fatal
    // entry leaves no time to persist its commit. A leader may have truncated the log.
    let goal = status.awaited.max(last.min(status.last));
    shared.store.applied() >= goal
        // An entry counts as applied before its changes are published, which takes memory too.
        && shared.start_trace.entry().is_none_or(|entry| entry > goal)
        && shared.store.indexes_behind(goal) == 0
}
