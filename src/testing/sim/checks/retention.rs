//! The promises of the log on disk: it holds each evicted entry, and the entries after a snapshot
//! that is being sent.

use crate::replica::{Chunk, StoredEntries};
use crate::testing::sim::features::Feature;
use crate::testing::sim::world::World;
use crate::types::Entry;

impl World {
    /// Reads evicted entries. Only a disk that was full may have given them up.
    pub fn read_stored(&mut self, node: usize, wanted: StoredEntries) -> Option<Vec<Entry>> {
        if self.plan.has(Feature::EntryCache) {
            self.coverage.exercise(Feature::EntryCache);
        }
        let disk = &self.nodes[node].disk;
        let read = disk.read_entries(wanted);
        if let Err(error) = &read
            && !disk.was_full
        {
            self.fail("the disk holds each evicted entry", format!("{wanted:?}: {error}"));
        }
        read.ok()
    }

    /// However long a transfer takes, the follower can go on with the log after it.
    pub fn check_transfer(&mut self, from: usize, to: usize, chunk: &Chunk) {
        let may_give_way = self.plan.settings.retained_log_max.is_some()
            || self.plan.snapshots_failed > 0
            || self.plan.has(Feature::FullDisks)
            || self.nodes[from].disk.was_full;
        let Some(process) = self.nodes[from].process.as_ref().filter(|_| !may_give_way) else {
            return;
        };
        let (status, reach) =
            (process.shell.replica().status(), process.shell.replica().log_reach());
        let peer = status.peers.iter().find(|peer| peer.id == self.nodes[to].id);
        let is_awaited = matches!(peer.and_then(|peer| peer.progress), Some((_, "snapshot")));
        if is_awaited && status.term == chunk.term && reach > chunk.meta.index {
            let how = format!("#{from} sends {:?}, and its log begins after {reach}", chunk.meta);
            self.fail("the log outlasts a transfer", how);
        }
    }
}
