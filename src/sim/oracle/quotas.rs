//! A database stays within its quota, and its size is counted exactly.

use nodesync_base::types::groups::{Action, GroupStep};
use nodesync_base::types::{Database, Entry, Payload, Quota};
use nodesync_commands::Command;
use nodesync_store::Store;

use super::evictions::CACHES;
use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;

/// The quotas and the sizes of the caches before an entry.
pub struct CacheSizes([(Option<Quota>, u64); CACHES.len()]);

impl CacheSizes {
    /// The figures of a store that is about to apply an entry.
    pub fn of(store: &Store) -> CacheSizes {
        let quota_of = |cache| store.quotas().of(cache).filter(|_| store.has_quotas());
        CacheSizes(CACHES.map(|cache| (quota_of(cache), store.quotas().bytes_of(cache))))
    }

    /// Checks the store of a node that has applied the entry.
    pub fn check(&self, node: &SimNode, entry: &Entry, coverage: &mut Coverage) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let (store, index) = (process.writer.store(), entry.index);
        let sum: u64 = Database::all().map(|database| store.quotas().bytes_of(database)).sum();
        if sum != store.data_bytes() {
            let how = format!("{node}: {sum} and {} at {index}", store.data_bytes());
            return Err(("the sizes of the databases add up to that of the data", how));
        }
        let is_judged = match &entry.payload {
            Payload::Batch { proposal, .. } => !has_promised_writes(&proposal.commands),
            _ => false,
        };
        for (cache, (quota, before)) in CACHES.into_iter().zip(self.0) {
            let Some(quota) = quota.filter(|it| store.quotas().of(cache) == Some(*it)) else {
                continue;
            };
            let after = store.quotas().bytes_of(cache);
            if is_judged && after > before.max(quota.size_max()) {
                let how = format!("{node}: {before}, then {after} of {quota:?} at {index}");
                return Err(("a database stays within its quota", how));
            }
            if after > quota.0 / 2 {
                coverage.exercise(Feature::Quotas);
            }
        }
        Ok(())
    }
}

/// True if these commands may bring data that no quota refuses.
fn has_promised_writes(commands: &[u8]) -> bool {
    Command::decode_all(commands).map_while(Result::ok).any(|command| match command {
        Command::Merge(_) => true,
        Command::Foreign(foreign) => has_promised_writes(foreign.commands),
        Command::Group(group) => match &*group.step {
            GroupStep::Scripts { .. } => false,
            // The end of a transaction also merges the eventual writes to its keys.
            GroupStep::Transaction(step) => {
                !matches!(step.action, Action::Lock { .. } | Action::Prepare { .. })
            }
            _ => true,
        },
        _ => false,
    })
}
