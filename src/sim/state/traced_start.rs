//! A start that may crash, under the server's own trace.

use std::sync::{Arc, OnceLock};

use nodesync_base::types::Index;
use nodesync_raft::wal::{Crashes, StartTrace};
use nodesync_store::Store;

/// The work at which each start of a node ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// Any index.
    Index,
    /// This entry.
    Entry(Index),
}

/// One start of a node.
#[derive(Debug)]
pub struct TracedStart {
    pub trace: StartTrace,
    hazard: Hazard,
    /// The content of the file `starting` at the moment of the crash.
    pub wreck: OnceLock<Crashes>,
}

impl TracedStart {
    /// A start that follows these crashes.
    pub fn new(crashes: Crashes, hazard: Hazard) -> TracedStart {
        TracedStart { trace: StartTrace::without_file(crashes), hazard, wreck: OnceLock::new() }
    }

    /// Acts on the earlier crashes, as `node/lifecycle/crash_loop.rs` does.
    pub fn prepare(self: Arc<Self>, store: &Store) {
        if self.trace.crashes().is_some_and(Crashes::disables_indexes) {
            store.indexes().disable("crash loop");
        }
        if self.hazard != Hazard::Index {
            return;
        }
        store.indexes().observe(Box::new(move |name: &[u8], begins: bool| {
            self.trace.note_index(name, begins);
            self.wreck.get_or_init(|| self.trace.crashes_at_end());
        }));
    }

    /// The node is about to apply an entry.
    pub fn meet_entry(&self, index: Index) {
        if self.hazard == Hazard::Entry(index) {
            self.trace.note_entry(Some(index));
            self.wreck.get_or_init(|| self.trace.crashes_at_end());
        }
    }
}
