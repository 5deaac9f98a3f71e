//! The promises of the log on disk: it holds each evicted entry, and the entries after a snapshot
//! that is being sent.

use nodesync_base::types::Entry;
use nodesync_raft::replica::{Chunk, JobNo, LogRead, StoredEntries, members_by};

use crate::features::Feature;
use crate::world::World;

/// The retained log is checked after this many first jobs of a process, and then at this interval.
const CHECKED_JOBS: JobNo = 16;

impl World {
    /// Reads evicted entries. Only a disk that was full may have given them up.
    pub fn read_stored(&mut self, node: usize, wanted: StoredEntries) -> Option<Vec<Entry>> {
        if self.plan.has(Feature::EntryCache) {
            self.coverage.exercise(Feature::EntryCache);
        }
        let disk = &self.nodes[node].disk;
        let read = disk.read_entries(wanted);
        if let Err(error) = &read
            && !self.nodes[node].may_have_lost_entries()
        {
            self.fail("the disk holds each evicted entry", format!("{wanted:?}: {error}"));
        }
        read.ok()
    }

    /// After the sync of a job: the disk has the oldest entry that the replica counts on.
    pub fn check_reach(&mut self, node: usize, job: JobNo) {
        let is_due = job < CHECKED_JOBS || job.is_multiple_of(CHECKED_JOBS);
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| is_due) else { return };
        let replica = process.shell.replica();
        if replica.log_reach() < replica.snapshot().index
            && let LogRead::Stored(oldest) = replica.read_committed(replica.log_reach() + 1, 1)
        {
            self.read_stored(node, oldest);
        }
    }

    /// A start knows the members of its whole log, although it leaves entries on the disk.
    pub fn check_recovered_members(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let listed = self.snapshot_members(node, &process.writer);
        let logged = members_by(listed, &Vec::from(process.log_model.entries.clone()));
        let known = process.shell.replica().members();
        if known.epoch() != logged.epoch() {
            let how = format!("#{node}: {known:?} instead of {logged:?}");
            self.fail("a start knows the members of its log", how);
        }
    }

    /// However long a transfer takes, the follower can go on with the log after it.
    pub fn check_transfer(&mut self, from: usize, to: usize, chunk: &Chunk) {
        let may_give_way = self.plan.settings.retained_log_max.is_some()
            || self.plan.snapshots_failed > 0
            || self.nodes[from].disk.was_small
            || self.nodes[from].may_have_lost_entries();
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
