//! A cluster that follows a source (REPLICAOF) holds the data of that source.

use nodesync_base::types::{Database, Progress};

use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;
use crate::state::source::{COUNTERS, LEASES, Name, PAIR, SourceModel};
use crate::state::source_objects::OBJECT_KEYS;

/// The progress of a cluster in the stream of its source.
///
/// Invariant: a store at an offset holds exactly what the source had there.
#[derive(Debug, Default)]
pub struct SourceHistory {
    applied: u64,
}

impl SourceHistory {
    /// The highest offset that any node has applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// After each entry: a store with an offset holds exactly what the source had there.
    pub fn check_store(
        &mut self,
        node: &SimNode,
        model: &SourceModel,
        coverage: &mut Coverage,
    ) -> Checked {
        let Some(process) = &node.process else {
            return Ok(());
        };
        let store = process.writer.store();
        let Some(source) = store.following.source() else { return Ok(()) };
        if source.is_stopped() {
            return Err(("a sound source never stops the link", format!("{source:?}")));
        }
        let Progress::Streaming { offset, .. } = source.progress else { return Ok(()) };
        if offset > self.applied {
            self.applied = offset;
            coverage.exercise(Feature::Replicaof);
        }
        for change in process.writer.changes() {
            let written = OBJECT_KEYS.iter().find(|key| key.name.as_bytes() == &change.key[..]);
            // Search counts only when a query finds the key.
            if let Some(key) = written.filter(|key| key.feature != Feature::Search) {
                coverage.exercise(key.feature);
            }
        }
        // Also expired keys count: only the source removes them.
        let find = |name: Name| {
            let record =
                store.overlays().newest(&Database(name.0).qualify(name.1.as_bytes()))?.loaded();
            let value = match record.object() {
                Some(object) => object.digest(),
                None => str::from_utf8(record.value()?).ok()?.parse().ok()?,
            };
            Some((name, (value, record.deadline())))
        };
        let strings = PAIR.into_iter().chain(COUNTERS).chain(LEASES);
        let held = strings.chain(OBJECT_KEYS.map(|key| (0, key.name))).filter_map(find).collect();
        let expected = model.history.get(&offset);
        let keys = store.stats().keys as usize;
        if expected.is_none_or(|expected| *expected != held || expected.len() != keys) {
            let how = format!("{node} at {offset}: {keys} keys, {held:?}, not {expected:?}");
            return Err(("a store holds what its source had at its offset", how));
        }
        Ok(())
    }
}
