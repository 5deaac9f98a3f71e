//! Helps a node that crashes at every start, for example because an entry or an index needs too
//! much memory.
//!
//! Each start records the work that it is doing in a *trace* (`wal/data_dir/start_trace.rs`). After
//! repeated crashes, the node logs that work, and starts without its search indexes if they may be
//! the cause.
//!
//! A node never skips an entry, because its state would then differ from that of its peers. Nor
//! does it refuse to start: it cannot tell a crash from a `kill -9`, and may have more memory now.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::Index;
use nodesync_raft::wal::Crashes;

use crate::process::logging;
use crate::state::shared::Shared;

/// The interval between two checks for the end of the start.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `load`, which reads the snapshot and the log. First logs it if loading has crashed before.
pub fn trace_load<T>(dir: &Path, load: impl FnOnce() -> T) -> T {
    let crashes = Crashes::read(dir);
    if crashes.fails_to_load() {
        log::error!(target: "FAILURE", "This node {crashes}. It may need more memory");
        logging::flush();
    }
    crashes.trace_load(dir, load)
}

/// Acts on the earlier crashes. Call it before any entry is applied.
pub fn prepare(shared: &Shared) {
    let Some(crashes) = shared.boot.trace().crashes() else { return };
    let (indexes, trace) = (shared.store.indexes(), Arc::clone(shared.boot.trace()));
    indexes.observe(Box::new(move |name: &[u8], begins: bool| trace.note_index(name, begins)));
    if !crashes.is_loop() {
        return;
    }
    log::error!(target: "FAILURE", "This node {crashes}");
    if crashes.disables_indexes() {
        // Disable all indexes: the one that crashed may only have asked for the last free memory.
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
    // The next crash may come before the logging thread has written these lines.
    logging::flush();
}

/// The thread `start`: once the node has caught up, it allows new indexes again and ends the trace.
/// `last` is the end of the log that the node has started with.
pub fn run(shared: &Shared, last: Index) {
    while !shared.stop.wait_for(CHECK_INTERVAL) {
        let (status, store) = (shared.core.status(), &shared.store);
        let indexes_behind = |goal| store.indexes().count_behind(goal);
        if shared.boot.trace().has_caught_up(&status, last, store.applied(), indexes_behind) {
            store.indexes().enable();
            return shared.boot.trace().complete();
        }
    }
}
